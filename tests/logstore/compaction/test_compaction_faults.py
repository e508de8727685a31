"""Faults during and after compaction: the last value of each key survives, and holes do not count as damage."""

import contextlib
import errno
from dataclasses import replace
from random import Random

import pytest

from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.cleaner import find_cleanable, note_damage_found, replace_segments
from logstore.compaction.segment_scan import DamagedSegmentError
from tests.logstore.harness.cleaning_harness import (
    COMPACT,
    append_keyed,
    as_map,
    begin,
    clean,
    commit,
    read_batches,
    read_keyed,
)
from tests.logstore.harness.fragile_storage import FragileStorage, PowerFailureError
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.harness.verification import verify_directory
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch


def filled(owner, rounds=24, config=COMPACT, epochs=1):
    log = owner.log(config=config)
    for number in range(rounds):
        value = None if number % 7 == 6 else b"v%d" % number
        epoch = 1 + number * epochs // rounds
        append_keyed(log, [(b"k%d" % (number % 4), value)], timestamp_ms=1000 + number, epoch=epoch)
    log.roll()
    append_keyed(log, [(b"active", b"1")], timestamp_ms=5000, epoch=epochs)
    commit(owner, log)
    return log


@pytest.mark.sampled(1)
@pytest.mark.parametrize("seed", range(2))
def test_power_may_fail_at_every_step_of_a_cleaning(seed):
    left = 0
    while True:
        storage = FragileStorage()
        log = filled(Owner(storage).open(COMPACT))
        expected = read_keyed(log)
        storage.changes_left = left
        try:
            clean(log, now_ms=10_000)
        except PowerFailureError:
            is_over = False
        else:
            is_over = True
        storage.changes_left = -1
        storage.crash(Random(seed * 1000 + left))
        owner = Owner(storage).open(COMPACT)
        log = owner.log(config=COMPACT)
        found = read_keyed(log)
        assert log.damaged_from is None, f"step {left}"
        assert set(found) <= set(expected), f"step {left}"
        assert as_map(found) == as_map(expected), f"step {left}"
        assert log.log_end_offset == 25
        commit(owner, log)
        clean(log, now_ms=10_000)
        assert as_map(read_keyed(log)) == as_map(expected)
        assert not storage.paths(".cleaned")
        assert not storage.paths(".swap")
        if is_over:
            break
        left += 1
    assert left > 20


def test_a_full_disk_leaves_the_log_as_it_was():
    storage = SimulatedStorage()
    owner = Owner(storage, reserved_bytes=0).open(COMPACT)
    log = filled(owner)
    expected = read_keyed(log)
    storage.fail("pwrite", errno.ENOSPC, path=".cleaned")
    with pytest.raises(OSError, match="No space"):
        clean(log)
    assert read_keyed(log) == expected
    assert not storage.paths(".cleaned")
    storage.capacity_bytes = storage.capacity_bytes - storage.free_bytes("")
    assert "must leave 0 of log.dir.reserved.bytes" in clean(log).shortage.message
    assert not owner.failures


@pytest.mark.parametrize("position", [70, 7, 0], ids=["CRC", "offset within the segment", "offset beyond its end"])
def test_a_broken_batch_stops_the_cleaning_and_nothing_is_removed(position):
    storage = SimulatedStorage()
    log = filled(Owner(storage).open(COMPACT))
    size_bytes = log.size_bytes
    file = storage.file(log.segments[1].file.path)
    file.live[position] ^= 64
    cleaning = begin(log)
    with pytest.raises(DamagedSegmentError) as caught:
        list(iter(cleaning.step, None))
    note_damage_found(log, cleaning.plan, caught.value)
    assert log.damaged_from == log.segments[1].base_offset
    assert log.size_bytes == size_bytes
    assert find_cleanable(log, 0, drops_tombstones=True) is None
    assert read_keyed(log, log.damaged_from + 1)[-1][1] == b"active"


def test_a_log_that_changed_meanwhile_keeps_what_it_has():
    log = filled(Owner(SimulatedStorage()).open(COMPACT))
    cleaning = begin(log)
    found = cleaning.step()
    while not isinstance(found, CleanedSegment):
        found = cleaning.step()
    log.truncate_to(20)
    expected = read_keyed(log)
    assert not replace_segments(log, cleaning.plan, found)
    cleaning.discard()
    assert read_keyed(log) == expected


@pytest.mark.parametrize("is_checkpoint_lost", [False, True])
def test_holes_are_no_damage_in_a_log_that_is_compacted_no_more(is_checkpoint_lost):
    """Nor if the cleaner's checkpoint, which allows them, is lost."""
    storage = SimulatedStorage()
    owner = Owner(storage).open(COMPACT)
    log = filled(owner)
    clean(log)
    expected = read_keyed(log)
    commit(owner, log)
    owner.close()
    storage.kill()
    assert [verified.findings for verified in verify_directory(storage, "data")] == [[]]
    if is_checkpoint_lost:
        storage.unlink("data/cleaner-offset-checkpoint")
    config = replace(COMPACT, cleanup_policy="delete")
    log = Owner(storage).open(config).log(config=config)
    assert read_keyed(log) == expected
    assert log.damaged_from is None


