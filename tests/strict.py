"""`--strict-skips`: a skipped test fails, because this machine lacks a program, a permission or an old commit.

A skip stays a skip if its reason says that no installation would help. Such a reason begins with "not applicable: ", or
with "cannot: " for a feature that a third-party client lacks.
"""

from collections.abc import Generator

import pytest

UNAVOIDABLE = ("not applicable: ", "cannot: ")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--strict-skips", action="store_true", help="fail the tests that this machine would skip")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    fail_if_skipped(report, item.config)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    fail_if_skipped(report, collector.config)
    return report


def fail_if_skipped(report: pytest.TestReport | pytest.CollectReport, config: pytest.Config) -> None:
    if report.skipped and config.getoption("strict_skips") and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not reason.startswith(UNAVOIDABLE):
            report.outcome = "failed"
            report.longrepr = f"strict mode allows no skip: {reason}"
