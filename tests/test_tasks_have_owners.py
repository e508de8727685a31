"""Every task of a node has an owner that sees its exception: `Tasks`, or the request that awaits it."""

import ast
from pathlib import Path

import pytest

PROJECT = Path(__file__).resolve().parent.parent
NODE_PACKAGES = ("api", "archive", "broker", "kraft", "runtime")
STARTERS = {"create_task", "ensure_future", "run_coroutine_threadsafe", "Task"}

AWAITED_BY_THEIR_CALLER = {
    "api/http/atomic/atomic_write.py": {"_running"},
    "api/http/routing/context.py": {"poll"},
    "api/http/forwarding/coordinating.py": {"while_connected"},
    "api/http/shares/acquire.py": {"_ask"},
    "api/http/streams/stream.py": {"_send"},
    "api/http/writes/bundles.py": {"_write_all"},
    "api/kafka/connection.py": {"_add_answer", "_write_ready_answers"},
    "api/kafka/flow/record_checks.py": {"run"},
    "api/kafka/order/request_order.py": {"answer", "answer_long"},
    "api/kafka/records/fetch.py": {"begin"},
    "broker/controller/controller_link.py": {"_attempt"},
    "broker/groups/host.py": {"confirm_offsets"},
    "broker/now_or_later.py": {"on_answer"},
    "broker/steps.py": {"gather", "first_results", "begin"},
    "runtime/background/tasks.py": {"start"},
}
"""The functions that may start a task, since they or their caller wait for it, and cancel it if they give up."""


def task_starters(source: str, *, may_return_tasks: bool) -> set[str]:
    """Return the names of the functions that start a task. `may_return_tasks`: except in a `return` statement."""
    functions = set()

    def visit(node: ast.AST, function: str) -> None:
        if isinstance(node, ast.Return) and may_return_tasks:
            return
        is_call = isinstance(node, ast.Call)
        # A starter may also be passed on, as in `map(asyncio.create_task, ...)`. `Task` is mostly a type.
        for used in (node.func, *node.args) if is_call else ():
            name = getattr(used, "attr", None) or getattr(used, "id", None)
            if name in STARTERS and (name != "Task" or used is node.func):
                functions.add(function)
        for child in ast.iter_child_nodes(node):
            visit(child, child.name if isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef) else function)

    visit(ast.parse(source), "<module>")
    return functions


@pytest.mark.ci
def test_a_node_starts_tasks_only_through_their_owner():
    starters = {}
    for path in (path for package in NODE_PACKAGES for path in (PROJECT / package).rglob("*.py")):
        name, source = str(path.relative_to(PROJECT)), path.read_text()
        if any(f"{starter}(" in source or f".{starter}," in source for starter in STARTERS):
            # The connection awaits the answer that a handler of Kafka's protocol returns.
            starters[name] = task_starters(source, may_return_tasks=name.startswith("api/kafka/"))
    assert {name: functions for name, functions in starters.items() if functions} == AWAITED_BY_THEIR_CALLER, (
        "start the task with `node.tasks.start`, which reports its exception; "
        "if a caller always waits for the task, list the function in AWAITED_BY_THEIR_CALLER"
    )


@pytest.mark.parametrize(
    "statement",
    [
        "self.task = asyncio.get_running_loop().create_task(work())",
        "asyncio.ensure_future(work())",
        "create_task(work())",
        "asyncio.Task(work())",
        "tasks = list(map(asyncio.create_task, works))",
    ],
)
def test_each_way_to_start_a_task_is_noticed(statement):
    assert task_starters(f"def duty():\n    {statement}", may_return_tasks=True) == {"duty"}
