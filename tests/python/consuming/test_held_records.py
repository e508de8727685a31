"""The quick ways to finish records offer the same commits as the records themselves call for."""

import random

from kraft_log.core.consuming.held_records import HeldRecords
from kraft_log.records import Record


def record(partition, offset, topic="t"):
    return Record(topic=topic, partition=partition, offset=offset)


def holding(*records):
    held = HeldRecords(auto_commit=True)
    held.add(records)
    return held


def test_only_the_records_before_those_in_hand_are_offered_for_a_commit():
    chance = random.Random(1)
    for _ in range(50):
        places = [(chance.choice("tu"), chance.randrange(2)) for _ in range(8)]
        records = [record(at, 10 * run + n, topic) for run, (topic, at) in enumerate(places) for n in (0, 1, 5)]
        held = holding(*records)
        handed = []
        while len(handed) < len(records):
            expected = {}
            for done in handed:
                first, _ = expected.get((done.topic, done.partition), (done.offset, None))
                expected[done.topic, done.partition] = first, done.offset + 1
            count = chance.choice((1, 1, 1, 4))
            if count == 1 and (following := held.advance()) is not None:
                handed.append(following)
            else:
                held.finish()
                handed += held.take(count, takes_fewer=True)
            assert held.ranges_due() == expected
        assert handed == records


def test_g5_no_record_is_handed_out_while_a_rebalance_waits():
    held = holding(*(record(0, offset) for offset in range(4)))
    held.take(1, takes_fewer=False)
    held.finish()
    held.take(1, takes_fewer=False)
    assert held.advance() == record(0, 2)
    held.must_release = True
    assert held.advance() is None


def test_a_partition_that_begins_again_within_a_batch_is_committed_from_there():
    held = holding(record(0, 7), record(0, 8), record(0, 3), record(0, 4))
    held.is_in_batch = True
    held.take(4, takes_fewer=False)
    held.finish()
    assert (held.ranges(), held.is_void) == ({("t", 0): (3, 5)}, True)
