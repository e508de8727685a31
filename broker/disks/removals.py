"""Removes deleted files so that the writers of other partitions do not wait for it (L1).

A file system frees all blocks of a file when it is unlinked, and may have the disk discard them at once. For a segment
of 1 GiB that can occupy the disk for a second. So a large file is freed in steps, with pauses for the other writes.
Invariants:

- A file is shortened only when it durably has no name, and nobody else has it open. So no reader, hard link or start
  after a power failure ever finds a shortened file. If the process dies meanwhile, the kernel frees the rest.
- The pauses never make a disk full. They are left out while space is short or writers use it up half as fast as it is
  freed, and when the node stops.
"""

import contextlib
import errno
import fcntl
import math
import os
import signal
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Final

from logstore.storage import Storage, parent_directory

STEP_BYTES: Final = 2 << 20
PAUSE_S: Final = 0.05
"""The pause after a step, which makes 40 MiB a second.

It does not depend on how long a step takes, because a file system may return at once and discard the blocks later.
"""
HALVED_AFTER_S: Final = 60
"""The pauses are halved each time the steps have continued for so long, so that a terabyte does not take hours."""
RESTED_S: Final = 10
"""After so long without a step, the pauses have their full length again."""
FREE_SHARE_MIN: Final = 0.1
"""Space counts as short if less than this share of the disk is free beyond its reserve."""


class Removals:
    """The removals of one log directory. Any thread may call the methods."""

    def __init__(self, storage: Storage, *, reserved_bytes: int = 0, frees_in_steps: bool = False) -> None:
        """`frees_in_steps` needs Linux, and a `storage` that is the real disk."""
        self._storage = storage
        self._reserved_bytes = reserved_bytes
        self._frees_in_steps = frees_in_steps
        self._waiting: deque[Callable[[], None]] = deque()
        self._running = threading.Lock()
        self._is_stopping = threading.Event()
        self._busy_since_s = self._last_step_s = -math.inf
        self.on_sync_error: Callable[[OSError], object] = lambda _: None
        """Gets the error of a folder's fsync in the removing thread. The kernel may report it to nobody else (S19)."""

    def run(self, removal: Callable[[], None]) -> None:
        """Run `removal` now. If another thread is running one, leave it to that thread and return at once.

        So the removal of many folders occupies only one of the threads that the directory needs for its syncs.
        """
        self._waiting.append(removal)
        # A thread looks again after it has released the lock, so it finds every removal that was left to it.
        while self._waiting and self._running.acquire(blocking=False):
            try:
                if self._waiting:
                    self._waiting.popleft()()
            finally:
                self._running.release()

    def hurry(self) -> None:
        """Make no more pauses, because the node stops."""
        self._is_stopping.set()

    def unlink(self, path: str) -> None:
        """Delete a file, and return when its space is free or only another user of the file holds it. Raise OSError."""
        handle = self._open_if_large(path)
        try:
            self._storage.unlink(path)
            if handle is not None:
                with contextlib.suppress(OSError):  # the `close` frees what is left
                    self._free_in_steps(handle, parent_directory(path))
        finally:
            if handle is not None:
                self._storage.close(handle)

    def _open_if_large(self, path: str) -> int | None:
        with contextlib.suppress(OSError):  # a file can be unlinked without a descriptor
            if self._frees_in_steps and not self._is_stopping.is_set() and os.lstat(path).st_size > STEP_BYTES:
                return self._storage.open(path)
        return None

    def _free_in_steps(self, handle: int, folder: str) -> None:
        storage = self._storage
        status = os.fstat(handle)
        free_bytes_min = self._reserved_bytes + FREE_SHARE_MIN * storage.total_bytes(folder)
        free_bytes_before = storage.free_bytes(folder)
        if status.st_nlink or free_bytes_before < free_bytes_min:
            return
        _check_unused(handle)
        try:
            storage.fsync_directory(folder)
        except OSError as error:
            if error.errno != errno.ENOENT:  # the folder was renamed, as when its topic is deleted
                self.on_sync_error(error)
            raise
        for size_bytes in range(status.st_size - STEP_BYTES, 0, -STEP_BYTES):
            storage.truncate(handle, size_bytes)
            is_gaining = storage.free_bytes(folder) - free_bytes_before > (status.st_size - size_bytes) // 2
            if self._is_stopping.wait(self._pause_s() if is_gaining else 0):
                return

    def _pause_s(self) -> float:
        """Return the pause after a step. It is shorter the longer steps have followed each other."""
        now_s = time.monotonic()
        if now_s - self._last_step_s > RESTED_S:
            self._busy_since_s = now_s
        self._last_step_s = now_s
        return PAUSE_S * math.pow(0.5, (now_s - self._busy_since_s) // HALVED_AFTER_S)


def _check_unused(handle: int) -> None:
    """Raise OSError unless `handle` is the only descriptor of its file in all processes.

    Linux grants a write lease only then (fcntl(2)). Some file systems, such as NFS, may never grant one.
    """
    # Whoever opens a leased file sends its holder a signal. SIGIO would end the process, and SIGURG is ignored.
    fcntl.fcntl(handle, fcntl.F_SETSIG, signal.SIGURG)
    fcntl.fcntl(handle, fcntl.F_SETLEASE, fcntl.F_WRLCK)
    fcntl.fcntl(handle, fcntl.F_SETLEASE, fcntl.F_UNLCK)
