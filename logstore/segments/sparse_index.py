"""A sorted file of fixed-size entries, which is the base of a segment's offset index and time index.

New entries stay in memory until `flush` writes them at a checkpoint or a roll, so an append makes no system call here.
Lookups bisect the file with pread and keep no descriptor open. An index is only a cache of the log: recovery writes
lost entries again, and the segment checks every lookup against the log and rebuilds a wrong index.
"""

import struct
from collections import deque
from typing import ClassVar, Final, NamedTuple

from logstore.files.unreadable import try_read
from logstore.log_answers import NotCachedError
from logstore.storage import TRANSIENT_ERRORS, Storage, write_fully

Entry = tuple[int, int]
PAGE_ENTRIES = 512
PAGES_MAX: Final = 64
"""The number of indexes in a process that may cache the page which they read last. It bounds the memory."""


class _Page(NamedTuple):
    """Cached entries of an index file, which can answer `floor` for the keys from `first_key` to `last_key`.

    `last_key` is None if the page reaches the end of the file.
    """

    data: bytes
    first_key: int
    last_key: int | None


_with_page: Final["deque[SparseIndex]"] = deque()


class SparseIndex:
    """A list of (key, value) entries with strictly increasing keys. The newest entries may be in memory only."""

    ENTRY: ClassVar[struct.Struct]
    SUFFIX: ClassVar[str]

    __slots__ = ("_flushed", "_last_flushed", "_page", "_stem", "_storage", "_tail")

    def __init__(self, storage: Storage, stem: str) -> None:
        """Create the index without reading its file. `stem` is the segment's path without its suffix."""
        self._storage = storage
        self._stem = stem
        self._flushed = -1
        """The number of entries in the file, or -1 until the file's size is read."""
        self._last_flushed: Entry | None = None  # a cache, so that appends do not open the file
        self._page: _Page | None = None
        self._tail: bytearray | None = None
        """The packed entries that are not in the file yet."""

    @property
    def path(self) -> str:
        return self._stem + self.SUFFIX

    def __len__(self) -> int:
        return self._flushed_entries() + (len(self._tail) // self.ENTRY.size if self._tail else 0)

    def _flushed_entries(self) -> int:
        """Return the number of whole entries in the file. The next flush overwrites a torn entry at the file's end."""
        if self._flushed < 0:
            status = self._storage.status(self.path)
            self._flushed = status.size_bytes // self.ENTRY.size if status else 0
        return self._flushed

    def append(self, key: int, value: int) -> None:
        if self._tail is None:
            self._tail = bytearray()
        self._tail += self.ENTRY.pack(key, value)

    def last(self, *, cached_only: bool = False) -> Entry | None:
        if self._tail:
            return self._unpack(self._tail, len(self._tail) - self.ENTRY.size)
        if self._last_flushed is None and (count := self._flushed_entries()):
            self._last_flushed = self._entries(count - 1, 1, cached_only=cached_only)[0]
        return self._last_flushed

    def entries(self) -> list[Entry]:
        return self._entries(0, len(self))

    def floor(self, key: int, *, cached_only: bool = False) -> Entry | None:
        """Return the last entry whose key is at most `key`.

        With `cached_only`, raise NotCachedError instead of waiting for the disk.
        """
        tail = self._tail
        if tail and self._unpack(tail, 0)[0] <= key:
            return self._floor_in(tail, key)
        kept = self._page
        if kept is not None and kept.first_key <= key and (kept.last_key is None or key <= kept.last_key):
            return self._floor_in(kept.data, key)
        low = 0
        high = self._flushed_entries()
        if not high:
            return None
        handle = self._storage.open_read_only(self.path)
        try:
            if cached_only:
                self._require_cached(handle, high * self.ENTRY.size, 0)
            while high - low > PAGE_ENTRIES:
                middle = (low + high) // 2
                entry = self._read(handle, self.ENTRY.size, middle * self.ENTRY.size)
                low, high = (middle, high) if self._unpack(entry, 0)[0] <= key else (low, middle)
            page = self._read(handle, (high - low) * self.ENTRY.size, low * self.ENTRY.size)
        finally:
            self._storage.close(handle)
        if len(page) == (high - low) * self.ENTRY.size:
            last_key = None if high == self._flushed else self._unpack(page, len(page) - self.ENTRY.size)[0]
            self._keep_page(_Page(page, self._unpack(page, 0)[0] if low else 0, last_key))
        return self._floor_in(page, key)

    def _read(self, handle: int, size_bytes: int, position: int) -> bytes:
        """Read from the file. If the disk can't, all its entries become zeros, which the segment finds wrong."""
        data = try_read(self._storage, handle, size_bytes, position)
        if data is not None:
            return data
        writable = self._storage.open(self.path)
        try:
            self._storage.truncate(writable, 0)  # frees the bad block, where a write would fail too
            self._storage.truncate(writable, self._flushed * self.ENTRY.size)
        finally:
            self._storage.close(writable)
        self._last_flushed = self._page = None
        return bytes(size_bytes)

    def _require_cached(self, handle: int, size_bytes: int, position: int) -> None:
        if not self._storage.is_cached(handle, size_bytes, position):
            raise NotCachedError(self.path, position=position, size_bytes=size_bytes)

    def _keep_page(self, page: _Page) -> None:
        if self._page is None:
            _with_page.append(self)
            if len(_with_page) > PAGES_MAX:
                _with_page.popleft()._page = None  # noqa: SLF001 - another index
        self._page = page

    def keep(self, count: int) -> None:
        """Remove all entries but the first `count`, durably."""
        flushed = self._flushed_entries()
        if count >= flushed:
            if self._tail:
                del self._tail[(count - flushed) * self.ENTRY.size :]
            return
        self._tail = self._last_flushed = self._page = None
        handle = self._storage.open(self.path)
        try:
            self._storage.truncate(handle, count * self.ENTRY.size)
            self._storage.fsync(handle)
        finally:
            self._storage.close(handle)
        self._flushed = count

    def flush(self) -> None:
        """Write the new entries to the file, without a sync. If space or descriptors are lacking, do nothing."""
        if not self._tail:
            return
        flushed = self._flushed_entries()
        try:
            handle = self._storage.open(self.path, create=True)
            try:
                if flushed:
                    self._read(handle, 1, flushed * self.ENTRY.size - 1)  # a write into an unreadable block would fail
                write_fully(self._storage, handle, self._tail, flushed * self.ENTRY.size)
            finally:
                self._storage.close(handle)
        except OSError as error:
            if error.errno not in TRANSIENT_ERRORS:
                raise
            return
        self._flushed = flushed + len(self._tail) // self.ENTRY.size
        self._last_flushed = self.last()
        self._tail = self._page = None

    def _entries(self, first: int, count: int, *, cached_only: bool = False) -> list[Entry]:
        size = self.ENTRY.size
        flushed = self._flushed_entries()
        data = b""
        if first < flushed:
            handle = self._storage.open_read_only(self.path)
            try:
                size_bytes = min(count, flushed - first) * size
                if cached_only:
                    self._require_cached(handle, size_bytes, first * size)
                data = self._read(handle, size_bytes, first * size)
            finally:
                self._storage.close(handle)
        if first + count > flushed and self._tail:
            start = max(first - flushed, 0)
            data += bytes(self._tail[start * size : (first + count - flushed) * size])
        return [(key, value) for key, value in self.ENTRY.iter_unpack(data)]

    def _unpack(self, data: bytes | bytearray, position: int) -> Entry:
        entry: Entry = self.ENTRY.unpack_from(data, position)
        return entry

    def _floor_in(self, data: bytes | bytearray, key: int) -> Entry | None:
        """Return the last entry in `data` whose key is at most `key`, or None.

        The search bisects the packed bytes, because `data` may hold all entries since the last checkpoint.
        """
        unpack = self.ENTRY.unpack_from
        size = self.ENTRY.size
        low = 0
        high = len(data) // size
        while low < high:
            middle = (low + high) // 2
            if unpack(data, middle * size)[0] <= key:
                low = middle + 1
            else:
                high = middle
        return self._unpack(data, (low - 1) * size) if low else None
