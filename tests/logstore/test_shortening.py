"""Shortening frees the deletable part of a segment, and no fault loses a record that must stay (S1, S19)."""

import errno
from dataclasses import replace
from random import Random

import pytest

from logstore.inspection import Severity
from logstore.log_config import LogConfig
from logstore.shortening import Shortening, find_shortening_point
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, clean, commit, read_keyed
from tests.logstore.harness.fragile_storage import FragileStorage, PowerFailureError
from tests.logstore.harness.owner import Owner, append, expire, read_all
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.harness.transaction_harness import end, read_committed, send
from tests.logstore.harness.verification import verify_directory
from wire.errors import RefusedError

KEEPS = LogConfig(retention_ms=-1, index_interval_bytes=200)
BATCH_BYTES = 78


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr("logstore.shortening.STEP_BYTES", 300)
    monkeypatch.setattr("logstore.producers.log_producers.SNAPSHOT_BATCHES", 3)


def forty_records(config=KEEPS, storage=None, *, timestamps_ms=range(1000, 1040)):
    owner = Owner(storage or SimulatedStorage()).open(config)
    log = owner.log(config=config)
    for number, timestamp_ms in enumerate(timestamps_ms):
        append(log, [b"record-%03d" % number], timestamp_ms=timestamp_ms, epoch=1 + number // 15)
    commit(owner, log)
    assert log.size_bytes == 40 * BATCH_BYTES
    return owner, log


def records(offsets):
    return [(offset, b"record-%03d" % offset) for offset in offsets]


def shorten(log, *, now_ms=0, meanwhile=lambda: None):
    """Whether the first segment was replaced; `meanwhile` runs after the first step of the copy."""
    point = find_shortening_point(log, now_ms)
    if point is None:
        return False
    shortening = Shortening(log, point)
    try:
        while shortening.prepare():
            pass
        goes_on = shortening.copy()
        meanwhile()
        while goes_on:
            goes_on = shortening.copy()
        return shortening.replace()
    finally:
        shortening.discard()


def stored_bytes(owner, storage):
    owner.settle()
    return sum(len(storage.file(path).live) for path in storage.paths() if ".log" in path or ".rest" in path)


@pytest.mark.parametrize("segment_bytes", [1 << 20, 25 * BATCH_BYTES])
@pytest.mark.parametrize(("retention_bytes", "first"), [(20 * BATCH_BYTES, 20), (20 * BATCH_BYTES + 1, 19)])
def test_retention_by_size_keeps_the_newest_batches_that_have_that_size(segment_bytes, retention_bytes, first):
    storage = SimulatedStorage()
    owner, log = forty_records(replace(KEEPS, segment_bytes=segment_bytes, retention_bytes=retention_bytes), storage)
    assert expire(log, 0) == 0
    assert shorten(log)
    assert read_all(log) == records(range(first, 40))
    assert stored_bytes(owner, storage) == (40 - first) * BATCH_BYTES
    assert log.offset_for_timestamp(1030, upper_offset=40).offset == 30
    assert not shorten(log)


@pytest.mark.parametrize(
    ("timestamps_ms", "first"),
    [
        (range(1000, 1040), 30),
        ([*[1000] * 10, 1030, *[1000] * 29], 10),
        ([*[1000] * 10, *[-1] * 10, *[1035] * 20], 10),
        ([*[1000] * 10, 10**8, *[1000] * 29], 10),
        ([1030, *[1000] * 39], 0),
        ([-1] * 40, 0),
    ],
)
def test_retention_by_age_stops_at_the_first_batch_that_is_not_known_to_be_old(timestamps_ms, first):
    _, log = forty_records(replace(KEEPS, retention_ms=1000), timestamps_ms=timestamps_ms)
    shorten(log, now_ms=2030)
    assert read_all(log) == records(range(first, 40))


def test_records_that_are_not_committed_stay():
    owner, log = forty_records(replace(KEEPS, retention_bytes=1))
    for number in range(40, 50):
        append(log, [b"record-%03d" % number], epoch=3)
    assert shorten(log)
    owner.settle()
    assert (read_all(log), log.durable_end_offset) == (records(range(40, 50)), 50)


def test_nothing_is_shortened_by_retention_that_does_not_apply_or_would_free_little():
    for config in (replace(COMPACT, segment_bytes=1 << 20, retention_bytes=1, retention_ms=1), KEEPS):
        assert find_shortening_point(forty_records(config)[1], 10**9) is None
    assert find_shortening_point(forty_records(replace(KEEPS, retention_bytes=38 * BATCH_BYTES))[1], 0) is None


def test_a_trim_into_a_batch_keeps_that_batch_and_its_log_start():
    storage = SimulatedStorage()
    owner, log = forty_records(storage=storage)
    append(log, [b"record-040", b"record-041", b"record-042"], epoch=3)
    commit(owner, log)
    log.delete_records_before(41)
    assert shorten(log)
    assert stored_bytes(owner, storage) < 2 * BATCH_BYTES
    storage.crash(Random(0))
    assert read_all(Owner(storage).open(KEEPS).log(config=KEEPS)) == records([41, 42])


def test_a_compacted_log_is_shortened_in_a_hole():
    config = replace(COMPACT, cleanup_policy="compact,delete", segment_bytes=1 << 20, retention_ms=-1)
    storage = SimulatedStorage()
    owner = Owner(storage).open(config)
    log = owner.log(config=config)
    for key in (b"a", *[b"b"] * 10, b"c"):
        append_keyed(log, [(key, b"1")])
    log.roll()
    append_keyed(log, [(b"d", b"1")])
    commit(owner, log)
    clean(log)
    log.delete_records_before(5)
    expected = read_keyed(log)
    assert shorten(log)
    assert read_keyed(log) == expected
    owner.close()
    log = Owner(storage).open(config).log(config=config)
    assert (log.log_start_offset, [found[0] for found in read_keyed(log)]) == (5, [10, 11, 12])


@pytest.mark.parametrize(
    ("change", "offsets"),
    [
        (lambda log: log.truncate_to(35), range(35)),
        (lambda log: log.delete_records_before(40), range(0)),
        (lambda log: setattr(log, "config", KEEPS), range(40)),
    ],
)
def test_a_copy_is_dropped_if_the_log_or_its_retention_changes_meanwhile(change, offsets):
    storage = SimulatedStorage()
    owner, log = forty_records(replace(KEEPS, retention_bytes=10 * BATCH_BYTES), storage)
    assert not shorten(log, meanwhile=lambda: change(log))
    owner.settle()
    assert (read_all(log), storage.paths(".cleaned")) == (records(offsets), [])


def test_records_that_are_appended_during_the_copy_stay():
    _, log = forty_records(replace(KEEPS, retention_bytes=10 * BATCH_BYTES))
    assert shorten(log, meanwhile=lambda: append(log, [b"record-040"], epoch=3))
    assert read_all(log) == records(range(30, 41))


def test_a_further_trim_during_the_copy_keeps_the_copy_and_its_producers():
    def trim_beyond_later_snapshots():
        for offset in (12, 14, 16):
            *_, state = log.producers.replay_in_steps(log.segments, offset)
            log.producers.add_snapshot(offset, state)
        log.delete_records_before(13)

    storage = SimulatedStorage()
    _, log = transactions(storage)
    assert shorten(log, meanwhile=trim_beyond_later_snapshots)
    assert (log.segments[0].base_offset, log.log_start_offset) == (10, 13)
    assert storage.paths(f"{10:020}.snapshot")
    storage.crash(Random(0))
    log = Owner(storage).open(KEEPS).log(config=KEEPS)
    assert [value for _, _, value in read_committed(log)] == [b"3-6", b"3-7"]
    assert send(log, 1, b"early", sequence=0, is_transactional=False).is_duplicate


def test_damage_in_the_part_that_stays_is_not_copied():
    storage = SimulatedStorage()
    _, log = forty_records(replace(KEEPS, retention_bytes=10 * BATCH_BYTES), storage)
    storage.file(log.segments[0].file.path).live[36 * BATCH_BYTES - 2] ^= 1
    assert not shorten(log)
    assert (log.damaged_from, log.log_start_offset) == (35, 0)


def test_a_copy_stops_before_it_takes_the_space_of_the_metadata():
    storage = SimulatedStorage()
    _, log = forty_records(replace(KEEPS, retention_bytes=20 * BATCH_BYTES), storage)
    assert find_shortening_point(log, 0).needed_bytes == (8 << 20) + 20 * BATCH_BYTES
    with pytest.raises(RefusedError, match="must leave 8388608"):
        shorten(log, meanwhile=lambda: setattr(storage, "capacity_bytes", 8 << 20))
    assert (read_all(log), storage.paths(".cleaned")) == (records(range(40)), [])


def transactions(storage):
    """Producer 1 ends before the new start; the transactions of 2, 3 and 4 span it: aborted, committed and open."""
    owner = Owner(storage).open(KEEPS)
    log = owner.log(config=KEEPS)
    send(log, 1, b"early", sequence=0, is_transactional=False)
    for sequence in range(8):
        for producer_id in (2, 3):
            send(log, producer_id, b"%d-%d" % (producer_id, sequence), sequence=sequence)
    end(log, 2, commits=False)
    end(log, 3, commits=True)
    send(log, 4, b"open", sequence=0)
    commit(owner, log)
    log.config = replace(KEEPS, retention_bytes=log.size_bytes // 2)
    return owner, log


def check_transactions(storage, step):
    owner = Owner(storage).open(KEEPS)
    log = owner.log(config=KEEPS)
    log.advance_high_watermark(20)
    assert (log.damaged_from, log.log_end_offset, log.last_stable_offset) == (None, 20, 19), step
    assert log.log_start_offset in {0, 10}, step
    committed = [b"3-%d" % sequence for sequence in range(8)]
    expected = committed[4:] if log.log_start_offset else [b"early", *committed]
    assert [value for _, _, value in read_committed(log)] == expected, step
    log.truncate_to(19)  # drops the snapshot of the roll: only the one at the new start knows producer 1
    assert send(log, 1, b"early", sequence=0, is_transactional=False).is_duplicate, step
    owner.close()
    assert [path for path in storage.paths() if path.endswith((".cleaned", ".rest", ".deleted"))] == [], step
    (verified,) = verify_directory(storage, "data")
    assert [finding for finding in verified.findings if finding.severity is not Severity.NOTE] == [], step
    return log


@pytest.mark.ci
@pytest.mark.parametrize("seed", [None, 0, 1], ids=["kill", "power failure", "other power failure"])
def test_the_process_may_die_at_every_step(seed):
    for step in range(1000):
        storage = FragileStorage()
        owner, log = transactions(storage)
        storage.changes_left = step
        try:
            assert shorten(log)
            assert [value for _, _, value in read_committed(log)] == [b"3-4", b"3-5", b"3-6", b"3-7"]
            commit(owner, log)
        except PowerFailureError:
            is_over = False
        else:
            is_over = True
        storage.changes_left = -1
        storage.kill() if seed is None else storage.crash(Random(seed * 1000 + step))
        log = check_transactions(storage, step)
        if is_over:
            break
    assert log.segments[0].base_offset == 10
    assert step > 40


@pytest.mark.sampled(1)
@pytest.mark.parametrize("operation", ["open", "pwrite"])
def test_the_space_may_end_at_every_step(operation):
    for step in range(1000):
        storage = SimulatedStorage()
        owner, log = transactions(storage)
        storage.fail(operation, errno.ENOSPC if operation == "pwrite" else errno.EMFILE, after=step, times=1000)
        try:
            is_done = shorten(log)
        except (RefusedError, OSError):
            is_done = False
        assert owner.failures == [], step
        storage.kill()
        check_transactions(storage, step)
        if is_done:
            break
    assert is_done
