"""Whenever the power fails, the redo log loses no acknowledged record and brings no removed record back (S26, S27).

No deletion is undone either (S28).
"""

from collections import Counter

import pytest

from tests.logstore.redo.histories import History
from tests.logstore.redo.planted_bugs import BUGS
from tests.logstore.redo.rough_histories import RoughHistory


def run_histories(seeds):
    seen = Counter()
    for seed in seeds:
        try:
            seen += History(seed).run()
        except AssertionError as error:
            raise AssertionError(f"History({seed}): {error}") from error
    assert set(seen) == {
        "acknowledged from the ring",
        "replayed",
        "damaged",
        "truncated",
        "compacted",
        "over half full",
    }


@pytest.mark.ci
def test_no_history_loses_a_record_or_brings_one_back():
    run_histories(range(20, 40))


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("first", range(1000, 3000, 500))
def test_no_history_of_many_loses_a_record_or_brings_one_back(first):
    run_histories(range(first, first + 500))


@pytest.mark.timeout(600)
@pytest.mark.parametrize("seeds", [range(8), pytest.param(range(8, 600), marks=pytest.mark.long)])
def test_no_rough_history_loses_a_record_or_leaves_one_unacknowledged(seeds):
    seen = Counter()
    for seed in seeds:
        try:
            seen += RoughHistory(seed).run()
        except AssertionError as error:
            raise AssertionError(f"RoughHistory({seed}): {error}") from error
    assert {"acknowledged from the ring", "replayed", "refused", "shortened"} <= set(seen)


@pytest.mark.long
@pytest.mark.suite("mutants")
@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", BUGS)
def test_the_histories_find_a_planted_bug(name):
    with BUGS[name](), pytest.raises(AssertionError, match=r"^History.*\(S(18|21|22|26|27|28)\)"):
        run_histories(range(1000))
