"""Ends the processes that tests leave behind: after a test that has failed, and when pytest ends, even by kill -9."""

from collections.abc import Generator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.guard import guarded, kill_processes_in

FOLDER_OF_FAILURE = pytest.StashKey[Path]()


def pytest_configure(config: pytest.Config) -> None:
    if not hasattr(config, "workerinput"):
        stack = ExitStack()
        stack.enter_context(guarded())
        config.add_cleanup(stack.close)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Function) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """A timeout can interrupt a test anywhere, also between the start of a node and the `try` that would stop it."""
    report = yield
    if report.failed and (folder := (item.funcargs or {}).get("tmp_path")):
        item.stash[FOLDER_OF_FAILURE] = folder
    if report.when == "teardown" and FOLDER_OF_FAILURE in item.stash:
        kill_processes_in(item.stash[FOLDER_OF_FAILURE])
    return report
