"""A node's bug fails the test in which it happens, unless that test has the mark `plants_bug` (L11).

Every node appends its failures to one file for each process of pytest (`broker/health/failure_file.py`). That holds
for real processes, for nodes in this process and for simulated ones. The file is read after a test's setup, after its
body and after its teardown. So the bug of a node that tests share fails the test that was running, and no later one.
"""

import json
import logging
import os
import tempfile
from collections.abc import Generator
from contextlib import ExitStack
from traceback import walk_tb

import pytest

NO_BUGS = {
    "ConfigError",
    "DamagedError",
    "OlderCopyError",
    "OSError",
    "OtherHistoryError",
    "ProcessDeath",  # the simulator's way to kill a process
    "UnreadableStateError",
    "WrongVotersError",
}
"""A node is meant to stop at these exceptions, which come from its disks, its files or its settings."""
NETWORK_ERRORS = {"ConnectionError", "TimeoutError"}
"""These are kinds of OSError too, but a node must handle them."""
SHOWN_MAX = 3


def inherited_variables() -> dict[str, str]:
    """Return the variables that a test must pass on if it starts nodes in an environment of its own."""
    return {
        name: os.environ[name] for name in ("STOP_KRAFT_AT_ANY_BUG", "LIST_KRAFT_FAILURES_IN") if name in os.environ
    }


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "plants_bug: the test makes a node meet a bug, which would otherwise fail it")
    stack = ExitStack()
    config.add_cleanup(stack.close)
    file = stack.enter_context(tempfile.NamedTemporaryFile(prefix="kraft-failures-"))  # noqa: SIM115 - the stack closes it
    patch = stack.enter_context(pytest.MonkeyPatch.context())
    patch.setenv("LIST_KRAFT_FAILURES_IN", file.name)
    # The nodes of tests stop at every bug, also at one that would cost a user only a request.
    patch.setenv("STOP_KRAFT_AT_ANY_BUG", "yes")
    loop_errors = LoopErrors()
    logging.getLogger("asyncio").addFilter(loop_errors)
    stack.callback(logging.getLogger("asyncio").removeFilter, loop_errors)
    config.pluginmanager.register(BugCheck(file), "bug check")


class LoopErrors(logging.Filter):
    """Lists the exceptions that escape from a node's callbacks in this process, where asyncio would only log them."""

    def filter(self, record: logging.LogRecord) -> bool:
        if record.exc_info:
            from broker.health import client_bugs, failure_file  # noqa: PLC0415 - xdist's main process needs no broker

            _, error, trace = record.exc_info
            packages = {frame.f_globals.get("__name__", "").partition(".")[0] for frame, _ in walk_tb(trace)}
            if not isinstance(error, client_bugs.EXPECTED) and packages.intersection(client_bugs.PACKAGES):
                failure_file.list_failure(None, error)
        return True


class BugCheck:
    def __init__(self, file) -> None:
        self._file = file
        self._incomplete_line = b""

    def _new_bugs(self) -> list[str]:
        """Return the bugs since the last call, each of them once."""
        *lines, self._incomplete_line = (self._incomplete_line + self._file.read()).split(b"\n")
        bugs = {}
        for failure in map(json.loads, lines):
            classes = set(failure["classes"])
            if classes.isdisjoint(NO_BUGS) or classes & NETWORK_ERRORS:
                node = "A node" if failure["node_id"] is None else f"Node {failure['node_id']}"
                bugs.setdefault(failure["traceback"], f"{node} has met a bug:\n{failure['traceback']}")
        return list(bugs.values())

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        bugs = self._new_bugs()
        if bugs and not item.get_closest_marker("plants_bug"):
            own_failure = [report.longreprtext] if report.failed else []
            advice = "If this test plants the bug, give it the mark `plants_bug`."
            report.longrepr = "\n".join([*bugs[:SHOWN_MAX], advice, *own_failure])
            report.outcome = "failed"
            vars(report).pop("wasxfail", None)  # pytest would not count the failure
        return report
