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
from typing import Final, TypeVar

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
    """The `Storage` of one log directory, with a reserve for a quota. Any thread may call the methods.

    It names every call of `Storage`, so whoever adds a call must decide here whether that call may use the reserve.
    """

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

        # The calls that never use the reserve are the storage's own methods, so they cost nothing extra.
        # These take no space.
        self.open_read_only = storage.open_read_only
        self.open_durable = storage.open_durable
        self.overwrites_in_place = storage.overwrites_in_place
        self.close = storage.close
        self.pread = storage.pread
        self.read_uncached = storage.read_uncached
        self.read_ahead = storage.read_ahead
        self.is_cached = storage.is_cached
        self.drop_clean_pages = storage.drop_clean_pages
        self.status = storage.status
        self.list_directory = storage.list_directory
        self.total_bytes = storage.total_bytes
        self.lacks_inodes = storage.lacks_inodes
        # These free space.
        self.punch_hole = storage.punch_hole
        self.free_preallocated = storage.free_preallocated
        self.unlink = storage.unlink
        self.remove_directory = storage.remove_directory
        # A sync is never repeated (S19).
        self.start_writeback = storage.start_writeback
        self.fdatasync = storage.fdatasync
        self.fsync = storage.fsync
        self.fsync_directory = storage.fsync_directory
        # Only the reserve itself allocates, and the lock is taken before the first piece.
        self.allocate = storage.allocate
        self.lock = storage.lock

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

    def release_quota_reserve(self, free_bytes: int) -> None:
        """Give up all pieces if the disk is really filling. Raises OSError."""
        if not self._pieces and not self.is_quota_reached:
            return
        # The caller's figure spares a roomy disk the second system call.
        may_be_filling = self._is_filling(free_bytes - len(self._pieces) * self._piece_bytes)
        if may_be_filling and self._is_filling(self._storage.free_bytes(self._path)):
            self._give_up_all()

    def _is_filling(self, reported_bytes: int) -> bool:
        return reported_bytes < HELD_DOWN_TO * self._reserved_bytes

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

    # ---- the free space

    def free_bytes(self, path: str) -> int:
        """Return the free space, and change nothing. Pieces that `release_quota_reserve` would free count as free."""
        free_bytes = self._storage.free_bytes(path)
        if self._is_filling(free_bytes):
            return free_bytes + len(self._pieces) * self._piece_bytes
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

    # ---- the calls that may lack space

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
