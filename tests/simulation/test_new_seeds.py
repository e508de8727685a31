"""The suite `seeds`: all kinds of runs in turn, with seeds that no earlier run has tried, for `--minutes`."""

import os
import time

import pytest

from tests.simulation.harness.campaign import checked
from tests.simulation.harness.kinds import KINDS
from tests.simulation.transactions.scenarios import SCENARIOS

RANDOM_KINDS = [kind for kind in KINDS if kind not in SCENARIOS]
FIRST_SEED = 1_000 + int(os.environ.get("KRAFT_TEST_SEED") or 0)
"""Beyond the fixed seeds of the other tests."""
RUNS_PER_MINUTE_MAX = 60
"""For each processor. Most runs take several seconds."""


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Collect more runs than the time allows, but only one of each kind unless this suite was asked for."""
    count = len(RANDOM_KINDS)
    if metafunc.config.getoption("suite") == "seeds":
        processors = len(os.sched_getaffinity(0))
        count = max(count, int(metafunc.config.getoption("minutes") * RUNS_PER_MINUTE_MAX * processors))
    runs = [(RANDOM_KINDS[run % len(RANDOM_KINDS)], FIRST_SEED + run // len(RANDOM_KINDS)) for run in range(count)]
    metafunc.parametrize(("kind", "seed"), runs)


@pytest.fixture(scope="session")
def deadline_s(request: pytest.FixtureRequest) -> float:
    return time.monotonic() + 60 * request.config.getoption("minutes")


@pytest.mark.long
@pytest.mark.suite("seeds")
def test_a_new_seed_finds_nothing(kind: str, seed: int, deadline_s: float) -> None:
    if time.monotonic() > deadline_s:
        pytest.skip("not applicable: the time is used up")
    checked(seed, kind)
