"""The folders in a log directory for records that a node takes out of its logs but may not delete (S21).

`set-aside/<time>-<reason>/` holds records that may have been acknowledged, and only an operator deletes them.
`cut-tails/<time>/` holds the truncated ends of logs that were not known to be committed, for `TAILS_KEPT_MS` or
until their topic is deleted.
`unplaced/<run>/` holds records of the redo log until the broker sets them aside or deletes them (`unplaced.py`).

Such a folder is a *destination*. It has partition folders with their usual names and no checkpoints, so it can be read
like a log directory.
"""

import contextlib
from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from functools import partial
from typing import Final, Literal, NamedTuple

from logstore.files.checkpoints import PartitionKey
from logstore.files.partition_folder import parse_folder_name
from logstore.segments.batch_walk import find_intact_batch
from logstore.segments.segment import LOG_SUFFIX
from logstore.storage import Storage
from wire.record_batch import HEADER_BYTES, RecordBatch

SET_ASIDE: Final = "set-aside"
TRUNCATED_TAILS: Final = "cut-tails"
UNPLACED: Final = "unplaced"
TAILS_KEPT_MS: Final = 7 * 24 * 3600 * 1000
COUNTED_AT_ONCE: Final = 1_000

Reason = Literal["cut", "unknown", "duplicate", "redo", "hole", "damaged"]
"""Why records are set aside, as the name of their folder shows it.

- `cut`: the leader lacks these records.
- `unknown`: the metadata has no such replica on this broker.
- `duplicate`: another log directory of this broker has the same partition.
- `redo`: the redo log had these records, but the log that they continue is missing or too short.
- `hole`: after a crash, the partition's only replica had unwritten sectors before these records.
- `damaged`: an operator has given these batches up, because no replica could repair them.
"""


class SegmentFile(NamedTuple):
    """A segment file with set-aside records. Its content never changes, so the path and size identify it."""

    path: str
    size_bytes: int


def permanent_folder(reason: Reason, now_ms: int) -> str:
    """Return the folder for records that are set aside at `now_ms`, relative to the log directory."""
    return f"{SET_ASIDE}/{time_label(now_ms)}-{reason}"


def tail_folder(now_ms: int) -> str:
    """Return the folder for the end of a log that is truncated at `now_ms`, relative to the log directory."""
    return f"{TRUNCATED_TAILS}/{time_label(now_ms)}"


def time_label(now_ms: int) -> str:
    """Format a time as its minute in UTC, such as 20260131T2359Z. Later labels sort after earlier labels."""
    return f"{datetime.fromtimestamp(now_ms // 1000, UTC):%Y%m%dT%H%MZ}"


def list_destinations(storage: Storage, directory: str) -> list[str]:
    """Return the folders under `set-aside/`, `cut-tails/` and `unplaced/`, each in the order of their names."""
    return [
        path
        for parent in (SET_ASIDE, TRUNCATED_TAILS, UNPLACED)
        for path in folders_in(storage, f"{directory}/{parent}")
    ]


def expired_tails(storage: Storage, directory: str, now_ms: int) -> list[str]:
    """Return the folders under `cut-tails/` that are older than `TAILS_KEPT_MS`, in an order for deleting them.

    Each dated folder comes after the partition folders that it contains.
    """
    tails = f"{directory}/{TRUNCATED_TAILS}"
    oldest_kept_ms = max(0, now_ms - TAILS_KEPT_MS)
    oldest_kept_folder = f"{tails}/{time_label(oldest_kept_ms)}"
    expired: list[str] = []
    for dated_folder in folders_in(storage, tails):
        if dated_folder < oldest_kept_folder:
            expired += folders_in(storage, dated_folder)
            expired.append(dated_folder)
    return expired


def tails_of(storage: Storage, directory: str, keys: Collection[PartitionKey]) -> Iterator[str]:
    """Yield the folders under `cut-tails/` that belong to these partitions, by the id of their topic (S17)."""
    for path in folders_in(storage, f"{directory}/{TRUNCATED_TAILS}"):
        for name in _names_in(storage, path):
            found = parse_folder_name(name)
            if found is not None and (found.topic_id, found.partition) in keys:
                yield f"{path}/{name}"


def measure(storage: Storage, path: str) -> tuple[int, list[SegmentFile]]:
    """Return the total size of the files under `path`, and those of them that are segment files.

    Files that an operator deletes meanwhile do not count.
    """
    if (status := storage.status(path)) is None:
        return 0, []
    if not status.is_directory:
        segment_files = [SegmentFile(path, status.size_bytes)] if path.endswith(LOG_SUFFIX) else []
        return status.size_bytes, segment_files
    parts = [measure(storage, f"{path}/{name}") for name in _names_in(storage, path)]
    return sum(size_bytes for size_bytes, _ in parts), [file for _, files in parts for file in files]


def count_records(storage: Storage, file: SegmentFile) -> Iterator[int]:
    """Yield the numbers of records in a file, for `COUNTED_AT_ONCE` batches at a time. Markers do not count.

    Only the headers are read, but after a damaged header the count continues at the next intact batch. Raises OSError.
    """
    stem = file.path.rpartition("/")[2].removesuffix(LOG_SUFFIX)
    position = 0
    base_offset = int(stem) if stem.isdecimal() else 0
    while position < file.size_bytes:
        handle = storage.open_read_only(file.path)
        records_count = 0
        try:
            for _ in range(COUNTED_AT_ONCE):
                header = storage.pread(handle, HEADER_BYTES, position)
                batch = RecordBatch(header, 0) if len(header) == HEADER_BYTES else None
                if batch is None or not HEADER_BYTES <= batch.size_bytes <= file.size_bytes - position:
                    read_at = partial(storage.pread, handle)
                    found = find_intact_batch(read_at, position + 1, file.size_bytes, base_offset)
                    position = file.size_bytes if found is None else found[0]
                    break
                records_count += 0 if batch.is_control else max(0, batch.record_count)
                position += batch.size_bytes
        finally:
            storage.close(handle)
        yield records_count


def free_path(storage: Storage, directory: str, destination: str, folder_name: str) -> str:
    """Create the folder `destination` durably, and return an unused path in it for the partition folder `folder_name`.

    If `destination` already contains a folder of that name, the suffixes `-2`, `-3` and so on are tried.
    """
    path = f"{directory}/{destination}"
    number = 1
    while storage.status(f"{path}/{folder_name}") is not None:
        number += 1
        path = f"{directory}/{destination}-{number}"
    parent = path.rpartition("/")[0]
    for folder, above in ((parent, directory), (path, parent)):
        with contextlib.suppress(FileExistsError):
            storage.make_directory(folder)
        storage.fsync_directory(above)
    return f"{path}/{folder_name}"


def folders_in(storage: Storage, path: str) -> list[str]:
    """Return the paths of the folders in a folder, which need not exist."""
    folders = []
    for name in sorted(_names_in(storage, path)):
        status = storage.status(f"{path}/{name}")
        if status is not None and status.is_directory:
            folders.append(f"{path}/{name}")
    return folders


def _names_in(storage: Storage, path: str) -> list[str]:
    try:
        return storage.list_directory(path)
    except (FileNotFoundError, NotADirectoryError):
        return []
