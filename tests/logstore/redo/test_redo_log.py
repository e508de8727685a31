"""What the redo log saves, when it is used, and what a start and the offline commands make of its file (S26)."""

import contextlib
import errno
from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logstore.files.checkpoints import RECOVERY_POINT_FILE
from logstore.inspection import Severity, list_logs, verify_log
from logstore.log.log_state import REDO_BYTES_MAX
from logstore.log_config import LogConfig
from logstore.redo import deferred_syncs
from logstore.redo.frames import BLOCK_BYTES, RING_START, decode_entries
from logstore.redo.ring_reader import read_ring
from logstore.redo_keeper import AUTOMATIC, AUTOMATIC_AFTER_APPENDS, RETRY_AFTER_TICKS, is_marked
from logstore.redone_storage import RedoneStorage
from logstore.storage import PosixStorage, read_whole_file
from tests.logstore.harness.fragile_storage import FragileStorage, PowerFailureError
from tests.logstore.harness.owner import TOPIC_ID, append
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.redo.power_failures import (
    HARMS,
    after_a_power_failure,
    damaged,
    lose_all_unsynced,
    using_the_ring,
    values,
    write_round,
)
from tests.logstore.redo.rings import IDENTITY, RING, SMALL_RING_BYTES, flip_bit, needed_frames, owner_with_ring, tick
from wire.errors import RefusedError

MIB = 1 << 20


def syncs(storage, suffix):
    return sum(call == "fdatasync" and path.endswith(suffix) for call, path in storage.calls)


# ---- writes


@pytest.mark.ci
def test_one_write_makes_a_round_over_a_hundred_logs_durable():
    storage, owner, logs = using_the_ring(100, size_bytes=4 * MIB)
    write_round(owner, logs)  # the first append of this round is written alone, as it can't know of the others
    storage.calls.clear()
    write_round(owner, logs)
    assert (syncs(storage, RING), syncs(storage, ".log")) == (1, 0)
    assert all((log.synced_end_offset, log.durable_end_offset) == (1, 3) for log in logs)


def test_a_record_is_not_durable_before_its_frame_is_written():
    _, owner, (log, *_) = using_the_ring()
    append(log, [b"second"])
    assert log.durable_end_offset == 1
    assert owner.directory.unfinished_sync_ms() is not None


def test_a_large_append_is_not_written_twice_and_a_busy_log_returns_to_the_ring():
    storage, owner, (log, *_) = using_the_ring(size_bytes=4 * MIB)
    storage.calls.clear()
    append(log, [bytes(REDO_BYTES_MAX)])
    append(log, [b"during the sync"])
    owner.settle()
    assert (syncs(storage, RING), syncs(storage, ".log")) == (1, 1)
    assert (log.synced_end_offset, log.durable_end_offset) == (2, 3)


@pytest.mark.ci
def test_a_full_ring_drops_nothing_and_is_used_again():
    storage, owner, logs = using_the_ring()
    for _ in range(200):
        write_round(owner, logs, bytes(3000))
    assert syncs(storage, RING) > 100
    assert 0 < syncs(storage, ".log") < 400
    lose_all_unsynced(storage)
    assert len(values(owner_with_ring(storage).open())) == 201


@pytest.mark.ci
def test_the_segments_are_synced_at_a_pace_and_an_idle_ring_is_then_left_alone():
    storage, owner, logs = using_the_ring(100, size_bytes=4 * MIB)
    write_round(owner, logs)
    storage.calls.clear()
    tick(owner, deferred_syncs.DUE_AFTER_TICKS)
    assert syncs(storage, ".log") == 0
    tick(owner)
    assert syncs(storage, ".log") == deferred_syncs.SYNCS_PER_TICK_MAX
    tick(owner, 3)
    assert all(log.synced_end_offset == 2 for log in logs)
    assert read_ring(storage, RING).entries == {}
    assert owner.directory.redo.usage[0] == BLOCK_BYTES
    storage.calls.clear()
    tick(owner, 10)
    assert storage.calls == []


