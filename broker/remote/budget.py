"""A limit on the memory that uploads to the store, or downloads from it, may hold together."""

import asyncio
from collections import deque


class ByteSemaphore:
    """A semaphore that counts bytes, and serves tasks in the order of their requests.

    A request for more than the limit is granted when no bytes are taken, so that it does not wait for ever.
    """

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.taken_bytes = 0
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()

    async def take(self, size_bytes: int) -> None:
        granted = asyncio.get_running_loop().create_future()
        self._waiting.append((size_bytes, granted))
        # Giving back nothing grants this request at once if it is the first in line and fits.
        self.give_back(0)
        try:
            await granted
        except asyncio.CancelledError:
            # If the bytes were granted just before the task was cancelled, they must be given back.
            self.give_back(0 if granted.cancelled() else size_bytes)
            raise

    def give_back(self, size_bytes: int) -> None:
        self.taken_bytes -= size_bytes
        while self._waiting:
            wanted_bytes, granted = self._waiting[0]
            if not granted.cancelled():
                if self.taken_bytes and self.taken_bytes + wanted_bytes > self.limit_bytes:
                    return
                self.taken_bytes += wanted_bytes
                granted.set_result(None)
            self._waiting.popleft()
