"""The files `%020d.snapshot`, which store a log's producer state.

As in Kafka, a snapshot is named by its offset, and covers the batches below that offset. A snapshot is only a cache of
the log: if it is missing, the state is rebuilt from an older snapshot and more batches.

Invariant: no snapshot is beyond the end of its log, because it would count as valid once the log has grown again. So
snapshots are deleted durably before the log is truncated, and recovery deletes the snapshots beyond the log's end.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final

from logstore.files.unreadable import read_rebuildable_file
from logstore.producers.producer_state import ProducerState, SnapshotError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from logstore.storage import Storage

SNAPSHOT_SUFFIX: Final = ".snapshot"
STEM_LENGTH: Final = 20


def snapshot_path(folder: str, offset: int) -> str:
    return f"{folder}/{offset:020d}{SNAPSHOT_SUFFIX}"


def snapshot_offsets(names: Iterable[str]) -> list[int]:
    """Return the offsets of the snapshots among the file names of a folder, ascending."""
    return sorted(
        int(name[:STEM_LENGTH])
        for name in names
        if len(name) == STEM_LENGTH + len(SNAPSHOT_SUFFIX)
        and name.endswith(SNAPSHOT_SUFFIX)
        and name[:STEM_LENGTH].isdigit()
    )


def load_snapshot(storage: Storage, folder: str, offset: int, *, now_ms: int) -> ProducerState | None:
    """Read a snapshot; None if it is missing or damaged. Raises OSError."""
    with contextlib.suppress(FileNotFoundError, SnapshotError):
        return ProducerState.parse(read_rebuildable_file(storage, snapshot_path(folder, offset)), now_ms=now_ms)
    return None


def remove_snapshots_beyond(storage: Storage, folder: str, offset: int) -> None:
    """Delete snapshots beyond `offset`, durably; raises OSError."""
    for found in snapshot_offsets(storage.list_directory(folder)):
        if found > offset:
            with contextlib.suppress(FileNotFoundError):  # a background task deletes old ones
                storage.unlink(snapshot_path(folder, found))
    storage.fsync_directory(folder)