def most_syncs_at_once(owner, logs, value, rounds_count):
    """Write rounds, and return the most logs whose syncs were requested or running at one moment."""
    most = 0
    for _ in range(rounds_count):
        for log in logs:
            append(log, [value])
        while owner.jobs or owner.posted:
            owner.posted.popleft()() if owner.posted else owner.jobs.popleft().result()
            most = max(most, len(owner.flusher._running) + len(owner.flusher._waiting))
    return most


def test_busy_logs_are_synced_early_and_one_at_a_time(monkeypatch):
    monkeypatch.setattr("logstore.redo.redo_log.STEP_BYTES", 10_000)
    storage, owner, logs = using_the_ring(size_bytes=MIB)
    storage.calls.clear()
    assert most_syncs_at_once(owner, logs, bytes(1000), 25) == 1
    assert syncs(storage, ".log") == 6
    assert all(log.unsynced_bytes < 10_000 for log in logs)


@pytest.mark.parametrize(("step_bytes", "at_once"), [(20_000, 1), (MIB, 4)])
def test_a_half_full_ring_hands_few_bytes_to_the_disk_at_once(monkeypatch, step_bytes, at_once):
    monkeypatch.setattr(deferred_syncs, "STEP_BYTES", step_bytes)
    _, owner, logs = using_the_ring(4, size_bytes=MIB)
    assert most_syncs_at_once(owner, logs, bytes(8000), 20) == at_once
    assert all(log.synced_end_offset > 10 for log in logs)


def test_flush_messages_counts_from_what_the_ring_has():
    storage, owner, (log, *_) = using_the_ring()
    for _ in range(5):
        write_round(owner, [log])
    log.config = replace(log.config, flush_messages=3)
    storage.calls.clear()
    write_round(owner, [log, log])
    assert syncs(storage, ".log") == 0
    write_round(owner, [log])
    assert log.synced_end_offset == 9


def test_a_roll_waits_for_a_sync_of_the_folder_only_if_a_name_in_it_is_not_durable():
    storage, owner, (log, *_) = using_the_ring()
    write_round(owner, [log], b"only in the ring")
    storage.calls.clear()
    log.roll()
    assert (syncs(storage, ".log"), storage.calls.count(("fsync_directory", log.folder))) == (1, 0)
    append(log, [b"in a file whose name is not synced"])
    log.roll()
    assert storage.calls.count(("fsync_directory", log.folder)) == 1


def test_the_deletion_of_logs_waits_for_no_sync():
    storage, owner, logs = using_the_ring()
    write_round(owner, logs)
    storage.calls.clear()
    for log in logs:
        owner.directory.delete_log(*log.key)
    assert {call for call, _ in storage.calls} == {"rename"}


@pytest.mark.ci
def test_a_deleted_folder_that_a_power_failure_brings_back_is_whole():
    storage, owner, (log, other, _) = using_the_ring()
    write_round(owner, [log], b"second")
    owner.directory.delete_log(*log.key)
    owner.jobs.clear()  # the thread that syncs the deletion is late
    write_round(owner, [other])
    storage.root.live["data"].pending.clear()
    lose_all_unsynced(storage)
    owner = owner_with_ring(storage).open()
    assert (TOPIC_ID, 0) not in owner.directory.logs or values(owner) == [b"first", b"second"]


@pytest.mark.ci
def test_a_start_syncs_the_deletion_of_a_killed_node_before_it_empties_the_ring():
    for changes in range(20):
        storage, owner, (log, *_) = using_the_ring(storage=FragileStorage())
        write_round(owner, [log], b"second")
        owner.directory.delete_log(*log.key)
        storage.kill()
        storage.changes_left = changes
        with contextlib.suppress(PowerFailureError):
            owner_with_ring(storage).directory.open()
        storage.changes_left = -1
        storage.root.live["data"].pending.clear()
        storage.root.live["data"].live = dict(storage.root.live["data"].durable)
        lose_all_unsynced(storage)
        owner = owner_with_ring(storage).open()
        assert (TOPIC_ID, 0) not in owner.directory.logs or values(owner) == [b"first", b"second"]


