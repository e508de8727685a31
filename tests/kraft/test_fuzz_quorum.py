"""Nothing acknowledged is lost (S16, V2, V3), whatever network, processes, disks and voters do (fuzz_quorum.py)."""

import pytest

from tests.kraft.fuzz_quorum import run_seed

FAST_SEEDS = 10
LONG_SEEDS = 340
CHUNK = 20


@pytest.mark.ci
def test_no_schedule_loses_repeats_or_reorders_what_was_acknowledged():
    clusters = [run_seed(seed) for seed in range(FAST_SEEDS)]
    assert sum(len(cluster.acknowledged) for cluster in clusters) > 1_000, "a fuzzer that commits little finds nothing"
    assert sum(max(cluster.leaders) for cluster in clusters) > 20
    assert sum(cluster.barriers for cluster in clusters) > 100


@pytest.mark.long
@pytest.mark.parametrize("first_seed", range(FAST_SEEDS, FAST_SEEDS + LONG_SEEDS, CHUNK))
def test_no_schedule_of_many_loses_repeats_or_reorders_what_was_acknowledged(first_seed):
    for seed in range(first_seed, first_seed + CHUNK):
        run_seed(seed)


def test_a_seed_is_the_same_schedule_every_time():
    first, second = run_seed(11), run_seed(11)
    assert second.acknowledged == first.acknowledged
    assert (second.now, second.history, second.leaders) == (first.now, first.history, first.leaders)


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(4, 7), marks=pytest.mark.ci),
        *(pytest.param(range(first, first + CHUNK), marks=pytest.mark.long) for first in range(7, 107, CHUNK)),
    ],
    ids=str,
)
def test_no_schedule_with_changing_voters_loses_what_was_acknowledged(seeds):
    clusters = [run_seed(-seed) for seed in seeds]
    assert sum(len(cluster.acknowledged) for cluster in clusters) > 500
    assert len({tuple(cluster.voter_ids(1)) for cluster in clusters}) > 1, "the voters must change"
