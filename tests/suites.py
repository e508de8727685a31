"""Puts each test into exactly one suite, by its marks and its folder, and selects the tests of `--suite`.

The marks `ci` and `regression` put a test into the suite of that name, and imply the mark `long`. Any other long test
belongs to the suite that its mark `suite` names, or else to the suite of its folder. The remaining tests are the fast
ones. So a new test needs no entry anywhere.

The named suites take hours, so they seldom run. `--suite long` therefore adds a sample of each, which the run's seed
draws. `--suite sample` runs only that sample.
"""

import inspect
import math
import os
import random
from collections import Counter, defaultdict
from collections.abc import Generator
from typing import Any, Final

import pytest

REGRESSION_SUITES: Final = ("fast", "ci", "regression")
"""Together with the sample they are `--suite long`."""
NAMED_SUITES: Final = (
    "clients",
    "exceptions",
    "faults",
    "features",
    "kafka",
    "mutants",
    "platforms",
    "seeds",
    "simulations",
    "upgrades",
    "writers",
)
FOLDERS_BY_SUITE: Final = {
    "clients": ("clients",),
    "faults": ("faults",),
    "kafka": ("apache_kafka",),
    "platforms": ("browser", "kubernetes", "machines", "packaging"),
    "simulations": ("simulation",),
    "upgrades": ("released",),
    "writers": ("writers",),
}
REGRESSION_PATHS: Final = ("tests/cli/jobs/", "tests/schedules/test_deduplication.py")
"""Their long tests are in `regression` without a mark, because they are the main paths of their features."""
DEFAULT_SUITE: Final = "features"
SELECTIONS: Final = {
    **{suite: (suite,) for suite in REGRESSION_SUITES + NAMED_SUITES},
    "paths": ("fast", "ci"),  # the default of scripts/test if it gets a path
    "long": REGRESSION_SUITES,
    "sample": (),
    "all": REGRESSION_SUITES + NAMED_SUITES,
}
SELECTIONS_WITH_SAMPLE: Final = ("long", "sample")
SAMPLE_ONE_IN: Final = 30
"""This share of the named suites takes about five minutes on two cores."""
LONG_MARKS: Final = frozenset(("long", "ci", "regression"))
SIZES = pytest.StashKey[Counter[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=SELECTIONS, default="all", help="run only the tests of this suite")


@pytest.hookimpl(tryfirst=True)
def pytest_pycollect_makeitem(collector: pytest.Collector, obj: object) -> list[pytest.Item] | None:
    """In the fast suite, build no cases of a function that is long as a whole. Each worker would only deselect them."""
    config = collector.config
    if not inspect.isfunction(obj) or config.getoption("suite") != "fast":
        return None
    marks = {mark.name for mark in (*collector.iter_markers(), *getattr(obj, "pytestmark", ()))}
    if marks.isdisjoint(LONG_MARKS):
        return None
    names_tests = any("::" in argument for argument in config.args)  # pytest would say that they do not exist
    return None if names_tests else []


@pytest.hookimpl(tryfirst=True)
def pytest_itemcollected(item: pytest.Item) -> None:
    """Add the implied mark before `-m` and the choice of a timeout read it."""
    if item.get_closest_marker("ci") or item.get_closest_marker("regression"):
        item.add_marker("long")


def suite_of(item: pytest.Item) -> str:
    marks = {mark.name for mark in item.iter_markers()}
    if "long" not in marks:
        return "fast"
    for suite in ("ci", "regression"):
        if suite in marks:
            return suite
    if named := item.get_closest_marker("suite"):
        if named.args[0] not in NAMED_SUITES:
            raise pytest.UsageError(f"{item.nodeid} names the suite {named.args[0]}: choose one of {NAMED_SUITES}")
        return named.args[0]
    if item.nodeid.startswith(REGRESSION_PATHS):
        return "regression"
    folder = item.nodeid.removeprefix("tests/").partition("/")[0]
    return next((suite for suite, folders in FOLDERS_BY_SUITE.items() if folder in folders), DEFAULT_SUITE)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None, object, object]:
    mark_unsampled_cases(items)
    collected = list(items)
    result = yield  # here the folders add their marks, -m and -k choose, and a resumed run drops what has passed
    suites = {item: suite_of(item) for item in collected}
    selection = config.getoption("suite")
    wanted = {item for item in collected if suites[item] in SELECTIONS[selection]}
    if selection in SELECTIONS_WITH_SAMPLE:
        wanted |= draw_sample(suites, seed=int(os.environ.get("KRAFT_TEST_SEED") or 0))
    config.hook.pytest_deselected(items=[item for item in items if item not in wanted])
    items[:] = [item for item in items if item in wanted]
    config.stash[SIZES] = Counter(suites[item] for item in items)
    return result


def draw_sample(suites: dict[pytest.Item, str], *, seed: int) -> set[pytest.Item]:
    """Return the same share of each named suite, rounded up.

    The sample has a fixed size and no time limit, so that a seed means the same tests on every machine.
    """
    chance, sample = random.Random(seed), set()
    for named in NAMED_SUITES:
        tests = sorted((item for item, suite in suites.items() if suite == named), key=lambda item: item.nodeid)
        sample.update(chance.sample(tests, math.ceil(len(tests) / SAMPLE_ONE_IN)))
    return sample


def mark_unsampled_cases(items: list[Any]) -> None:
    """Mark the cases of each `sampled` test as `long` and `ci`, except for a few that are evenly spread.

    The last case always stays, because it has the newest version or format. The choice does not depend on the seed, so
    that the two runs of CI together have every case. With `rest="regression"` the other cases get that mark instead.
    """
    cases_by_test = defaultdict(list)
    for item in items:
        if item.get_closest_marker("sampled") and not item.get_closest_marker("long"):
            cases_by_test[item.nodeid.partition("[")[0]].append(item)
    for cases in cases_by_test.values():
        sampled = cases[0].get_closest_marker("sampled")
        (count,) = sampled.args
        kept = {number * len(cases) // count for number in range(count)}
        for position, case in enumerate(reversed(cases)):
            if position not in kept:
                case.add_marker("long")
                case.add_marker(sampled.kwargs.get("rest", "ci"))


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    if config.option.collectonly and SIZES in config.stash:
        for suite, size in sorted(config.stash[SIZES].items()):
            terminalreporter.write_line(f"suite {suite}: {size} tests")
