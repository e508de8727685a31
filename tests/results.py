"""Records each test of a run as it ends, so that an interrupted run keeps its results and can be resumed.

The file has one JSON object on each line. The first says how to repeat the run, and each further one is a `Result`.
Only pytest's main process writes it. A test counts as passed only after its teardown.
"""

import json
import os
import subprocess
from collections import Counter, defaultdict
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Any, TypedDict

import pytest


class Result(TypedDict):
    test: str
    outcome: str
    """passed, failed, skipped, or xfailed for an expected failure"""
    duration_s: float
    cpu_s: float
    """Of the test's process and of the children that have ended. Nodes that `kraft up` starts are no children."""
    commit: str
    details: str
    """The traceback, or the reason for a skip."""
    properties: dict[str, Any]
    """What the test has passed to `record_property`."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--results", type=Path, metavar="FILE", help="add each result to FILE; skip what has passed there")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Recorder(config), "recorder")


def read(file: Path) -> dict[str, Result]:
    """Return the last result of each test. A line that a kill has torn counts as a test that has not run."""
    results = {}
    for line in file.read_text(encoding="utf-8").splitlines() if file.exists() else []:
        try:
            entry = json.loads(line)
        except ValueError:
            continue
        if "test" in entry:
            results[entry["test"]] = entry
    return results


def results_of(config: pytest.Config) -> list[Result]:
    """Return the results so far, with those from before the run was resumed. Only the main process has them all."""
    return list(config.pluginmanager.get_plugin("recorder").results.values())


def record_failure(config: pytest.Config, result: Result, details: str) -> None:
    """Take back a test's success because of a later check, so that a resumed run repeats the test."""
    config.pluginmanager.get_plugin("recorder").record({**result, "outcome": "failed", "details": details})


def current_commit(folder: Path) -> str:
    command = ["git", "describe", "--always", "--abbrev=8", "--exclude=*", "--dirty= with changes"]
    try:
        return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError):
        return "an unknown commit"


def cpu_s() -> float:
    return sum(os.times()[:4])


class Recorder:
    def __init__(self, config: pytest.Config) -> None:
        self._file: Path | None = config.getoption("results")
        self._is_main = not hasattr(config, "workerinput")
        self.results = read(self._file) if self._file else {}
        # Workers must all collect the same tests, also one that replaces a crashed worker while the file grows.
        self._passed: list[str] = (
            [test for test, result in self.results.items() if result["outcome"] in {"passed", "xfailed"}]
            if self._is_main
            else config.workerinput["passed"]
        )
        self._commit = current_commit(config.rootpath) if self._file and self._is_main else ""
        self._reports: dict[str, list[pytest.TestReport]] = defaultdict(list)
        self._began_cpu_s = 0.0
        if self._is_main and self._file and self._file.exists() and not self._file.read_bytes().endswith(b"\n"):
            self._append("")

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        node.workerinput["passed"] = self._passed

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        passed = set(self._passed)
        items[:] = [item for item in items if item.nodeid not in passed]

    def pytest_runtest_logstart(self) -> None:
        self._began_cpu_s = cpu_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        report.cpu_s = cpu_s() - self._began_cpu_s
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not self._is_main:
            return
        self._reports[report.nodeid].append(report)
        if report.when in {"setup", "call"}:  # else the teardown, or the report of a worker's crash
            return
        reports = self._reports.pop(report.nodeid)
        outcomes = {"xfailed" if hasattr(phase, "wasxfail") else phase.outcome for phase in reports}
        result = Result(
            test=report.nodeid,
            outcome=next(outcome for outcome in ("failed", "skipped", "xfailed", "passed") if outcome in outcomes),
            duration_s=round(sum(one.duration for one in reports), 3),
            cpu_s=round(getattr(report, "cpu_s", 0.0), 2),
            commit=self._commit,
            details="\n".join(one.longreprtext for one in reports if not one.passed),
            properties=dict(report.user_properties),
        )
        self.record(result)

    def record(self, result: Result) -> None:
        self.results[result["test"]] = result
        if self._file:
            self._append(json.dumps(result, default=str))

    def _append(self, line: str) -> None:
        with self._file.open("a", encoding="utf-8") as file:
            file.write(line + "\n")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if self._passed and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if self._file and self.results:
            for line in self._summary():
                terminalreporter.write_line(line)

    def _summary(self) -> Iterator[str]:
        yield f"results in {self._file}:"
        outcomes_by_commit: dict[str, Counter[str]] = defaultdict(Counter)
        for result in self.results.values():
            outcomes_by_commit[result["commit"]][result["outcome"]] += 1
        for commit, outcomes in outcomes_by_commit.items():
            yield f"  on {commit}: " + ", ".join(f"{count:,} {outcome}" for outcome, count in outcomes.most_common())