def test_a_frame_that_was_given_up_at_the_rings_start_is_overwritten_by_the_next_frame():
    """Both have the same sequence number, and the smaller one would still fit at the ring's end."""
    storage, owner, (log,) = using_the_ring(1)
    while (left_bytes := SMALL_RING_BYTES - needed_frames(storage)[-1].position) > 2 * BLOCK_BYTES:
        write_round(owner, [log])
        if left_bytes > 6 * BLOCK_BYTES:  # free the start of the ring
            tick(owner, deferred_syncs.DUE_AFTER_TICKS + 2)
    storage.fail("pwrite", errno.ENOSPC, path=RING)
    write_round(owner, [log], bytes(BLOCK_BYTES))
    tick(owner)
    assert needed_frames(storage)[-1].position == RING_START


def test_a_void_notices_the_failure_that_a_running_sync_has_received():
    storage, owner, (log, *_) = using_the_ring()
    write_round(owner, [log], b"second")
    write_round(owner, [log], b"third")
    storage.fail("fdatasync", errno.EIO, path=".log")
    log.sync_again()
    owner.jobs.popleft().result()
    with pytest.raises(OSError, match="Input/output"):
        log.truncate_to(2)
    lose_all_unsynced(storage)
    assert values(owner_with_ring(storage).open()) == [b"first", b"second", b"third"]


@pytest.mark.parametrize("error_number", [errno.ENOSPC, errno.EMFILE])
def test_a_refused_roll_does_not_keep_earlier_appends_from_being_acknowledged(error_number):
    storage, owner, (log, other, _) = using_the_ring()
    append(other, [b"in the frame that is being written"])
    append(log, [b"waits for the next frame"])
    storage.fail("open", error_number, path="00002.log", times=2)
    with pytest.raises(RefusedError):
        log.roll()
    owner.settle()
    assert log.durable_end_offset == 2


def test_a_ring_without_space_takes_no_directory_offline_and_is_used_again():
    storage, owner, logs = using_the_ring()
    storage.fail("pwrite", errno.ENOSPC, path=RING, times=2)
    for _ in range(3):
        write_round(owner, logs)
        tick(owner)
    storage.calls.clear()
    write_round(owner, logs)
    assert (owner.directory.failure, syncs(storage, ".log")) == (None, 0)


# ---- when it is used


def test_nothing_is_written_for_the_ring_without_appends():
    storage = SimulatedStorage()
    owner = owner_with_ring(storage).open()
    tick(owner, 3)
    assert (storage.status(RING), read_whole_file(storage, "data/meta.properties")) == (None, IDENTITY)
    write_round(owner, [owner.log()])
    tick(owner)
    assert storage.file("data/meta.properties").durable == IDENTITY.replace(b"version=1", b"version=2")


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("disk_bytes", "is_in_place", "appends", "is_used"),
    [(8 << 30, True, 0, True), (8 << 30, True, -1, False), (1 << 30, True, 0, False), (8 << 30, False, 0, False)],
)
def test_by_default_only_a_busy_directory_on_a_suitable_disk_gets_a_ring(
    monkeypatch, disk_bytes, is_in_place, appends, is_used
):
    monkeypatch.setattr("logstore.redo_keeper.AUTOMATIC_BYTES", MIB)
    storage = SimulatedStorage(capacity_bytes=disk_bytes)
    storage.overwrites_in_place = lambda _: is_in_place
    owner = owner_with_ring(storage, size_bytes=AUTOMATIC).open()
    write_round(owner, [owner.log()] * (AUTOMATIC_AFTER_APPENDS + appends))
    tick(owner)
    assert is_marked(storage, "data") == (storage.status(RING) is not None) == is_used


