"""For all tests."""

import gc
import os
import signal
from collections import defaultdict
from collections.abc import Generator
from typing import Any

import pytest
from hypothesis import HealthCheck, settings

from tests.simulation import summary

# How long an example takes says something of the machine. Under CI=true hypothesis would ignore the seed of
# scripts/test, unless derandomize is said to be off.
settings.register_profile("kraft", deadline=None, derandomize=False, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("kraft")

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # a shell without job control ignores Ctrl-C for what it runs in the background, and every program that a test
    # starts would inherit that
    signal.signal(signal.SIGINT, signal.default_int_handler)


LONG_TIMEOUT_S = 900
SLOW_FOLDERS = ("simulation", "browser", "packaging", "machines", "testing", "faults")


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Modules and collected tests stay to the end: the garbage collector need not visit them again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Give a long test that names no limit more time than a fast one has."""
    if item.get_closest_marker("long") and not item.get_closest_marker("timeout"):
        item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_S))


def pytest_collection_modifyitems(items: list[Any]) -> None:
    """Let each worker begin with slow files, so that none runs one alone at the end.

    xdist gives each worker an equal part of the list, and moves tests from full workers to idle ones later.
    """
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    files = defaultdict(list)
    for item in items:
        files[item.path].append(item)
    slow = [path for path in files if path.relative_to(items[0].config.rootpath).parts[1] in SLOW_FOLDERS]
    others = [item for path, some in files.items() if path not in slow for item in some]
    size, ordered = -(-len(items) // workers), []
    for worker in range(workers):
        part = [item for path in slow[worker::workers] for item in files[path]]
        space = max(size - len(part), 0)
        ordered += part + others[:space]
        others = others[space:]
    items[:] = ordered + others


def pytest_terminal_summary(terminalreporter: Any) -> None:
    reports = [one for some in terminalreporter.stats.values() for one in some if getattr(one, "when", "") == "call"]
    for line in summary.lines(reports):
        terminalreporter.write_line(line)
