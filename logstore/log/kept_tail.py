"""Keep the records that a truncation removes from a log, instead of deleting them (S21).

The records go into a tail folder, which is a partition folder under `set-aside/` or `cut-tails/` (see `set_aside.py`).
The removed part of a segment is copied before the log changes. Whole segments are moved, which needs no space.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from logstore.files.deletion import unlink_all
from logstore.files.disk import read_refusal, storage_refusal
from logstore.files.partition_folder import PartitionName, write_metadata
from logstore.segments.segment import LOG_SUFFIX
from logstore.set_aside import free_path
from logstore.storage import parent_directory, write_fully

if TYPE_CHECKING:
    from collections.abc import Iterable

    from logstore.log.log_state import LogState
    from logstore.segments.segment import Segment

COPY_BYTES: Final = 1 << 20
LEFT_FREE_BYTES: Final = 16 << 20
"""The free space that the copy of a tail must leave. The copy may use the rest of the disk's reserve."""


def make_tail_folder(log: LogState, destination: str) -> str:
    """Create a partition folder in `destination` for the records that a truncation removes, durably; return its path.

    Raise KAFKA_STORAGE_ERROR if space or descriptors are lacking, and OSError for any other failure.
    """
    storage = log.disk.storage
    try:
        folder = free_path(storage, log.disk.path, destination, log.folder.rpartition("/")[2])
        storage.make_directory(folder)
        write_metadata(storage, folder, PartitionName(log.topic_id, log.topic_name, log.partition))
        storage.fsync_directory(parent_directory(folder))
    except OSError as error:
        log.disk.refuse_or_fail(error, f"no space to keep the end of {log.name}")
    return folder


def copy_tail(
    log: LogState, destination: str, segment: Segment, *, position: int, offset: int, end: int | None = None
) -> str:
    """Copy the segment from `position` to `end` or its own end into a new folder in `destination`; return that folder.

    `offset` is the first offset of the copy. Raise KAFKA_STORAGE_ERROR if space or descriptors are lacking, and OSError
    for any other failure. The log itself is never changed.
    """
    end = segment.size_bytes if end is None else end
    storage = log.disk.storage
    size_bytes = end - position
    if size_bytes and storage.free_bytes(log.disk.path) < size_bytes + min(LEFT_FREE_BYTES, log.disk.reserved_bytes):
        raise storage_refusal(
            f"log directory {log.disk.path} has no space to keep the {size_bytes} bytes that must be cut from "
            f"{log.name}: free space"
        )
    folder = make_tail_folder(log, destination)
    path = f"{folder}/{offset:020d}{LOG_SUFFIX}"
    try:
        if size_bytes:
            _copy(log, segment, position, end, path)
    except OSError as error:
        unlink_all(storage, [path])
        log.disk.refuse_or_fail(error, f"no space to keep the end of {log.name}")
    return folder


def _copy(log: LogState, segment: Segment, position: int, end: int, path: str) -> None:
    storage = log.disk.storage
    handle = storage.open(path, create=True)
    try:
        for start in range(position, end, COPY_BYTES):
            try:
                data = segment.read_at(min(COPY_BYTES, end - start), start)
            except OSError as error:  # a failed read must not take the whole directory offline
                unlink_all(storage, [path])
                raise read_refusal(segment.file.path, error) from error
            write_fully(storage, handle, data, start - position)
        storage.fsync(handle)
    finally:
        storage.close(handle)
    storage.fsync_directory(parent_directory(path))


def move_segments(log: LogState, segments: Iterable[Segment], folder: str) -> None:
    """Move the log files of these segments into `folder`, durably and in the given order. Their indexes stay behind."""
    storage = log.disk.storage
    for segment in segments:
        if segment.size_bytes and storage.status(segment.file.path) is not None:
            storage.rename(segment.file.path, f"{folder}/{segment.file.path.rpartition('/')[2]}")
    storage.fsync_directory(folder)
