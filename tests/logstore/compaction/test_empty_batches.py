"""Batches that compaction has emptied reach followers, and consumers only at the end of the log."""

import random
from dataclasses import replace

import pytest

from tests.logstore.harness.cleaning_harness import (
    COMPACT,
    append_keyed,
    clean,
    clean_before_a_truncation,
    commit,
    read_batches,
    read_keyed,
)
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.record_batch import iterate_batches


@pytest.fixture
def owner():
    return Owner(SimulatedStorage()).open(COMPACT)


def compacted(owner, seed: int):
    """A log with emptied segments, and with the empty last batches of producers, alone and in rows."""
    chance, log, sequences = random.Random(seed), owner.log(config=COMPACT), {}
    for number in range(90):
        producer = {}
        if 30 < number < 80:
            producer_id = chance.randrange(8)
            sequences[producer_id] = sequences.get(producer_id, -1) + 1
            producer = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": sequences[producer_id]}
        key = b"stays %d" % number if chance.random() < 0.1 else b"replaced"
        append_keyed(log, [(key, b"v" * chance.choice((1, 200)))], **producer)
    commit(owner, log)
    clean(log)
    return log


def read_for_consumer(log, offset: int, **limits):
    limits = {"max_bytes": 1 << 20, "upper_offset": log.log_end_offset} | limits
    return log.read(offset, skips_empty=True, **limits)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("max_bytes", [1, 61, 150, 400, 1 << 20])
def test_from_every_offset_a_consumer_gets_the_next_records_and_no_empty_batch(owner, seed, max_bytes):
    log = compacted(owner, seed)
    assert sum(not batch.record_count for batch in read_batches(log)) > 20, "followers get them"
    stored = [offset for offset, _, _ in read_keyed(log)]
    for offset in range(log.log_end_offset):
        found = read_for_consumer(log, offset, max_bytes=max_bytes)
        batches = list(iterate_batches(found.data))
        assert [one.base_offset for one in batches] == [one for one in stored if offset <= one < found.next_offset]
        assert found.base_offset == batches[0].base_offset
        assert len(batches) == 1 or len(found.data) <= max_bytes
        bounded = read_for_consumer(log, offset, max_bytes=max_bytes, at_least_one=False)
        assert len(bounded.data) <= max_bytes
        assert len(list(iterate_batches(bounded.data))) == sum(offset <= one < bounded.next_offset for one in stored)


def test_a_consumer_gets_nothing_while_the_next_records_are_not_readable(owner):
    log = compacted(owner, seed=0)
    first_offset = read_keyed(log, 1)[0][0]
    for upper_offset in range(1, first_offset + 1):
        assert not read_for_consumer(log, 1, upper_offset=upper_offset).data


def test_an_empty_batch_leads_a_consumer_to_the_end_of_the_log(owner):
    log = owner.log(config=replace(COMPACT, delete_retention_ms=0))
    for value in (b"1", None):
        append_keyed(log, [(b"a", value)])
    log.roll()
    commit(owner, log)
    clean_before_a_truncation(log, now_ms=1)
    clean(log, now_ms=1)
    [last] = iterate_batches(read_for_consumer(log, 0).data)
    assert (last.record_count, last.next_offset) == (0, log.log_end_offset)
