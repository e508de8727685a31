"""A timer that sets itself again survives an exception, so that one failure does not end a periodic duty for good."""

import ast
import asyncio
import math
from pathlib import Path

import pytest

from runtime.background import timer as timer_module
from runtime.background.timer import Timer
from tests.waiting import until

PROJECT = Path(__file__).resolve().parents[2]
NODE_PACKAGES = ("api", "archive", "broker", "kraft", "runtime")


def self_setting_callbacks(source):
    """Return the names of the callbacks of asyncio's timers that can set such a timer for themselves again."""

    def name_of(node):
        is_method = isinstance(node, ast.Attribute) and getattr(node.value, "id", None) == "self"
        return node.attr if is_method else getattr(node, "id", None)

    calls, timers = {}, {}
    for function in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef)):
        for call in (node for node in ast.walk(function) if isinstance(node, ast.Call)):
            calls.setdefault(function.name, set()).add(name_of(call.func))
            if getattr(call.func, "attr", "").lstrip("_") in {"call_later", "call_at"}:
                timers.setdefault(function.name, set()).update(map(name_of, ast.walk(call.args[1])))

    def reached_from(name, seen):
        seen.add(name)
        for callee in calls.get(name, set()) - seen:
            reached_from(callee, seen)
        return seen

    return {name for name in calls if any(name in timers.get(one, ()) for one in reached_from(name, set()))}


@pytest.mark.ci
def test_a_node_repeats_callbacks_only_with_a_timer():
    found = {}
    for path in (path for package in NODE_PACKAGES for path in (PROJECT / package).rglob("*.py")):
        source = path.read_text()
        if ("call_later" in source or "call_at" in source) and (names := self_setting_callbacks(source)):
            found[str(path.relative_to(PROJECT))] = names
    assert found == {
        "runtime/background/timer.py": {"_run"},
        # These are steps of one fetch, which ends with its connection. They are no duty that other requests rely on.
        "broker/fetches/partition_fetches.py": {"_read_again"},
    }, "set the callback with `runtime.background.timer.Timer`, which survives an exception"


@pytest.mark.parametrize(
    "source",
    [
        "def check():\n    loop.call_later(1, check)",
        "def later(self):\n    self.loop.call_at(1, self.check)\ndef check(self):\n    self.later()",
    ],
)
def test_a_callback_that_sets_itself_is_noticed(source):
    assert self_setting_callbacks(source) == {"check"}


@pytest.fixture
async def errors(monkeypatch):
    monkeypatch.setattr(timer_module, "RETRY_S", 0.001)
    loop, errors = asyncio.get_running_loop(), []
    earlier = loop.get_exception_handler()
    loop.set_exception_handler(lambda _, context: errors.append(str(context["exception"])))
    yield errors
    loop.set_exception_handler(earlier)


async def test_a_callback_that_raises_is_reported_and_runs_again(errors):
    timer, runs = Timer(asyncio.get_running_loop()), []

    def check(name):
        runs.append(name)
        if len(runs) in {2, 3}:
            raise ValueError(len(runs))
        if len(runs) < 5:
            timer.set_after(0, check, name)

    timer.set_after(0, check, "duty")
    await until(lambda: not timer.is_set)
    assert (runs, errors) == (["duty"] * 5, ["2", "3"])


@pytest.mark.parametrize("sets_next_run", [False, True])
async def test_a_callback_that_has_set_or_cancelled_its_timer_is_not_retried(errors, sets_next_run):
    timer = Timer(asyncio.get_running_loop())

    def check():
        timer.set_at(1e12, check) if sets_next_run else timer.cancel()
        raise ValueError

    timer.set_after(0, check)
    await until(lambda: errors)
    assert timer.when_s == (1e12 if sets_next_run else math.inf)
    timer.cancel()


async def test_only_the_last_setting_counts():
    loop, runs = asyncio.get_running_loop(), []
    timer, cancelled = Timer(loop), Timer(loop)
    cancelled.set_after(0, runs.append, "cancelled")
    cancelled.cancel()
    timer.set_after(0, runs.append, "replaced")
    timer.set_after(0.001, runs.append, "last")
    await until(lambda: runs)
    assert (runs, timer.is_set) == (["last"], False)
