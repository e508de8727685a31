"""The folder `unplaced/` of a log directory: intact records of the redo log that fit into no log there (S27).

A replay can't know whether such records are a loss, because it has no metadata. Their topic may just have been deleted.
So they wait here until the broker has judged them (`broker/disks/unplaced_records.py`).

A *run* is a series of batches that followed each other in a segment. Each run has its own partition folder, because
a reader must not take a transaction's marker after a hole for the end of a transaction before the hole. All functions
raise OSError.
"""

import contextlib
from typing import Final, NamedTuple

from crc32c import crc32c

from logstore.files.checkpoints import PartitionKey
from logstore.files.partition_folder import PartitionName, folder_name, read_partition_name, write_metadata
from logstore.log.recovery import is_segment_name
from logstore.partition_log import PartitionLog
from logstore.segments.segment import LOG_SUFFIX
from logstore.set_aside import UNPLACED, folders_in, free_path
from logstore.storage import Storage, parent_directory, read_whole_file, replace_file
from wire.errors import RefusedError
from wire.record_batch import RecordBatch, iterate_batches

UNKNOWN_TOPIC: Final = "unknown-topic"
"""Stands for the topic's name if the partition has no folder, because an entry of the redo log has only the id."""


class UnplacedRun(NamedTuple):
    """A partition folder under `unplaced/`, and its only segment file."""

    name: PartitionName
    folder: str
    path: str

    @property
    def key(self) -> PartitionKey:
        return self.name.topic_id, self.name.partition


def store_run(storage: Storage, directory: str, name: PartitionName, batches: bytes) -> None:
    """Write a run durably. Its path depends only on its content, so a repeated replay makes no second copy."""
    base_offset = RecordBatch(batches, 0).base_offset
    folder = directory
    for part in (UNPLACED, f"{base_offset}-{crc32c(batches):08x}", folder_name(*name)):
        with contextlib.suppress(FileExistsError):
            storage.make_directory(f"{folder}/{part}")
        storage.fsync_directory(folder)
        folder = f"{folder}/{part}"
    replace_file(storage, f"{folder}/{base_offset:020d}{LOG_SUFFIX}", batches)


def list_runs(storage: Storage, directory: str) -> list[UnplacedRun]:
    """Return the runs of a log directory."""
    runs: list[UnplacedRun] = []
    for parent in folders_in(storage, f"{directory}/{UNPLACED}"):
        for folder in folders_in(storage, parent):
            name = read_partition_name(storage, parent, folder.removeprefix(f"{parent}/"))
            if name is None:
                continue
            files = filter(is_segment_name, storage.list_directory(folder))
            runs += [UnplacedRun(name, folder, f"{folder}/{file}") for file in files]
    return runs


def is_in_log(storage: Storage, run: UnplacedRun, log: PartitionLog) -> bool:
    """Return whether an intact log has all records of the run from the log's start on."""
    if log.damaged_from is not None:
        return False
    try:
        for batch in iterate_batches(read_whole_file(storage, run.path)):
            is_below_start = batch.next_offset <= log.log_start_offset
            if not is_below_start and not _has_batch(log, batch):
                return False
    except RefusedError:
        return False
    return True


def _has_batch(log: PartitionLog, batch: RecordBatch) -> bool:
    found = log.read(batch.last_offset, max_bytes=1, upper_offset=log.log_end_offset)
    own = next(iterate_batches(found.data), None)
    if own is None:
        return False
    return own.base_offset == batch.base_offset and own.crc == batch.crc


def set_run_aside(storage: Storage, directory: str, run: UnplacedRun, *, destination: str, topic_name: str) -> str:
    """Move a run durably into `destination` (see `set_aside.py`) under its topic's name; return its new folder."""
    name = run.name._replace(topic_name=topic_name)
    write_metadata(storage, run.folder, name)
    folder = free_path(storage, directory, destination, folder_name(*name))
    storage.rename(run.folder, folder)
    storage.fsync_directory(parent_directory(folder))
    _remove_if_empty(storage, run)
    return folder


def delete_run(storage: Storage, run: UnplacedRun) -> None:
    """Delete a run durably, so that it can't pass for the loss of a later replica of its partition."""
    for name in storage.list_directory(run.folder):
        storage.unlink(f"{run.folder}/{name}")
    storage.fsync_directory(run.folder)
    storage.remove_directory(run.folder)
    _remove_if_empty(storage, run)


def _remove_if_empty(storage: Storage, run: UnplacedRun) -> None:
    parent = parent_directory(run.folder)
    for folder in (parent, parent_directory(parent)):
        if not storage.list_directory(folder):
            storage.remove_directory(folder)
