"""Makes a used-up quota of the file system look like a full disk (S19, L12).

`log.dir.reserved.bytes` works by the free space that the file system reports. A quota of a user or of a Btrfs subvolume
is missing from that figure, and shows only when a call fails. By then nothing is left for the steps that free space,
nor for the metadata that orders a deletion, and Btrfs even refuses to rename or shorten a file.

So the reserve is also allocated, as files without a name. A call that lacks space closes one of them and is repeated.
The free space is then what is left of the reserve, so writes are refused in their usual order, until the files can be
allocated again. They end with the process, so a start has space too. An fsync is never repeated.
"""

import contextlib
import errno
import threading
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeVar

from logstore.storage import Bytes, Storage

FILE_NAME: Final = ".reserve"
PIECES_COUNT: Final = 4
"""With the default reserve, each piece that is given up stops one more rank of writes (`logstore/last_space.py`)."""
HEADROOM_PARTS: Final = 4
"""A piece is allocated only if one in so many parts of it stays free, or it would take back what it has just freed."""
HELD_FROM: Final = 8
HELD_DOWN_TO: Final = 4
"""The file system's free space, in reserves, from which the pieces are allocated and down to which they are kept.

On a disk that is really filling, the reported space protects the reserve, and the pieces would only double it.
"""

OVER_QUOTA: Final = frozenset({errno.EDQUOT, errno.ENOSPC})
UNSUPPORTED: Final = frozenset({errno.EOPNOTSUPP, errno.ENOSYS, errno.EFBIG})

Result = TypeVar("Result")


class QuotaReserve:
    """The `Storage` of one log directory, with a reserve for a quota. Any thread may call the methods."""

    def __init__(self, storage: Storage, path: str, *, reserved_bytes: int) -> None:
        self.is_quota_reached = False
        """Whether a call has lacked space that the file system reports as free, and pieces are still missing."""
        self.on_given_up: Callable[[], None] = lambda: None
        """Is called in any thread when the free space has dropped by a piece, so that no write takes the next one."""
        self._storage = storage
        self._path = path
        self._reserved_bytes = reserved_bytes
        self._piece_bytes = reserved_bytes // PIECES_COUNT
        self._pieces: list[int] = []
        self._given_up_count = 0
        self._is_possible = self._piece_bytes >= HEADROOM_PARTS
        self._lock = threading.Lock()
        self._refilling = threading.Lock()

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._storage, name)
        setattr(self, name, method)  # so that later calls cost nothing extra
        return method

    # ---- the reserve

    def is_refill_due(self) -> bool:
        """Return whether pieces are missing that this disk should have. Raises OSError."""
        if not self._is_possible or len(self._pieces) == PIECES_COUNT:
            return False
        reserves_count = HELD_DOWN_TO if self.is_quota_reached else HELD_FROM
        return self._storage.free_bytes(self._path) >= reserves_count * self._reserved_bytes

    def refill(self) -> None:
        """Allocate the missing pieces, as far as they fit. It may block, so call it in a thread, once a second."""
        if not self._refilling.acquire(blocking=False):
            return
        try:
            while self.is_refill_due():
                self._add_piece()
        except OSError as error:
            # Any other error is left to the next attempt, and to the writes, which report a failed disk.
            if error.errno in OVER_QUOTA:
                self.is_quota_reached = True
            elif error.errno in UNSUPPORTED:
                self._is_possible = False
                self._give_up_all()  # no refill could end `is_quota_reached` any more
        finally:
            self._refilling.release()

    def _add_piece(self) -> None:
        headroom = self._allocate(self._piece_bytes // HEADROOM_PARTS)
        try:
            piece = self._allocate(self._piece_bytes)
        finally:
            self._storage.close(headroom)
        with self._lock:
            self._pieces.append(piece)
            if len(self._pieces) == PIECES_COUNT:
                self.is_quota_reached = False

    def _allocate(self, size_bytes: int) -> int:
        """Return the handle of a new file of this size, which has no name. Raises OSError."""
        path = f"{self._path}/{FILE_NAME}"
        handle = self._storage.open(path, create=True)
        try:
            self._storage.unlink(path)
            self._storage.allocate(handle, size_bytes)
        except OSError:
            self._storage.close(handle)
            raise
        return handle

    def _give_up_piece(self, given_up_count: int) -> bool:
        """Free a piece, unless another thread has done so since that count. Return False if none was left."""
        with self._lock:
            if self._given_up_count != given_up_count:
                return True
            if not self._pieces:
                return False
            self._given_up_count += 1
            self.is_quota_reached = True
            self._storage.close(self._pieces.pop())
        self.on_given_up()
        return True

    def note_full(self) -> None:
        """Give up the first piece for a lack of space that this object has not seen, such as that of an fsync."""
        if not self.is_quota_reached:
            self._give_up_piece(self._given_up_count)

    def _give_up_all(self) -> None:
        with self._lock:
            self.is_quota_reached = False
            while self._pieces:
                self._storage.close(self._pieces.pop())

    def end(self) -> None:
        """Free the reserve for good, because the directory closes."""
        with self._refilling:
            self._is_possible = False
            self._give_up_all()

    # ---- the calls that may lack space

    def free_bytes(self, path: str) -> int:
        free_bytes = self._storage.free_bytes(path)
        if free_bytes < HELD_DOWN_TO * self._reserved_bytes and (self._pieces or self.is_quota_reached):
            self._give_up_all()
            return self._storage.free_bytes(path)
        if self.is_quota_reached:
            # The last piece that was given up may be nearly unused.
            return min(len(self._pieces) + 1, PIECES_COUNT) * self._piece_bytes - 1
        return free_bytes

    def fits_quota(self, size_bytes: int) -> bool:
        """Try to allocate so many bytes, because a large copy would otherwise find the quota by using it up."""
        if self.is_quota_reached or not self._pieces or size_bytes < self._piece_bytes // HEADROOM_PARTS:
            return True
        try:
            with self._refilling:  # both use one name
                self._storage.close(self._allocate(size_bytes))
        except OSError as error:
            return error.errno not in OVER_QUOTA
        return True

    def pwrite(self, handle: int, data: Bytes, position: int, /) -> int:
        given_up_count = self._given_up_count
        try:
            written = self._storage.pwrite(handle, data, position)
        except OSError as error:
            if error.errno not in OVER_QUOTA or not self._give_up_piece(given_up_count):
                raise
            return self.pwrite(handle, data, position)
        if written < len(data) and self._give_up_piece(given_up_count):
            with contextlib.suppress(OSError):  # the caller must learn that a part was written
                written += self.pwrite(handle, memoryview(data)[written:], position + written)
        return written

    def open(self, path: str, *, create: bool = False) -> int:
        return self._with_space(partial(self._storage.open, path, create=create))

    def truncate(self, handle: int, size_bytes: int, /) -> None:
        self._with_space(partial(self._storage.truncate, handle, size_bytes))

    def set_modified(self, handle: int, modified_ms: int, /) -> None:
        self._with_space(partial(self._storage.set_modified, handle, modified_ms))

    def make_directory(self, path: str) -> None:
        self._with_space(partial(self._storage.make_directory, path))

    def rename(self, source: str, target: str) -> None:
        self._with_space(partial(self._storage.rename, source, target))

    def _with_space(self, call: Callable[[], Result]) -> Result:
        """Return the result of a call that changes nothing if it fails, and give up the pieces that it needs."""
        while True:
            given_up_count = self._given_up_count
            try:
                return call()
            except OSError as error:
                if error.errno not in OVER_QUOTA or not self._give_up_piece(given_up_count):
                    raise
