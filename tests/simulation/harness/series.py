"""A series of seeds, each of which is a test of its own, and the checks over all its seeds.

A run that finds nothing proves little if little happened in it, and one seed need not draw every fault. So each test
records what happened (`record_counts`), and pytest's main process checks the totals at the end. It does so for each
series whose seeds have all passed, on whichever worker, and before or after the run was resumed.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from statistics import median
from typing import Any, Final

import pytest

from tests.results import Result, record_failure, results_of

RecordCounts = Callable[[Mapping[str, int]], None]
COUNTED: Final = "counted"
HUNTED: Final = "hunted"
"""The property of a test that has found a planted bug: a line for the summary."""
PROBLEMS = pytest.StashKey[list[str]]()


def many(
    seeds: Sequence[int],
    *,
    means: Mapping[str, float] | None = None,
    medians: Mapping[str, float] | None = None,
    occur: Iterable[str] = (),
) -> list[Any]:
    """Return the seeds as parameters of long tests, which belong to the suite `simulations`.

    `means` and `medians` are the lowest allowed counts for a run. Each name in `occur` must be counted in some run.
    """
    return _parameters(seeds, [[pytest.mark.long]] * len(seeds), means, medians, occur)


def few(
    seeds: Sequence[int],
    *,
    fast: int = 0,
    ci: int = 0,
    means: Mapping[str, float] | None = None,
    medians: Mapping[str, float] | None = None,
    occur: Iterable[str] = (),
) -> list[Any]:
    """Like `many`, for `scripts/test --long`. The first `fast` seeds are fast tests, and CI runs the next `ci` too."""
    marks = [[]] * fast + [[pytest.mark.ci]] * ci
    marks += [[pytest.mark.regression]] * (len(seeds) - len(marks))
    return _parameters(seeds, marks, means, medians, occur)


def _parameters(seeds: Sequence[int], marks: list[list[Any]], means: Any, medians: Any, occur: Any) -> list[Any]:
    series = pytest.mark.series(seeds=list(seeds), means=means or {}, medians=medians or {}, occur=sorted(occur))
    return [pytest.param(seed, marks=[series, *more]) for seed, more in zip(seeds, marks, strict=True)]


@pytest.fixture
def record_counts(request: pytest.FixtureRequest, record_property: Any) -> RecordCounts:
    """Record what happened in this seed's run, for the checks of its series."""
    series = request.node.get_closest_marker("series").kwargs
    others = [str(value) for name, value in request.node.callspec.params.items() if name != "seed"]
    name = ", ".join([request.node.nodeid.partition("[")[0], *others, f"from seed {series['seeds'][0]}"])
    return lambda counts: record_property(COUNTED, {**series, "name": name, "counts": dict(counts)})


def problems_of(runs: list[dict[str, Any]]) -> Iterator[str]:
    series, counts = runs[0], [Counter(run["counts"]) for run in runs]
    totals = sum(counts, Counter[str]())
    for what in series["occur"]:
        if not totals[what]:
            yield f"no run had '{what}'"
    for what, least in series["means"].items():
        if totals[what] < least * len(runs):
            yield f"the mean of '{what}' is {totals[what] / len(runs):g}, expected at least {least:g}"
    for what, least in series["medians"].items():
        if (found := median(one[what] for one in counts)) < least:
            yield f"the median of '{what}' is {found:g}, expected at least {least:g}"


def _passed_with(config: pytest.Config, name: str) -> list[Result]:
    return [result for result in results_of(config) if result["outcome"] == "passed" and name in result["properties"]]


def pytest_sessionfinish(session: pytest.Session) -> None:
    results_by_series = defaultdict(list)
    for result in _passed_with(session.config, COUNTED):
        results_by_series[result["properties"][COUNTED]["name"]].append(result)
    session.config.stash[PROBLEMS] = problems = []
    for name, results in results_by_series.items():
        runs = [result["properties"][COUNTED] for result in results]
        if len(runs) == len(runs[0]["seeds"]) and (found := list(problems_of(runs))):
            problems += [f"FAILED {name}: {problem}" for problem in found]
            for result in results:
                record_failure(session.config, result, "\n".join(found))
    if problems and session.exitstatus == pytest.ExitCode.OK:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    if hunts := sorted(result["properties"][HUNTED] for result in _passed_with(config, HUNTED)):
        terminalreporter.section(f"{len(hunts)} planted bugs found by the simulator")
        for line in hunts:
            terminalreporter.write_line(line)
    if problems := config.stash.get(PROBLEMS, []):
        terminalreporter.section("series of seeds in which too little happened", red=True)
        for line in problems:
            terminalreporter.write_line(line, red=True)
