"""A cleaning passes over a segment whose copy does not fit, and no deleted or aborted value returns (L12, T1)."""

from dataclasses import replace
from random import Random

import pytest

from tests.logstore.harness.cleaning_harness import (
    COMPACT,
    append_keyed,
    as_map,
    clean,
    commit,
    read_batches,
    read_keyed,
)
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.markers import Marker

CONFIG = replace(COMPACT, segment_bytes=1 << 20, delete_retention_ms=10)
ROOM_BYTES = 2000


def new_log(storage=None):
    owner = Owner(storage or SimulatedStorage()).open(CONFIG)
    return owner, owner.log(config=CONFIG)


def append_live_keys(log, count=40):
    """Append keys whose copy needs more than `ROOM_BYTES`."""
    append_keyed(log, [(b"live %d" % (log.log_end_offset + index), bytes(100)) for index in range(count)])


def committed_values(log):
    """Return the last value of each key, as a reader of committed records finds it by the markers and the aborts."""
    aborted = log.aborted_ranges(log.log_start_offset, log.log_end_offset)
    batches = read_batches(log, max_bytes=1 << 20)
    records = []
    for batch in batches:
        if batch.is_control:
            continue
        if batch.is_transactional:
            markers = [other for other in batches if other.is_control and other.producer_id == batch.producer_id]
            assert markers, f"the transaction at {batch.base_offset} has lost its marker"
            if any(producer_id == batch.producer_id for producer_id, _, _ in aborted):
                continue
        records += [(record.offset, record.key, record.value) for record in batch.records()]
    return as_map(records)


@pytest.mark.parametrize("buffer_bytes", [1 << 16, 600])
def test_l12_garbage_behind_a_large_live_segment_is_freed_even_if_its_keys_fill_the_map(buffer_bytes):
    owner, log = new_log()
    append_keyed(log, [(b"hot", b"first"), (b"hot", b"second")])
    append_live_keys(log)
    log.roll()
    for _ in range(50):
        append_keyed(log, [(b"hot", bytes(200))])
    log.roll()
    commit(owner, log)
    expected = as_map(read_keyed(log))
    live_bytes = log.segments[0].size_bytes

    while clean(log, room_bytes=ROOM_BYTES, buffer_bytes=buffer_bytes) and log.compaction.resume_offset:
        pass
    assert [segment.size_bytes for segment in log.segments] == [live_bytes, pytest.approx(300, abs=50), 0]
    assert log.compaction.clean_end_offset == 0

    assert clean(log).is_complete
    assert sorted((key, value) for _, key, value in read_keyed(log)) == sorted(expected.items())


def test_l12_a_partial_cleaning_returns_to_the_segment_that_it_has_passed_over():
    owner, log = new_log()
    for key in b"large", b"small":
        append_keyed(log, [(key, None)])
        append_live_keys(log, 40 if key == b"large" else 1)
        log.roll()
    commit(owner, log)
    clean(log, room_bytes=1 << 20)  # which merges nothing

    def tombstones():
        return [key for _, key, value in read_keyed(log) if value is None]

    assert clean(log, now_ms=100, room_bytes=ROOM_BYTES).plan.is_partial
    assert tombstones() == [b"large"]
    assert clean(log, now_ms=100).plan.is_partial
    assert tombstones() == []


@pytest.mark.sampled(6)
@pytest.mark.parametrize("seed", range(60))
def test_t1_a_log_with_segments_that_were_passed_over_equals_a_dictionary(seed):
    random = Random(seed)
    storage = SimulatedStorage()
    owner, log = new_log(storage)
    expected = {}
    passed_count = 0
    for number in range(24):
        key = b"%d" % random.randrange(4)
        value = random.choice([None, b"value %d" % number])
        is_large = number == 0 or random.random() < 0.2
        if is_large:
            append_keyed(log, [(b"0", b"old"), (b"0", b"old")])
            append_live_keys(log)
            expected[b"0"] = b"old"
        commits = True
        if random.random() < 0.6:
            append_keyed(
                log, [(key, value)], producer_id=number, producer_epoch=0, base_sequence=0, is_transactional=True
            )
            if random.random() < 0.7:  # the marker is in the next segment
                log.roll()
            commits = random.random() < 0.5
            log.append_marker(Marker(number, 0, commits, 0), leader_epoch=1, now_ms=0)
        else:
            append_keyed(log, [(key, value)])
        if commits:
            expected[key] = value
        log.roll()
        commit(owner, log)
        room_bytes = ROOM_BYTES if number == 0 or random.random() < 0.85 else None
        cleaning = clean(log, now_ms=100 * number, room_bytes=room_bytes, buffer_bytes=random.choice([600, 1 << 16]))
        passed_count += cleaning.shortage is not None
        if random.random() < 0.2:
            owner.settle()
            storage.crash(random)
            owner, log = new_log(storage)
        found = {key: value for key, value in committed_values(log).items() if not key.startswith(b"live")}
        assert found == {key: value for key, value in expected.items() if value is not None}
    assert passed_count
