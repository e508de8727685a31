"""A power failure and a second one: the ring is deleted, unreadable or doubtful, or the disk is full (S26, S27)."""

import contextlib
import errno
import sys
from random import Random

import pytest

from logstore.inspection import FolderState, iterate_folder, list_all_logs, list_logs
from logstore.redo.frames import BLOCK_BYTES, FRAME_HEAD_BYTES, RING_START
from logstore.redo.ring_reader import read_ring
from logstore.redone_storage import RedoneStorage
from logstore.storage import PosixStorage
from tests.logstore.harness.fragile_storage import FragileStorage, PowerFailureError
from tests.logstore.harness.owner import append
from tests.logstore.redo.power_failures import (
    HARMS,
    after_a_power_failure,
    damaged,
    lose_all_unsynced,
    using_the_ring,
    values,
    write_round,
)
from tests.logstore.redo.rings import RING, SMALL_RING_BYTES, flip_bit, needed_frames, owner_with_ring, tick

ALL = [b"first", b"second", b"third"]


def kept(storage):
    """The values of partition 0 in each folder that `kraft log export --set-aside` reads."""
    return [
        [record.value for found in iterate_folder(storage, log.folder) for record in found.batch.records()]
        for log in list_all_logs(storage, "data")
        if log.state is FolderState.SET_ASIDE and log.partition == 0
    ]


def take_folder(storage):
    storage.rename(storage.paths(".log")[0].rpartition("/")[0], "elsewhere")


@pytest.mark.parametrize("harm", [take_folder, HARMS["both headers"], HARMS["cut short"]])
def test_intact_entries_that_are_not_replayed_are_kept(harm):
    storage = after_a_power_failure(1)
    harm(storage)
    owner = owner_with_ring(storage).open()
    assert harm is take_folder or values(owner) == [b"first"]
    storage.crash(Random(0))
    assert kept(storage) == [ALL[1:]]


def test_s3_one_failed_read_of_a_segment_keeps_no_entry_out_of_its_log():
    storage = after_a_power_failure(1)
    storage.fail("pread", errno.EIO, path=".log")
    assert values(owner_with_ring(storage).open()) == ALL
    assert kept(storage) == []


def test_entries_below_the_start_are_not_kept():
    storage, owner, (log,) = using_the_ring(1)
    write_round(owner, [log], b"second")
    write_round(owner, [log], b"third")
    log.advance_high_watermark(3)
    log.delete_records_before(2)
    lose_all_unsynced(storage)
    take_folder(storage)
    owner_with_ring(storage).open()
    assert kept(storage) == [[b"third"]]


def test_without_space_for_the_entries_the_ring_stays_and_the_message_says_so():
    storage = after_a_power_failure()
    take_folder(storage)
    storage.fail("pwrite", errno.ENOSPC, path="unplaced")
    with pytest.raises(OSError, match=r"free 3 MiB there.*data/redo-log must stay"):
        owner_with_ring(storage).open()
    storage.kill()
    owner_with_ring(storage).open()
    assert kept(storage) == [ALL[1:]]


@pytest.mark.ci
def test_a_full_disk_does_not_prevent_the_replay_even_if_that_is_interrupted():
    for changes in range(40):
        storage, owner, logs = using_the_ring(1, storage=FragileStorage())
        for _ in range(changes):  # so that the needed frames lie anywhere in the ring
            write_round(owner, logs)
        expected = values(owner)
        lose_all_unsynced(storage)
        storage.capacity_bytes -= storage.free_bytes("")
        storage.changes_left = changes
        with contextlib.suppress(PowerFailureError):
            owner_with_ring(storage).open()
        storage.changes_left = -1
        storage.crash(Random(changes))
        owner = owner_with_ring(storage).open()
        assert (values(owner), damaged(owner)) == (expected, [])


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has fallocate")
def test_a_real_disk_frees_exactly_the_hole(tmp_path):
    path, block = tmp_path / "file", b"x" * BLOCK_BYTES
    path.write_bytes(4 * block)
    with path.open("r+b") as file:
        PosixStorage().punch_hole(file.fileno(), 2 * BLOCK_BYTES, BLOCK_BYTES)
    assert path.read_bytes() == block + bytes(2 * BLOCK_BYTES) + block


