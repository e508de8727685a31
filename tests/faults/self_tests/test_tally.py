"""The table of a campaign counts everything, for each kind of fault."""

from dataclasses import replace

import pytest

from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.history import Outcome, Send
from tests.faults.harness.tally import Cycle, Tally, longest_silence_s


def sent(at_s: float, outcome: Outcome = Outcome.ACKNOWLEDGED, partition: str = "t-0") -> Send:
    offsets = (int(at_s * 10),) if outcome is Outcome.ACKNOWLEDGED else ()
    return Send(partition, (f"{partition}/{at_s}",), at_s, at_s + 0.05, outcome, offsets)


HISTORY = [
    sent(0.1), sent(0.5), sent(1.2, Outcome.UNKNOWN), sent(1.3, Outcome.REFUSED), sent(1.4), sent(3.4), sent(5.0),
    sent(6.0, Outcome.REFUSED),
]  # fmt: skip
CYCLES = [Cycle(("kill", "loss"), 1.0, hit_leader=True, ended_s=3.0, heal_s=0.5)]


def test_a_request_that_overlaps_a_fault_counts_for_its_kinds_and_the_rest_as_quiet():
    tally = Tally()
    tally.add(HISTORY, CYCLES, [], is_judged=True)
    assert (
        tally.rows["kill"].cycles,
        tally.rows["kill"].acknowledged,
        tally.rows["kill"].refused,
        tally.rows["loss"].unknown,
    ) == (1, 1, 1, 1)
    assert (tally.rows["all"].acknowledged, tally.rows["all"].refused, tally.rows["all"].unknown) == (5, 2, 1)
    assert tally.outside_share == 0.8
    assert tally.hit_leader == 1


def test_the_longest_silence_is_between_acknowledgements_that_touch_the_fault():
    assert round(longest_silence_s(HISTORY, 1.0, 3.0), 6) == 2.0
    assert longest_silence_s([], 1.0, 3.0) == 0.0


def test_a_violation_is_blamed_on_every_kind_of_its_round_and_shows_in_the_table():
    tally = Tally()
    found = [
        Violation("lost-write", "t-0", "..."),
        Violation("duplicate", "t-0", "..."),
        Violation("phantom", "t-0", ""),
    ]
    tally.add(HISTORY, CYCLES, found, is_judged=True)
    for name in ("kill", "loss", "all"):
        assert (tally.rows[name].lost, tally.rows[name].duplicated, tally.rows[name].diverged) == (1, 1, 1)
    lines = tally.table().splitlines()
    assert [text.split()[0] for text in lines] == ["fault", "kill", "loss", "all"]
    assert "2.0 s" in lines[-1]


def test_an_unjudged_round_is_in_no_row_and_is_counted_apart():
    tally = Tally()
    tally.add(HISTORY, CYCLES, [Violation("lost-write", "t-0", "...")], is_judged=False)
    for name in ("kill", "all"):
        row = tally.rows[name]
        assert (row.acknowledged, row.refused, row.unknown, row.lost, row.cycles) == (0, 0, 0, 1, 1)
    assert (tally.unjudged, tally.records) == (len(HISTORY), 0)
    assert tally.outside_share == 0.8


def test_a_cycle_without_a_fault_counts_as_outside_of_faults():
    tally = Tally()
    tally.add(HISTORY, [Cycle(("nothing",), 1.0, hit_leader=True, ended_s=3.0, heal_s=0.5)], [], is_judged=True)
    assert (tally.rows["nothing"].cycles, tally.rows["nothing"].acknowledged) == (1, 1)
    total = tally.rows["all"]
    assert (total.cycles, total.heal_s, total.unavailable_s, tally.hit_leader) == (0, 0.0, 0.0, 0)
    assert tally.outside.total() == len(HISTORY)


def test_nothing_is_outside_of_a_fault_that_never_healed():
    tally = Tally()
    tally.add(HISTORY, [Cycle(("kill",), 1.0, hit_leader=True)], [], is_judged=False)
    assert tally.outside.total() == 2


@pytest.mark.parametrize(("refused", "names"), [(2, []), (3, ["unavailable"])])
def test_less_than_half_acknowledged_outside_of_faults_is_found(refused, names):
    tally = Tally()
    tally.add([sent(1), sent(2), *(sent(3 + at, Outcome.REFUSED) for at in range(refused))], [], [], is_judged=True)
    assert [violation.name for violation in tally.found_outside()] == names
    assert refused / (2 + refused) == pytest.approx(1 - tally.outside_share)


def test_a_campaign_without_one_acknowledgement_outside_of_faults_says_so():
    tally = Tally()
    tally.add([sent(1, Outcome.REFUSED)], [], [], is_judged=True)
    assert tally.outside_share == 0.0
    assert [violation.name for violation in tally.found_outside()] == ["unavailable"]


def test_a_request_without_an_answer_is_found_outside_of_faults_only():
    waited = replace(sent(1.0, Outcome.UNKNOWN), ended_s=11.1)
    for cycles, names in (([], ["unanswered"]), (CYCLES, [])):
        tally = Tally()
        tally.add([sent(at) for at in range(9)] + [waited], cycles, [], is_judged=True)
        assert [violation.name for violation in tally.found_outside()] == names
