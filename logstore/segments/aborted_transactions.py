"""The index `%020d.txnindex`, which lists the transactions whose abort marker is in one segment.

The index is only a cache of the log. But a lookup could not notice a missing entry, and a reader would then get aborted
records (T1). So the file's header says how many entries the file has, and up to which offset they are complete. The
header and each entry have a CRC, which also covers the segment's base offset and the number of the row. `log/aborts.py`
reads from the log whatever the file does not cover. New entries stay in memory until `flush`.

Invariant: the file describes only synced batches, and it is truncated durably before the log is. So it never describes
batches that other batches have replaced.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from itertools import takewhile
from typing import TYPE_CHECKING, Final, NamedTuple

from crc32c import crc32c

from logstore.files.unreadable import try_read
from logstore.storage import TRANSIENT_ERRORS, write_fully

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from logstore.storage import Storage

TXNINDEX_SUFFIX: Final = ".txnindex"
VERSION: Final = 1001
PAGE_ENTRIES: Final = 128

_FIELDS: Final = struct.Struct(">qqqq")  # an entry, or the header: version, entries, end offset, stable offset
_Fields = tuple[int, int, int, int]
ROW_BYTES: Final = _FIELDS.size + 4


class Abort(NamedTuple):
    """An aborted transaction, as an entry of the index.

    Every transaction that began below `stable_offset` has ended at or before `marker_offset`, so a search for the
    aborts of lower offsets can stop at this entry.
    """

    marker_offset: int
    producer_id: int
    first_offset: int
    stable_offset: int


class BrokenIndexError(Exception):
    """The index file is missing, lacks an entry or has a wrong CRC, so it must be rebuilt from the log."""


class AbortIndex:
    """The aborted transactions of one segment, in the order of their markers.

    The older entries are in the file, and the newer entries in memory. All methods except `add` and `complete` may
    raise OSError.
    """

    __slots__ = ("_base_offset", "_flushed", "_stem", "_storage", "_tail", "end_offset", "is_complete", "stable_offset")

    def __init__(self, storage: Storage, stem: str, base_offset: int) -> None:
        """Begin with an index that is not loaded. `stem` is the segment's path without its suffix."""
        self._storage = storage
        self._stem = stem
        self._base_offset = base_offset
        self._flushed = 0
        self._tail: list[Abort] = []
        self.end_offset = base_offset
        """The offset up to which the file is complete: it has the entries of all abort markers below this offset."""
        self.stable_offset = 0
        """The start of the oldest transaction that was open at `end_offset`, or that offset if none was. 0 if unknown.

        A search for the aborts of lower offsets needs no later segment.
        """
        self.is_complete = False
        """Whether the file and the memory together have all entries of the segment."""

    @property
    def path(self) -> str:
        return self._stem + TXNINDEX_SUFFIX

    # ---- reading

    def load(self) -> None:
        """Read the file's header, and drop the entries in memory. Raise BrokenIndexError if the file is damaged.

        A missing or empty file covers no offsets. It does not mean that the segment has no aborts.
        """
        self._forget()
        status = self._storage.status(self.path)
        if status is None or not status.size_bytes:
            return
        version, count, end_offset, stable_offset = next(self._rows(0, 1))
        if version != VERSION or status.size_bytes < (count + 1) * ROW_BYTES:
            raise BrokenIndexError(f"version {version}, {count} entries in {status.size_bytes} bytes")
        if count:
            next(self._rows(count, 1))  # new rows go into the block of the last row, which must be readable
        self._flushed = count
        self.end_offset = end_offset
        self.stable_offset = stable_offset

    def from_offset(self, offset: int) -> Iterator[Abort]:
        """Yield the entries whose marker is at or after `offset`; raises BrokenIndexError."""
        for first in range(self._flushed_below(offset), self._flushed, PAGE_ENTRIES):
            yield from map(Abort._make, self._rows(first + 1, min(PAGE_ENTRIES, self._flushed - first)))
        for index in range(bisect_left(self._tail, (offset,)), len(self._tail)):
            yield self._tail[index]

    def known_between(self, offset: int, end_offset: int) -> tuple[list[Abort], int]:
        """Return the entries whose marker is in [offset, end_offset), and the offset up to which these are all.

        This reads nothing from the log, so it tells what was known before the log was damaged there.
        """
        try:
            if not self.is_complete:
                self.load()
            entries = list(takewhile(lambda abort: abort.marker_offset < end_offset, self.from_offset(offset)))
        except BrokenIndexError:
            return [], offset
        return entries, end_offset if self.is_complete else max(offset, self.end_offset)

    def _flushed_below(self, offset: int) -> int:
        """Return the number of entries in the file whose marker is below `offset`."""
        if offset >= self.end_offset:
            return self._flushed
        return bisect_left(range(self._flushed), offset, key=lambda index: next(self._rows(index + 1, 1))[0])

    def _rows(self, first: int, count: int) -> Iterator[_Fields]:
        """Yield `count` rows of the file from the row `first` on, with their CRCs checked. Row 0 is the header."""
        try:
            handle = self._storage.open_read_only(self.path)
        except FileNotFoundError:
            raise BrokenIndexError("the file is missing") from None
        try:
            data = try_read(self._storage, handle, count * ROW_BYTES, first * ROW_BYTES)
        finally:
            self._storage.close(handle)
        if data is None:
            raise BrokenIndexError("the disk can't read the file")
        for index in range(count):
            row = data[index * ROW_BYTES : (index + 1) * ROW_BYTES]
            if row[_FIELDS.size :] != self._crc(first + index, row[: _FIELDS.size]):
                raise BrokenIndexError(f"the CRC of row {first + index} does not match the bytes")
            yield _FIELDS.unpack_from(row)

    def _crc(self, row: int, fields: bytes) -> bytes:
        return crc32c(struct.pack(">qq", self._base_offset, row) + fields).to_bytes(4, "big")

    # ---- writing

    def complete(self, aborts: Iterable[Abort] = ()) -> None:
        """Mark the index as complete. `aborts` must be all entries that the file lacks, from `end_offset` on."""
        self._tail = list(aborts)
        self.is_complete = True

    def add(self, abort: Abort) -> None:
        """Add the entry for an abort marker that was just appended.

        An incomplete index ignores the entry, because it reads the marker from the log when it is completed.
        """
        if self.is_complete:
            self._tail.append(abort)

    def flush(self, synced_end_offset: int, *, stable_offset: int = 0) -> None:
        """Write the entries below `synced_end_offset` to the file, without a sync.

        If space or descriptors are lacking, the entries stay in memory. The caller passes `stable_offset` only if it
        knows the value for exactly that end.
        """
        if not self.is_complete or (synced_end_offset <= self.end_offset and stable_offset <= self.stable_offset):
            return
        count = bisect_left(self._tail, (synced_end_offset,))
        first = self._flushed + 1
        rows = b"".join(self._row(row, abort) for row, abort in enumerate(self._tail[:count], first))
        header = self._row(0, (VERSION, self._flushed + count, synced_end_offset, stable_offset))
        try:
            handle = self._storage.open(self.path, create=True)
            try:
                write_fully(self._storage, handle, rows, first * ROW_BYTES)
                write_fully(self._storage, handle, header, 0)
            finally:
                self._storage.close(handle)
        except OSError as error:
            if error.errno not in TRANSIENT_ERRORS:
                raise
            return
        del self._tail[:count]
        self._flushed += count
        self.end_offset = synced_end_offset
        self.stable_offset = stable_offset

    def truncate_to(self, offset: int) -> None:
        """Remove the entries of the markers from `offset` on, durably."""
        try:
            if not self.is_complete:
                self.load()
            count = self._flushed_below(offset)
        except BrokenIndexError:
            self.clear()
            return
        del self._tail[bisect_left(self._tail, (offset,)) :]
        self._flushed = count
        if offset < self.end_offset:
            self.end_offset = offset
            self.stable_offset = 0
        header = self._row(0, (VERSION, count, self.end_offset, self.stable_offset))
        self._truncate_file(header, (count + 1) * ROW_BYTES)

    def clear(self) -> None:
        """Empty a broken index durably, so that the next lookup rebuilds it from the log."""
        self._forget()
        self._truncate_file(b"", 0)

    def _forget(self) -> None:
        self._flushed = 0
        self._tail = []
        self.end_offset = self._base_offset
        self.stable_offset = 0
        self.is_complete = False

    def _truncate_file(self, header: bytes, size_bytes: int) -> None:
        status = self._storage.status(self.path)
        if status is None:
            return
        handle = self._storage.open(self.path)
        try:
            if status.size_bytes < size_bytes:
                # A full disk has left the file unfinished. Empty it, because there may be no space for a header.
                header = b""
                size_bytes = 0
            self._storage.truncate(handle, size_bytes)
            write_fully(self._storage, handle, header, 0)
            self._storage.fsync(handle)
        finally:
            self._storage.close(handle)

    def _row(self, row: int, fields: _Fields) -> bytes:
        data = _FIELDS.pack(*fields)
        return data + self._crc(row, data)
