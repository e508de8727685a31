"""Bugs against the rules of the redo log, each of which some random history must find."""

from unittest.mock import patch

from logstore import redo_keeper
from logstore.files.disk import Disk
from logstore.inspection import iterate_folder
from logstore.log.log_state import LogState
from logstore.log_directory import LogDirectory
from logstore.redo import replay, ring_reader
from logstore.redo.coverage import Coverage
from logstore.redo.deferred_syncs import DeferredSyncs
from logstore.redo.redo_log import RedoLog
from logstore.storage import write_fully

BUGS = {}


def bug(plant):
    BUGS[plant.__name__] = plant
    return plant


def _after(owner, name, then):
    """Call `then` with the same object after each call of the method."""
    real = getattr(owner, name)
    return patch.object(owner, name, lambda self, *args: (real(self, *args), then(self))[0])


def _no_void(is_left_out):
    real = Disk.void_redo

    def void_redo(disk, key, *, up_to_base_offset=None):
        coverage = disk.redo and disk.redo._replayed.get(key)
        if not (coverage and is_left_out(coverage.log, up_to_base_offset)):
            real(disk, key, up_to_base_offset=up_to_base_offset)

    return patch.object(Disk, "void_redo", void_redo)


# ---- an entry counts only when all that it depends on is durable


@bug
def an_entry_follows_unsynced_bytes():
    def can_make_entry(coverage):
        log = coverage.log
        return coverage.copied_bytes and coverage._segment is log.segments.active and not log.has_unsynced_names

    return patch.object(Coverage, "can_make_entry", can_make_entry)


@bug
def an_entry_comes_before_its_names():
    return patch.object(LogState, "has_unsynced_names", new=False)


@bug
def an_entry_comes_before_the_proof():
    real = RedoLog._submit

    def submit(redo, write):
        write.proof_path, write.proof_sequence = None, 0
        real(redo, write)

    return patch.object(RedoLog, "_submit", submit)


# ---- sync, void, and then change


@bug
def a_truncation_voids_nothing():
    return _no_void(lambda log, up_to: up_to is None and not log.is_closed)


@bug
def a_new_log_gets_the_entries_of_a_deleted_log():
    return _no_void(lambda log, _: log.is_closed)


@bug
def a_cleaned_segment_gets_the_entries_of_the_old_segment():
    return _no_void(lambda _, up_to: up_to is not None)


@bug
def a_void_comes_before_the_sync():
    return patch.object(LogState, "sync_redone", lambda _: None)


# ---- the three offsets


@bug
def the_recovery_point_trusts_the_ring():
    return _after(LogState, "finish_redo", lambda log: setattr(log, "recovery_point", log.safe_point))


# ---- space is used again only after the sync


@bug
def the_tail_moves_before_the_sync():
    return patch.object(DeferredSyncs, "oldest_held", lambda _, next_sequence: next_sequence)


@bug
def a_sync_frees_the_entries_that_came_after_its_start():
    real = DeferredSyncs.release
    return patch.object(DeferredSyncs, "release", lambda syncs, coverage, **_: real(syncs, coverage))


@bug
def a_failed_directory_empties_its_ring():
    return patch.object(RedoLog, "drain", lambda _: True)


# ---- the replay


def _replay_with(*, compares, syncs):
    def write_and_sync(storage, patches):
        for path, of_file in patches.items():
            handle = storage.open(path)
            for position, content in of_file:
                if not compares or content != storage.pread(handle, len(content), position):
                    write_fully(storage, handle, content, position)
            if syncs:
                storage.fdatasync(handle)
            storage.close(handle)

    return patch.object(replay, "_write_and_sync", write_and_sync)


@bug
def a_replay_trusts_the_cache():
    return _replay_with(compares=True, syncs=True)


@bug
def a_replay_syncs_nothing():
    return _replay_with(compares=False, syncs=False)


# ---- damage is not a torn write


@bug
def a_damaged_frame_passes_for_a_torn_one():
    real = ring_reader.read_ring
    return patch.object(ring_reader, "read_ring", lambda *args: real(*args)._replace(damage=None))


@bug
def a_missing_ring_passes_for_an_empty_one():
    return patch.object(redo_keeper, "is_marked", lambda *_: False)


@bug
def the_ring_is_emptied_before_the_verdict_is_stored():
    real = LogDirectory._note_lost_redo
    return patch.object(LogDirectory, "_note_lost_redo", lambda directory: (directory.redo.empty(), real(directory)))


# ---- what fits no log is kept


@bug
def entries_without_a_place_are_dropped():
    return patch.object(replay, "store_run", lambda *_: None)


@bug
def entries_that_may_be_void_are_dropped():
    return patch.object(replay._Folder, "has", lambda *_: True)


@bug
def entries_that_may_be_void_are_replayed():
    return patch.object(replay._Folder, "has", replay._Folder.add_patch)


# ---- a deletion holds


@bug
def a_start_beyond_the_end_is_ignored():
    real = LogDirectory._load

    def load(directory, name, folder, *, log_start_offset, **stored):
        batches = [found.batch for found in iterate_folder(directory.storage, folder) if found.batch is not None]
        is_beyond = batches and batches[-1].next_offset < log_start_offset
        return real(directory, name, folder, log_start_offset=0 if is_beyond else log_start_offset, **stored)

    return patch.object(LogDirectory, "_load", load)