@pytest.mark.parametrize("error_number", [errno.EACCES, errno.EPERM, errno.EINVAL, errno.EIO])
@pytest.mark.parametrize("path", [RING, "meta.properties"])
def test_a_directory_that_allows_no_ring_works_without_one_unless_its_disk_has_failed(path, error_number):
    storage = SimulatedStorage()
    owner = owner_with_ring(storage).open()
    write_round(owner, [owner.log()])
    storage.fail("pwrite", error_number, path=path)
    tick(owner)
    assert (owner.directory.redo.usage, owner.directory.is_offline) == ((0, 0), error_number == errno.EIO)


def test_attempts_to_use_the_ring_that_stop_half_way_damage_no_log():
    storage = SimulatedStorage()
    owner = owner_with_ring(storage).open()
    write_round(owner, [owner.log()])
    storage.fail("pwrite", errno.ENOSPC, path=RING, after=4)  # the second copy of the header
    tick(owner)
    storage.fail("pwrite", errno.ENOSPC, path=RING, after=1)  # the first copy
    tick(owner, RETRY_AFTER_TICKS + 1)
    assert owner.directory.redo.usage == (0, 0)
    storage.crash(Random(0))
    assert damaged(owner_with_ring(storage).open()) == []


def test_a_ring_that_is_turned_off_is_replayed():
    assert values(owner_with_ring(after_a_power_failure(), size_bytes=0).open()) == [b"first", b"second", b"third"]


def test_a_ring_that_is_turned_off_gives_its_space_back_on_a_full_disk():
    storage = after_a_power_failure()
    owner_with_ring(storage).open().close()
    storage.capacity_bytes -= storage.free_bytes("") - 100
    owner = owner_with_ring(storage, size_bytes=0).open()
    assert values(owner) == [b"first", b"second", b"third"]
    assert storage.status(RING).size_bytes == RING_START
    storage.crash(Random(0))
    assert damaged(owner_with_ring(storage).open()) == []


def test_after_a_clean_stop_the_folders_are_complete_and_the_file_may_be_deleted():
    storage, owner, logs = using_the_ring()
    write_round(owner, logs, b"second")
    owner.close()
    lose_all_unsynced(storage)
    storage.unlink(RING)
    for _ in range(2):  # the second start follows a crash, and must not miss the file either
        owner = owner_with_ring(storage).open()
        assert (damaged(owner), values(owner), owner.directory.scanned_bytes) == ([], [b"first", b"second"], 0)
        storage.crash(Random(0))


def test_a_real_disk_takes_the_direct_writes(tmp_path):
    _, owner, logs = using_the_ring(storage=PosixStorage(), path=str(tmp_path / "data"), reserved_bytes=0)
    write_round(owner, logs, b"second")
    assert len(read_ring(PosixStorage(), owner.directory.redo.path).entries) == 3
    owner.close()
    assert read_ring(PosixStorage(), owner.directory.redo.path).entries == {}


# ---- damage


@pytest.mark.parametrize("harm", HARMS)
def test_a_lost_ring_damages_the_logs_until_the_operator_accepts_the_loss(harm):
    storage = after_a_power_failure()
    HARMS[harm](storage)
    redone = RedoneStorage(storage)
    for found in list_logs(redone, "data"):
        assert found.is_damaged
        assert Severity.DAMAGE in {finding.severity for finding in verify_log(redone, found).findings}
    for _ in range(2):
        owner = owner_with_ring(storage).open()
        assert (damaged(owner), values(owner)[0]) == ([0, 1, 2], b"first")
        assert owner.directory.shortened_logs == owner.directory.logs.keys()  # so that commits move back (G4)
        assert all(log.is_end_marked_missing for log in owner.directory.logs.values())
        with pytest.raises(RefusedError, match="damaged"):
            append(owner.log(), [b"refused"])
        owner.close()
    storage.unlink(f"data/{RECOVERY_POINT_FILE}")
    assert damaged(owner_with_ring(storage).open()) == []