def test_holes_are_no_damage_in_a_log_that_was_compacted_for_a_while_and_copied_them_later():
    """Its line in the cleaner's checkpoint stays, so it is not written again before the first hole."""
    leader_owner = Owner(SimulatedStorage()).open(COMPACT)
    leader = filled(leader_owner)
    clean(leader)
    delete = replace(COMPACT, cleanup_policy="delete")
    storage = SimulatedStorage()
    owner = Owner(storage).open(delete)
    log = owner.log(config=delete)
    for config in (COMPACT, delete):
        log.config = config
        owner.directory.checkpoint()
        owner.settle()
    while log.log_end_offset < leader.log_end_offset:
        data = leader.read(log.log_end_offset, max_bytes=200, upper_offset=leader.log_end_offset).data
        with contextlib.suppress(RefusedError):  # a hole is accepted the second time
            log.append_replicated(bytearray(data), now_ms=0)
    owner.settle()
    storage.kill()
    log = Owner(storage).open(delete).log(config=delete)
    assert log.damaged_from is None
    assert read_keyed(log) == read_keyed(leader)


def test_compact_and_delete_does_both():
    config = replace(COMPACT, cleanup_policy="compact,delete", retention_ms=1000)
    owner = Owner(SimulatedStorage()).open(config)
    log = filled(owner, config=config)
    clean(log)
    assert len(read_keyed(log)) < 10
    assert owner.expire(5500) > 0
    assert read_keyed(log) == [(24, b"active", b"1")]
    assert log.log_start_offset == 24


# ---- followers


def copied(leader, follower, *, max_bytes=200):
    while follower.log_end_offset < leader.log_end_offset:
        offset = follower.log_end_offset
        data = leader.read(offset, max_bytes=max_bytes, upper_offset=leader.log_end_offset).data
        follower.append_replicated(bytearray(data), now_ms=0)


def test_a_follower_takes_a_compacted_log_with_its_holes_and_epochs():
    leader = filled(Owner(SimulatedStorage()).open(COMPACT), epochs=4)
    starts = list(leader.leader_epochs._entries)
    clean(leader)
    assert list(leader.leader_epochs._entries) == starts
    storage = SimulatedStorage()
    owner = Owner(storage).open(COMPACT)
    follower = owner.log(config=COMPACT)
    copied(leader, follower)
    assert read_keyed(follower) == read_keyed(leader)
    for start in starts:
        end_offset = leader.leader_epochs.end_offset_for(start.epoch, 25)[1]
        assert follower.leader_epochs.end_offset_for(start.epoch, 25)[1] <= end_offset
    known = list(follower.leader_epochs._entries)
    owner.settle()
    storage.kill()
    again = Owner(storage).open(COMPACT).log(config=COMPACT)
    assert read_keyed(again) == read_keyed(leader)
    assert again.leader_epochs._entries[1:] == known[1:]


def test_a_hole_in_a_topic_that_is_not_compacted_is_accepted_the_second_time():
    leader = filled(Owner(SimulatedStorage()).open(COMPACT))
    clean(leader)
    config = replace(COMPACT, cleanup_policy="delete")
    storage = SimulatedStorage()
    owner = Owner(storage).open(config)
    follower = owner.log(config=config)
    with pytest.raises(RefusedError) as caught:
        copied(leader, follower)
    assert caught.value.code == ErrorCode.CORRUPT_MESSAGE
    assert follower.log_end_offset < leader.log_end_offset
    copied(leader, follower)
    assert read_keyed(follower) == read_keyed(leader)
    owner.settle()
    storage.crash(Random(1))
    again = Owner(storage).open(config).log(config=config)
    assert again.damaged_from is None
    assert read_keyed(again) == read_keyed(leader)


def test_a_follower_accepts_many_holes_in_one_fetch_the_second_time_and_keeps_its_start():
    """As a new replica of a restored topic gets them."""
    config, storage = replace(COMPACT, cleanup_policy="delete"), SimulatedStorage()
    owner = Owner(storage).open(config)
    follower = owner.log(config=config)
    fetched = b"".join(build_batch([(b"k", b"v", (), 0)], base_offset=one, leader_epoch=0) for one in (2, 5, 9))
    with pytest.raises(RefusedError):
        follower.append_replicated(fetched, now_ms=0)
    follower.append_replicated(fetched, now_ms=0)
    owner.settle()
    storage.crash(Random(1))
    again = Owner(storage).open(config).log(config=config)
    assert (again.log_start_offset, again.log_end_offset, again.damaged_from) == (0, 10, None)


def test_the_last_batches_of_a_producer_stay_without_their_records():
    """S13: a follower that copies the compacted log knows the producer's retries as well."""
    leader = Owner(SimulatedStorage()).open(COMPACT)
    log = leader.log(config=COMPACT)
    for number in range(8):
        append_keyed(log, [(b"k", b"%d" % number)], producer_id=5, producer_epoch=0, base_sequence=number)
    append_keyed(log, [(b"k", b"last")])
    log.roll()
    append_keyed(log, [(b"other", b"1")])
    commit(leader, log)
    clean(log)
    assert read_keyed(log) == [(8, b"k", b"last"), (9, b"other", b"1")]
    assert [batch.base_offset for batch in read_batches(log)] == [3, 4, 5, 6, 7, 8, 9]
    follower = Owner(SimulatedStorage()).open(COMPACT).log(config=COMPACT)
    copied(log, follower)
    for number in range(3, 8):
        retried = append_keyed(follower, [(b"k", b"x")], producer_id=5, producer_epoch=0, base_sequence=number)
        assert (retried.is_duplicate, retried.base_offset) == (True, number)
    assert append_keyed(follower, [(b"k", b"8")], producer_id=5, producer_epoch=0, base_sequence=8).base_offset == 10
    unknown = append_keyed(follower, [(b"k", b"9")], producer_id=4, producer_epoch=0, base_sequence=77)
    assert unknown.base_offset == 11  # all its earlier records may have been superseded
