"""Each step that promises to be durable survives a power failure directly after it.

Tests with random crashes seldom notice that such a step lacks its sync, because a later step syncs the same file.
"""

import contextlib
from random import Random

import pytest

from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.cleaner import replace_segments
from logstore.files.partition_folder import PartitionName
from logstore.files.proof_file import SLOT_BYTES, ProofFile
from logstore.log_config import LogConfig
from logstore.producers.producer_snapshots import remove_snapshots_beyond, snapshot_path
from logstore.redo.frames import RING_START
from logstore.redo.ring_file import release_space, shrink_ring
from logstore.segments.segment_swap import finish_swaps, swap_path
from logstore.storage import read_whole_file, replace_file
from logstore.unplaced import delete_run, list_runs, store_run
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, begin, clean, commit
from tests.logstore.harness.fragile_storage import PowerFailureError
from tests.logstore.harness.owner import TOPIC_ID, Owner, append, batch
from tests.logstore.harness.simulated_storage import SimulatedDirectory, SimulatedStorage
from tests.logstore.redo.power_failures import using_the_ring, values, write_round
from tests.logstore.redo.rings import RING, owner_with_ring


class StrictStorage(SimulatedStorage):
    """A disk that keeps nothing but what was synced."""

    _last_call = None

    def lose_power(self):
        nodes = [self.root]
        while nodes:
            node = nodes.pop()
            node.pending.clear()
            if isinstance(node, SimulatedDirectory):
                nodes += node.durable.values()
        self.crash(Random(0))

    @contextlib.contextmanager
    def losing_power_at(self, operation, part):
        """Lose power at the block's first call of `operation` with `part` in its path. There must be such a call."""
        self._last_call = operation, part
        with pytest.raises(PowerFailureError):
            yield
        self._last_call = None
        self.lose_power()

    def _enter(self, operation, path):
        if self._last_call and operation == self._last_call[0] and self._last_call[1] in path:
            raise PowerFailureError
        super()._enter(operation, path)

    def contents(self, suffix):
        return {path: read_whole_file(self, path) for path in self.paths(suffix)}


@pytest.fixture
def storage():
    made = StrictStorage()
    made.make_directory("data")
    made.fsync_directory(".")
    return made


def base_offsets(storage):
    return [int(path[-24:-4]) for path in storage.paths(".log")]


