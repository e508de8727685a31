"""The quick ways to finish records offer the same commits as the records themselves call for."""

import itertools
import random

import pytest

from kraft_log.core.consuming.columns import Columns
from kraft_log.core.consuming.held_records import LOAN_RECORDS_MAX, HeldRecords
from kraft_log.core.consuming.runs import Run, records_of
from tests.python.harness.signal_points import interrupt


def run_of(partition, offsets, topic="t"):
    nulls = [None] * len(offsets)
    columns = Columns(offsets=list(offsets), timestamps=[0] * len(offsets), keys=nulls, values=nulls)
    return Run(topic, partition, columns.fields(), 0, len(offsets))


def holding(*runs):
    held = HeldRecords(auto_commit=True)
    held.add(runs)
    return held


def ranges_of(records):
    ranges = {}
    for done in records:
        first, _ = ranges.get((done.topic, done.partition), (done.offset, None))
        ranges[done.topic, done.partition] = first, done.offset + 1
    return ranges


def test_only_the_records_before_those_in_hand_are_offered_for_a_commit():
    chance, lent_count = random.Random(1), 0
    for _ in range(100):
        places = [(chance.choice("tu"), chance.randrange(2), chance.randrange(1, 10)) for _ in range(8)]
        runs = [
            run_of(at, sorted(chance.sample(range(10 * number, 10 * number + 10), count)), topic)
            for number, (topic, at, count) in enumerate(places)
        ]
        held, records, handed, lent = holding(*runs), records_of(runs), [], iter(())
        while len(handed) < len(records):
            expected = ranges_of(handed)
            count = chance.choice((1, 1, 1, 1, 1, 4))
            if count == 1 and (following := next(lent, None)) is not None:
                handed.append(following)
                lent_count += 1
            else:
                held.finish()
                handed += records_of(held.take(count, takes_fewer=True))
                lent = held.lend()
            if chance.random() < 0.3 or len(handed) == len(records):
                assert held.ranges_due() == expected
        assert handed == records
    assert lent_count > 500


@pytest.mark.parametrize("taken_count", [0, 1, 2, LOAN_RECORDS_MAX])
def test_the_last_lent_record_comes_again_after_it_is_put_back(taken_count):
    held = holding(run_of(0, range(LOAN_RECORDS_MAX + 5)))
    held.take(1, takes_fewer=False)
    lent = held.lend()
    assert [next(lent).offset for _ in range(taken_count)] == list(range(1, taken_count + 1))
    held.put_back()
    assert next(lent, None) is None
    assert held.ranges_due() == ({("t", 0): (0, taken_count)} if taken_count else {})
    rest = records_of(held.take(10**6, takes_fewer=True))
    assert [record.offset for record in rest] == list(range(taken_count, LOAN_RECORDS_MAX + 5))


def test_g5_no_record_is_handed_out_while_a_rebalance_waits():
    held = holding(run_of(0, range(4)))
    held.take(1, takes_fewer=False)
    lent = held.lend()
    assert next(lent).offset == 1
    held.must_release = True
    assert (list(lent), list(held.lend())) == ([], [])


def test_a_partition_that_begins_again_within_a_batch_is_committed_from_there():
    held = holding(run_of(0, [7, 8]), run_of(0, [3, 4]))
    held.is_in_batch = True
    held.take(4, takes_fewer=False)
    held.finish()
    assert (held.ranges(), held.is_void) == ({("t", 0): (3, 5)}, True)


def test_a_commit_covers_the_gap_before_its_records():
    held = holding(run_of(0, [0, 1]), run_of(0, [5, 6, 7]))
    held.add_gap(("t", 0), 2)
    held.take(2, takes_fewer=False)
    held.finish()
    held.mark_committed(held.ranges())
    held.take(1, takes_fewer=False)
    assert list(held.lend()) == []
    held.finish()
    assert held.ranges() == {("t", 0): (2, 6)}


def test_held_records_lose_nothing_after_a_signal_handler_has_raised_anywhere():
    def loop():
        while taken := held.take(1, takes_fewer=False):
            for record in itertools.chain(records_of(taken), held.lend()):
                handled[record.offset] = True  # no call, so no handler runs between a record and this line
            held.finish()

    for number in itertools.count(1):
        held, handled = holding(run_of(0, range(4)), run_of(0, range(4, 6))), {}
        if not interrupt(loop, number):
            break
        held.put_back()
        _, end = held.ranges_due().get(("t", 0), (0, 0))
        left = [record.offset for record in records_of(held.take(6, takes_fewer=True))]
        assert end <= len(handled), number
        assert left == list(range(6 - len(left), 6)), number
        assert len(handled) - 1 <= 6 - len(left) <= len(handled), number
    assert number > 50


def test_requests_that_may_read_ahead_offer_all_but_the_last_two_records_for_a_commit():
    chance = random.Random(2)
    lent_count = 0
    for _ in range(100):
        runs = [
            run_of(chance.randrange(2), sorted(chance.sample(range(20 * number, 20 * number + 20), 12)))
            for number in range(4)
        ]
        held = holding(*runs)
        records = records_of(runs)
        handed = []
        lent = iter(())
        for _ in range(chance.randrange(1, len(records))):
            if (following := next(lent, None)) is not None:
                handed.append(following)
                lent_count += 1
            else:
                held.defer()
                handed += records_of(held.take(1, takes_fewer=True, may_read_ahead=True))
                lent = held.lend()
            if chance.random() < 0.2:
                assert held.ranges_due() == ranges_of(handed[:-2])
                assert records_of(held.unfinished) == handed[-2:]
        assert handed == records[: len(handed)]
        assert records_of(held.finish_seen()) == handed[-1:]
        assert held.ranges_due() == ranges_of(handed[:-1])
    assert lent_count > 1000


def test_a_deferred_record_is_not_committed_with_the_positions_and_voids_a_commit_if_it_is_given_back():
    held = holding(run_of(0, [4]))
    held.take(1, takes_fewer=False)
    held.defer()
    assert not held.is_empty
    assert held.positions() == {("t", 0): 5}
    held.must_release = True
    assert held.prepare_release()
    held.forget()
    assert held.is_void
    assert held.is_empty