@pytest.mark.parametrize("ticks", [2, 3])
@pytest.mark.parametrize("harm", ["missing", "cut short"])
def test_a_ring_that_is_lost_under_a_busy_node_is_replaced(harm, ticks):
    storage, owner, logs = using_the_ring()
    HARMS[harm](storage)
    write_round(owner, logs)
    for _ in range(ticks):
        for log in logs * 2:
            append(log, [b"under way"])
        tick(owner)
        assert all(log.durable_end_offset == log.log_end_offset for log in logs)
    write_round(owner, logs)
    assert bool(read_ring(storage, RING).entries) == (ticks == 3)
    expected = values(owner)
    lose_all_unsynced(storage)
    owner = owner_with_ring(storage).open()
    assert (values(owner), damaged(owner)) == (expected, [])


def test_a_stop_is_clean_although_the_ring_was_just_deleted_and_an_idle_node_replaces_it_too():
    storage, owner, logs = using_the_ring()
    write_round(owner, logs, b"second")
    storage.unlink(RING)
    owner.close()
    lose_all_unsynced(storage)
    owner = owner_with_ring(storage).open()
    assert (owner.directory.was_clean_shutdown, values(owner)) == (True, ALL[:2])
    storage.unlink(RING)
    tick(owner)
    storage.root.live["data"].sync()
    lose_all_unsynced(storage)
    assert damaged(owner_with_ring(storage).open()) == []


def test_an_unreadable_block_stops_the_start_only_where_a_needed_frame_may_be():
    for position in range(0, RING_START + 6 * BLOCK_BYTES, BLOCK_BYTES):
        storage = after_a_power_failure(1)
        frames = needed_frames(storage)
        is_needed = frames[0].position <= position <= frames[-1].position + BLOCK_BYTES
        storage.file(RING).unreadable_position = position
        redone = RedoneStorage(storage)
        (found,) = list_logs(redone, "data")
        assert found.is_damaged == is_needed
        assert RING in redone.notes()[0]
        if is_needed:
            with pytest.raises(OSError, match=f"can't read {RING} at byte {position}"):
                owner_with_ring(storage).open()
            storage.kill()
            storage.file(RING).unreadable_position = -1
        owner = owner_with_ring(storage).open()
        assert (values(owner), damaged(owner), read_ring(storage, RING).unreadable) == (ALL, [], ())


def test_a_flipped_bit_anywhere_in_the_newest_frame_makes_it_doubtful_on_any_lap():
    storage, owner, logs = using_the_ring(1)
    for at in range(FRAME_HEAD_BYTES + 10):
        write_round(owner, logs, bytes(at % 3 * 3000))
        assert read_ring(storage, RING).doubtful_position is None
        position = needed_frames(storage)[-1].position
        flip_bit(storage, position + at)
        assert read_ring(storage, RING).doubtful_position == position
        flip_bit(storage, position + at)


def test_a_doubt_is_no_damage_and_outlives_starts_until_it_is_forgotten():
    storage = after_a_power_failure()
    flip_bit(storage, needed_frames(storage)[-1].position + FRAME_HEAD_BYTES)
    for _ in range(2):
        storage.crash(Random(0))
        owner = owner_with_ring(storage).open()
        assert (owner.directory.redo.has_doubtful_frame, damaged(owner)) == (True, [])
    owner.directory.redo.forget_doubt()
    owner.close()
    assert not owner_with_ring(storage).open().directory.redo.has_doubtful_frame


@pytest.mark.parametrize("is_void_needed", [True, False])
def test_damage_to_the_newest_frame_does_not_put_removed_records_over_acknowledged_ones(is_void_needed):
    storage, owner, (log,) = using_the_ring(1)
    write_round(owner, [log], b"removed")
    if not is_void_needed:
        log.sync_again()
        owner.settle()
        tick(owner)
        assert read_ring(storage, RING).entries == {}
    log.truncate_to(1)
    write_round(owner, [log], large := bytes(SMALL_RING_BYTES))  # it is synced, and gets no frame
    lose_all_unsynced(storage)
    flip_bit(storage, needed_frames(storage)[-1].position + FRAME_HEAD_BYTES - 1)
    owner = owner_with_ring(storage).open()
    assert (values(owner), damaged(owner)) == ([b"first", large], [])
