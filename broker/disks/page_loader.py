"""Loads bytes of log files into the page cache in threads, so that the node's loop does not wait for a slow disk.

A read that would have to wait raises `NotCachedError`. The reader then waits for the load, and reads again.

Invariants:
- A thread opens the file by its path, reads it and throws the bytes away. It never uses a log or a log's descriptor, so
  it does no harm if the file is truncated, replaced or deleted meanwhile.
- A thread reports no error. The loop's own read meets the same error, and handles it as always (S18).
- Every reader makes progress. If bytes are missing right after their load, the loop reads them itself.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import Final

from logstore.log_answers import NotCachedError
from logstore.storage import Storage
from runtime.background.job_threads import JobThreads

THREADS: Final = 8
"""A slow volume is usually far away rather than narrow, so it serves several reads in the time of one."""
LOADS_MAX: Final = 64
"""The most loads that run or wait for a thread. A fetch of thousands of partitions must not load all of them."""
LOAD_BYTES_MIN: Final = 256 << 10
"""A load takes twice the missing bytes and at least this many, because its reader usually goes on from there."""
PIECE_BYTES: Final = 256 << 10
"""How much a thread reads at a time. The allocator would keep a larger buffer for each thread."""
LOADED_S: Final = 1.0
"""For how long after a load the same bytes are not loaded again."""

_Range = tuple[str, int, int]


class PageLoader:
    """Runs the loads of one node. Call it on the node's loop. Its threads start with the first loads."""

    def __init__(self) -> None:
        self._threads = JobThreads(THREADS, "kraft-read")
        self._loads: dict[_Range, asyncio.Future[None]] = {}
        self._loaded_s: dict[_Range, float] = {}
        """When each recent load has ended, the oldest first."""
        self._is_closed = False

    def load(self, storage: Storage, missing: NotCachedError) -> asyncio.Future[None] | None:
        """Begin to load the missing bytes. Return a future that is done when the reader should try again.

        Other readers share that future, so do not cancel it. Return None if a load would not help, because these bytes
        have just been loaded. Then the disk can't read them or memory is very short, and the caller must read them.
        """
        loop = asyncio.get_running_loop()
        wanted = (missing.path, missing.position, missing.size_bytes)
        self._forget_loaded(before_s=loop.time() - LOADED_S)
        if self._is_closed or wanted in self._loaded_s:
            return None
        if wanted not in self._loads:
            if len(self._loads) >= LOADS_MAX:
                return next(reversed(self._loads.values()))
            self._threads.submit(partial(self._load_in_thread, loop, storage, wanted))
            self._loads[wanted] = loop.create_future()
        return self._loads[wanted]

    async def close(self) -> None:
        """Skip the loads that have not begun, and wait for the others."""
        self._is_closed = True
        if self._loads:
            await asyncio.wait(self._loads.values())
        self._threads.shutdown()

    def _load_in_thread(self, loop: asyncio.AbstractEventLoop, storage: Storage, wanted: _Range) -> None:
        try:
            if not self._is_closed:
                with suppress(OSError):
                    _read_range(storage, *wanted)
        finally:
            loop.call_soon_threadsafe(self._on_loaded, wanted)

    def _on_loaded(self, wanted: _Range) -> None:
        self._loaded_s[wanted] = asyncio.get_running_loop().time()
        self._loads.pop(wanted).set_result(None)

    def _forget_loaded(self, *, before_s: float) -> None:
        loaded_s = self._loaded_s
        while loaded_s and loaded_s[oldest := next(iter(loaded_s))] < before_s:
            del loaded_s[oldest]


async def wait_for_loads(loads: Iterable[object], *, deadline_s: float | None = None) -> bool:
    """Wait until one of the loads has ended, and return True. Return False without loads, or at the deadline.

    Each item is a result of `PageLoader.load`, which may be None. `deadline_s` is a time of the loop's clock. A
    cancellation leaves the loads running for their other readers.
    """
    futures = {load for load in loads if isinstance(load, asyncio.Future)}
    left_s = None if deadline_s is None else deadline_s - asyncio.get_running_loop().time()
    if not futures or (left_s is not None and left_s <= 0):
        return False
    ended, _ = await asyncio.wait(futures, timeout=left_s, return_when=asyncio.FIRST_COMPLETED)
    return bool(ended)


def _read_range(storage: Storage, path: str, position: int, size_bytes: int) -> None:
    """Read these bytes of a file, and have the kernel load the following bytes without waiting for those."""
    status = storage.status(path)
    if status is None or position >= status.size_bytes:
        return
    handle = storage.open_read_only(path)
    try:
        # The kernel learns the whole range first, so that the disk gets all requests at once and not piece by piece.
        storage.read_ahead(handle, min(max(2 * size_bytes, LOAD_BYTES_MIN), status.size_bytes - position), position)
        for start in range(position, position + size_bytes, PIECE_BYTES):
            storage.pread(handle, min(PIECE_BYTES, position + size_bytes - start), start)
    finally:
        storage.close(handle)