def compactable_log(storage):
    owner = Owner(storage).open()
    log = owner.log(0, COMPACT)
    for number in range(24):
        append_keyed(log, [(b"key-%d" % (number // 2), b"value")])
    commit(owner, log)
    return log


# ---- the directory


def test_a_power_failure_just_after_a_start_is_no_clean_shutdown(storage):
    Owner(storage).open().close()
    assert Owner(storage).open().directory.was_clean_shutdown
    storage.lose_power()
    assert not Owner(storage).open().directory.was_clean_shutdown


@pytest.mark.parametrize("after", ["its own sync", "the next record", "a shutdown", "a restart of the process"])
def test_s22_a_proof_is_durable(storage, after):
    _, owner, logs = using_the_ring(1, storage)
    owner.directory.open_proof()
    owner.directory.store_proof(b"proof", syncs=after == "its own sync")
    if after == "the next record":
        write_round(owner, logs)
    elif after == "a shutdown":
        owner.close()
    elif after == "a restart of the process":
        storage.kill()
        ProofFile(storage, "data").open()
    storage.lose_power()
    assert ProofFile(storage, "data").open() == b"proof"


@pytest.mark.parametrize("torn_slot", [0, 1])
def test_a_synced_proof_survives_if_one_later_write_is_lost_and_another_is_torn(storage, torn_slot):
    directory = Owner(storage).open().directory
    directory.open_proof()
    directory.store_proof(b"previous start", syncs=True)
    directory.store_proof(b"this start", syncs=True)
    for position in (b"1", b"2"):
        directory.store_proof(position, syncs=False)
    storage.file("data/registration").durable[torn_slot * SLOT_BYTES] ^= 1
    storage.lose_power()
    assert ProofFile(storage, "data").open() == b"this start"


def test_deleted_unplaced_records_do_not_return(storage):
    store_run(storage, "data", PartitionName(TOPIC_ID, "access", 0), bytes(batch([b"value"])))
    delete_run(storage, *list_runs(storage, "data"))
    storage.lose_power()
    assert list_runs(storage, "data") == []


# ---- truncation and recovery


def test_an_emptied_log_has_its_new_segment(storage):
    Owner(storage).open().log().truncate_fully_and_start_at(7)
    storage.fsync_directory("data")
    storage.lose_power()
    assert base_offsets(storage) == [7]


def log_that_ends_before_its_start(storage):
    owner = Owner(storage).open()
    append(owner.log(), [b"synced"])
    owner.settle()
    log = owner.log(0, LogConfig(flush_messages=1000))
    append(log, [b"not synced"] * 3)
    log.advance_high_watermark(4)
    log.delete_records_before(3)
    storage.lose_power()
    return log


def test_s28_recovery_creates_the_segment_at_the_start_before_it_deletes_the_segments_below(storage):
    log = log_that_ends_before_its_start(storage)
    with storage.losing_power_at("unlink", log.folder):
        Owner(storage).open()
    assert base_offsets(storage) == [0, 3]


def test_s28_segments_that_recovery_has_deleted_do_not_return(storage):
    log_that_ends_before_its_start(storage)
    Owner(storage).directory.open()
    storage.lose_power()
    assert base_offsets(storage) == [3]


def test_s13_removed_producer_snapshots_do_not_return(storage):
    for offset in (5, 6):
        replace_file(storage, snapshot_path("data", offset), b"producers")
    remove_snapshots_beyond(storage, "data", 5)
    storage.lose_power()
    assert storage.paths() == [snapshot_path("data", 5)]


@pytest.mark.parametrize("suffix", [".index", ".txnindex"])
def test_truncated_index_entries_do_not_return(storage, suffix):
    log = compactable_log(storage)
    log.flush_indexes()
    log.segments[0].aborts.flush(log.segments[0].next_offset, stable_offset=0)
    path = storage.paths(suffix)[0]
    storage.file(path).sync()
    before = read_whole_file(storage, path)
    log.truncate_to(1)
    truncated = read_whole_file(storage, path)
    storage.lose_power()
    assert before != truncated == read_whole_file(storage, path)


# ---- compaction


def test_a_cleaned_segment_keeps_its_index(storage):
    clean(compactable_log(storage))
    path = storage.paths(".index")[0]
    entries = read_whole_file(storage, path)
    storage.lose_power()
    assert b"" != entries == read_whole_file(storage, path)


def test_a_cleaned_segment_is_durable_before_a_truncation_stores_a_position_in_it(storage):
    log = compactable_log(storage)
    cleaning = begin(log)
    cleaned = next(done for done in iter(cleaning.step, None) if isinstance(done, CleanedSegment))
    assert replace_segments(log, cleaning.plan, cleaned)
    segments = storage.contents(".log")
    with storage.losing_power_at("rename", "recovery-point"):
        log.truncate_to(4)
    assert storage.contents(".log") == segments


def test_a_replacement_that_recovery_has_completed_stays_complete(storage):
    segment = f"data/{0:020d}.log"
    replace_file(storage, segment, b"old")
    replace_file(storage, swap_path("data", 0, 9), b"cleaned")
    finish_swaps(storage, "data", storage.list_directory("data"))
    storage.lose_power()
    assert storage.contents(".log") == {segment: b"cleaned"}


# ---- the redo log


def test_s27_records_are_in_their_segment_before_their_redo_entries_are_void(storage):
    _, owner, (log,) = using_the_ring(1, storage)
    write_round(owner, [log], b"second")
    log.disk.void_redo(log.key)
    storage.lose_power()
    assert values(owner_with_ring(storage).open()) == [b"first", b"second"]


@pytest.mark.parametrize("event", ["the next frame", "a shutdown", "a restart of the process"])
def test_the_deletion_of_a_log_is_durable_before_the_redo_log_drops_its_entries(storage, monkeypatch, event):
    """Otherwise the log could return without records that it has acknowledged."""
    _, owner, (log, other) = using_the_ring(2, storage)
    write_round(owner, [log], b"second")
    owner.directory.delete_log(*log.key)
    owner.jobs.clear()  # the thread that syncs the deletion is late
    with storage.losing_power_at("pwrite", RING):
        if event == "the next frame":
            write_round(owner, [other])
        elif event == "a shutdown":
            owner.directory.redo.drain()
        else:
            storage.kill()
            monkeypatch.setattr("logstore.redo.replay.store_run", lambda *_: None)  # it would sync the directory too
            owner_with_ring(storage).open()
    assert storage.status(log.folder) is None


def test_the_redo_log_commits_the_space_that_it_gives_back(storage):
    """A full file system can use freed blocks only after its next commit."""
    replace_file(storage, RING, bytes(RING_START) + b"frames")
    release_space(storage, RING, [(RING_START, 6)])
    storage.lose_power()
    assert b"frames" not in read_whole_file(storage, RING)
    shrink_ring(storage, RING)
    storage.lose_power()
    assert storage.status(RING).size_bytes == RING_START