@pytest.mark.parametrize("position", [9, BLOCK_BYTES + 9])
def test_one_damaged_copy_of_the_header_costs_nothing(position):
    storage = after_a_power_failure()
    flip_bit(storage, position)
    owner = owner_with_ring(storage).open()
    assert (damaged(owner), len(values(owner))) == ([], 3)


@pytest.mark.parametrize("harm", ["shorter", "missing"])
def test_an_entry_that_fits_no_segment_damages_only_its_log_and_creates_no_file(harm):
    storage = after_a_power_failure()
    path = storage.paths(".log")[0]
    if harm == "shorter":
        storage.truncate(storage.open(path), 0)
    else:
        storage.unlink(path)
    assert damaged(owner_with_ring(storage).open()) == [0]
    assert (storage.status(path) and storage.status(path).size_bytes) == (0 if harm == "shorter" else None)


def test_damage_to_the_last_frame_of_an_idle_ring_undoes_no_truncation():
    storage, owner, (log, other, _) = using_the_ring()
    write_round(owner, [log, other], b"removed")
    log.truncate_to(1)
    tick(owner)
    lose_all_unsynced(storage)
    flip_bit(storage, needed_frames(storage)[-1].position + 20)
    assert values(owner_with_ring(storage).open()) == [b"first"]


def test_little_is_left_to_sync_when_a_segment_rolls(monkeypatch):
    monkeypatch.setattr("logstore.log.log_state.UNSYNCED_BYTES_BEFORE_ROLL", 10_000)
    monkeypatch.setattr("logstore.redo.redo_log.STEP_BYTES", 5000)
    monkeypatch.setattr(deferred_syncs.DeferredSyncs, "sync_early", lambda *_: None)  # as while other logs are synced
    _, owner, (log, *_) = using_the_ring(size_bytes=MIB)
    log.config = replace(log.config, segment_bytes=MIB)
    for _ in range(30):
        write_round(owner, [log], bytes(1000))
        assert log.size_bytes - log.recovery_point.position < 10_000


def test_a_record_that_holds_frames_of_the_ring_is_only_a_record():
    storage, owner, (log, *_) = using_the_ring(size_bytes=MIB)
    write_round(owner, [log], b"second")
    frames = bytes(storage.file(RING).live[RING_START : RING_START + 2 * BLOCK_BYTES])
    for padding in range(BLOCK_BYTES - 200, BLOCK_BYTES - 140):  # one of these puts the copies at the start of a block
        write_round(owner, [log], bytes(padding) + frames)
    expected = values(owner)
    lose_all_unsynced(storage)
    assert values(owner_with_ring(storage).open(LogConfig())) == expected


@pytest.mark.ci
@settings(max_examples=50, deadline=None)
@given(
    st.lists(st.tuples(st.integers(0, RING_START + 6 * BLOCK_BYTES), st.binary(min_size=1, max_size=70)), max_size=4)
)
def test_whatever_overwrites_the_ring_a_replay_writes_only_what_was_appended(changes):
    storage = after_a_power_failure()
    for position, content in changes:
        start = position // BLOCK_BYTES * BLOCK_BYTES + position % 150
        storage.file(RING).live[start : start + len(content)] = content
        assert decode_entries(content) is None or not any(content)
    storage.file(RING).sync()
    found = values(owner_with_ring(storage).open())
    assert found == [b"first", b"second", b"third"][: len(found)]


# ---- offline commands


def test_the_offline_commands_see_the_records_that_only_the_ring_has_and_write_nothing():
    storage = after_a_power_failure()
    assert [found.log_end_offset for found in list_logs(storage, "data")] == [1, 1, 1]
    storage.calls.clear()
    redone = RedoneStorage(storage)
    verified = [verify_log(redone, found) for found in list_logs(redone, "data")]
    assert [(one.log.log_end_offset, one.records, one.findings) for one in verified] == [(3, 3, [])] * 3
    assert {call for call, _ in storage.calls} == {"open", "pread"}
