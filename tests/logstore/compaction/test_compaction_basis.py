"""A log knows which records its compaction relied on, after any power failure and whoever compacted it (S25)."""

import contextlib
import errno
from random import Random

import pytest

from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.cleaner import replace_segments
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, begin, clean, commit, read_keyed
from tests.logstore.harness.owner import TOPIC_ID, Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.harness.transaction_harness import end, send

VALUE = b"v" * 200


def a_log():
    storage = SimulatedStorage()
    owner = Owner(storage).open(COMPACT)
    log = owner.log(config=COMPACT)
    for number in range(9):
        append_keyed(log, [(b"%d" % (number % 4), VALUE)])
    commit(owner, log)
    return storage, owner, log


def after_a_power_failure(storage, seed=0):
    storage.crash(Random(seed))
    return Owner(storage).open(COMPACT).directory.logs[TOPIC_ID, 0]


@pytest.mark.parametrize("seed", range(10))
def test_s25_the_basis_is_durable_before_the_first_record_is_removed(seed):
    storage, _, log = a_log()
    assert log.basis.end_offset == 0
    cleaning = begin(log)
    while not isinstance(done := cleaning.step(), CleanedSegment):
        pass
    assert replace_segments(log, cleaning.plan, done)
    assert after_a_power_failure(storage, seed).basis.end_offset == 8


def test_s25_a_marker_beyond_the_cleaned_segments_belongs_to_the_basis():
    """Without its abort marker, the transaction whose records the cleaner has removed could still commit."""
    _, owner, log = a_log()
    send(log, 7, (b"aborted", VALUE))
    for _ in range(3):
        append_keyed(log, [(b"other", VALUE)])
    marker_offset = end(log, 7, commits=False).base_offset
    commit(owner, log)
    assert clean(log).end_offset < marker_offset < log.basis.end_offset
    assert b"aborted" not in [key for _, key, _ in read_keyed(log)]


@pytest.mark.parametrize("is_compacted", [False, True])
def test_s25_a_follower_that_copies_compacted_batches_depends_on_records_that_it_lacks(is_compacted):
    _, _, leader = a_log()
    if is_compacted:
        clean(leader)
    storage = SimulatedStorage()
    owner = Owner(storage).open(COMPACT)
    follower = owner.log(config=COMPACT)
    data = leader.read(0, max_bytes=600, upper_offset=9).data
    follower.append_replicated(data, now_ms=0, leader_high_watermark=9, leader_epoch=3)
    owner.settle()
    follower = after_a_power_failure(storage)
    assert 0 < follower.log_end_offset < 9
    assert follower.basis == ((9, 3) if is_compacted else (0, -1))
    follower.limit_basis()
    assert follower.basis.end_offset == (follower.log_end_offset if is_compacted else 0)


def as_an_earlier_release_left_it():
    storage, owner, log = a_log()
    clean(log)
    owner.close()
    (name,) = (name for name in storage.list_directory(log.folder) if name.endswith(".basis"))
    storage.unlink(f"{log.folder}/{name}")
    storage.fsync_directory(log.folder)
    return storage, Owner(storage).open(COMPACT).directory.logs[TOPIC_ID, 0]


def test_s25_a_log_that_an_earlier_release_has_compacted_has_a_basis():
    assert as_an_earlier_release_left_it()[1].basis.end_offset == 8


@pytest.mark.sampled(1)
@pytest.mark.parametrize("operation", ["rename", "fsync_directory", "unlink"])
def test_s25_a_log_keeps_its_basis_until_its_last_segment_is_gone(operation):
    for after in range(14):
        storage, log = as_an_earlier_release_left_it()
        storage.fail(operation, errno.EIO, after=after)
        with contextlib.suppress(OSError):
            log.truncate_fully_and_start_at(0, destination="set-aside/now-cut")
            assert log.basis.end_offset == 0
        log = after_a_power_failure(storage, after)
        assert log.basis.end_offset == 8 or not log.size_bytes
