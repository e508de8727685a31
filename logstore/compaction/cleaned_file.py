"""Write the new log file and indexes of a cleaning or a shortening, under names that end with `.cleaned`.

This runs in the thread that copies the batches. The index entries follow the rules of `Segment.note_batch`, and the
segment rebuilds them if they are wrong. Invariant: everything is synced when `finish` returns.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final, NamedTuple

from logstore.segments.offset_index import OffsetIndex
from logstore.segments.segment import LOG_SUFFIX, NO_TIMESTAMP
from logstore.segments.segment_swap import CLEANED_SUFFIX, stem
from logstore.segments.time_index import TimeIndex
from logstore.storage import write_fully

if TYPE_CHECKING:
    from logstore.segments.aborted_transactions import Abort
    from logstore.segments.segment import Segment
    from logstore.storage import Bytes, Storage

WRITE_BYTES: Final = 1 << 20


class CleanedSegment(NamedTuple):
    """A compacted segment whose `.cleaned` files are synced, and the old segments that it can replace."""

    replaced: tuple[Segment, ...]
    size_bytes: int
    aborts: tuple[Abort, ...] | None
    """The entries for the new segment's index of aborted transactions, or None if it must be rebuilt."""

    @property
    def base_offset(self) -> int:
        return self.replaced[0].base_offset

    @property
    def next_offset(self) -> int:
        """The base offset of the following segment."""
        return self.replaced[-1].next_offset


class CleanedFile:
    """The files of one new segment while they are written. Call `finish` or `discard` at the end."""

    def __init__(self, storage: Storage, folder: str, base_offset: int, *, index_interval_bytes: int) -> None:
        """Create the empty log file. Raises OSError."""
        self.base_offset = base_offset
        self.size_bytes = 0
        self._storage = storage
        self._stem = stem(folder, base_offset)
        self._interval_bytes = index_interval_bytes
        self._pending = bytearray()
        self._indexed_position = 0
        self._max_timestamp_ms = NO_TIMESTAMP
        self._max_timestamp_offset = base_offset
        self._timed_ms = NO_TIMESTAMP
        self._offsets = bytearray()
        self._times = bytearray()
        self._handle = -1
        """The file that is being written, or -1 if none is open."""
        try:
            self._create(LOG_SUFFIX)
        except OSError:
            self.discard()
            raise

    def _create(self, suffix: str) -> None:
        self._handle = self._storage.open(self._stem + suffix + CLEANED_SUFFIX, create=True)
        self._storage.truncate(self._handle, 0)

    def append(self, batch: Bytes, last_offset: int, max_timestamp_ms: int) -> None:
        position = self.size_bytes
        self._pending += batch
        self.size_bytes += len(batch)
        if max_timestamp_ms > self._max_timestamp_ms:
            self._max_timestamp_ms = max_timestamp_ms
            self._max_timestamp_offset = last_offset
        if position - self._indexed_position > self._interval_bytes:
            self._note_timestamp()
            self._offsets += OffsetIndex.ENTRY.pack(last_offset - self.base_offset, position)
            self._indexed_position = position
        if len(self._pending) >= WRITE_BYTES:
            self._write()

    def append_damaged(self, data: Bytes) -> None:
        """Append bytes that are no batch, and so get no index entry."""
        self._pending += data
        self.size_bytes += len(data)
        self._write()

    def _note_timestamp(self) -> None:
        if self._max_timestamp_ms > self._timed_ms:
            self._timed_ms = self._max_timestamp_ms
            self._times += TimeIndex.ENTRY.pack(self._timed_ms, self._max_timestamp_offset - self.base_offset)

    def _write(self) -> None:
        write_fully(self._storage, self._handle, self._pending, self.size_bytes - len(self._pending))
        self._pending = bytearray()

    def finish(self, *, modified_ms: int) -> None:
        """Write and sync everything, and set the modification time; raises OSError."""
        self._write()
        self._storage.set_modified(self._handle, modified_ms)
        self._storage.fsync(self._handle)
        self._close()
        self._note_timestamp()
        for suffix, entries in ((OffsetIndex.SUFFIX, self._offsets), (TimeIndex.SUFFIX, self._times)):
            try:
                self._create(suffix)
                write_fully(self._storage, self._handle, entries, 0)
                self._storage.fsync(self._handle)
            finally:
                self._close()

    def discard(self) -> None:
        """Delete the files, and ignore errors, because the next start deletes leftover `.cleaned` files."""
        self._close()
        for suffix in (LOG_SUFFIX, OffsetIndex.SUFFIX, TimeIndex.SUFFIX):
            with contextlib.suppress(OSError):
                self._storage.unlink(self._stem + suffix + CLEANED_SUFFIX)

    def _close(self) -> None:
        if self._handle >= 0:
            handle, self._handle = self._handle, -1
            self._storage.close(handle)
