"""Limits the memory of all Kafka connections of a node (`queued.max.request.bytes`).

The limit is divided into two equal shares. One is for large requests that are being received or wait to be handled, and
the other is for answers, from the read of their first records until the client has taken them. The shares are
independent, so consumers that do not read their answers can't block producers. A full share refuses nothing: the next
connection that needs memory waits in a queue.

Small requests and the answers to followers (one for each broker) are counted too, but never wait. Batches that are
larger than one fetch may be have their own queue (`LargeBatches`).

Invariants:
- A large request gets memory for its whole size before its rest is read. So half-received requests never wait for each
  other.
- A connection's memory is released when the connection ends, at the latest.
"""

import asyncio
from collections.abc import Callable
from typing import Final, NamedTuple

from broker.fetches.fetch_values import AnswerMemory
from broker.fetches.large_batches import LargeBatches, SlowDownloads

SMALL_REQUEST_BYTES: Final = 64 * 1024
"""Requests up to this size are read without waiting for memory."""
SMALL_ANSWER_BYTES: Final = 64 * 1024
"""A fetch may always return this many bytes, however little memory is free once its turn has come."""
ANSWER_PARTS: Final = 8
"""One fetch may use the free memory for answers divided by this number.

So answers get smaller as the memory fills up, and consumers keep making progress.
"""

Admitted = Callable[[], None]


class _Wait(NamedTuple):
    size_bytes: int
    since_s: float


class Share:
    """One half of the memory limit, for large requests or for answers, with the connections that wait for it."""

    __slots__ = ("_waiting", "bytes_max", "held_bytes")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.held_bytes = 0
        self._waiting: dict[Admitted, _Wait] = {}

    @property
    def is_pressed(self) -> bool:
        """Whether memory is short: a connection waits for it, or more than three quarters of it are in use.

        Clients that hold memory without making progress then get shorter deadlines, because they would block others.
        """
        return bool(self._waiting) or 4 * self.held_bytes > 3 * self.bytes_max

    @property
    def waiting_since_s(self) -> float | None:
        """The time at which the first connection in the queue began to wait, or None if the queue is empty."""
        return next((wait.since_s for wait in self._waiting.values()), None)

    def reserve(self, size_bytes: int, on_admitted: Admitted, *, now_s: float) -> bool:
        """Reserve memory and return True, or join the queue and return False if the memory is not free.

        After False, `on_admitted` is called as soon as the memory has been reserved. A size above the whole limit is
        admitted when no other memory is in use.
        """
        if self._waiting or not self._fits(size_bytes):
            self._waiting[on_admitted] = _Wait(size_bytes, now_s)
            return False
        self.held_bytes += size_bytes
        return True

    @property
    def must_wait(self) -> bool:
        """Whether the share is so full that even a small answer must wait in the queue."""
        return bool(self._waiting) or not self._fits(SMALL_ANSWER_BYTES)

    async def turn(self) -> None:
        """Wait in the queue until a small answer fits. Nothing stays reserved, so the real answer is counted later."""
        loop = asyncio.get_running_loop()
        turn: asyncio.Future[None] = loop.create_future()

        def on_admitted() -> None:
            if turn.done():  # the connection has closed
                self.change(-SMALL_ANSWER_BYTES)
            else:
                turn.set_result(None)

        if self.reserve(SMALL_ANSWER_BYTES, on_admitted, now_s=loop.time()):
            turn.set_result(None)
        try:
            await turn
        finally:
            self.leave_queue(on_admitted)
            if not turn.cancelled():
                self.change(-SMALL_ANSWER_BYTES)

    def leave_queue(self, on_admitted: Admitted) -> None:
        """Cancel the wait that `reserve` began with this callback. Do nothing if there is no such wait."""
        if self._waiting.pop(on_admitted, None) is not None:
            self._admit()

    def change(self, count: int) -> None:
        """Add `count` bytes that are already in use, even above the limit. A negative count releases memory."""
        self.held_bytes += count
        assert self.held_bytes >= 0, self.held_bytes
        if count < 0 and self._waiting:
            self._admit()

    def _fits(self, size_bytes: int) -> bool:
        return not self.held_bytes or self.held_bytes + size_bytes <= self.bytes_max

    def _admit(self) -> None:
        while self._waiting:
            on_admitted, wait = next(iter(self._waiting.items()))
            if not self._fits(wait.size_bytes):
                return
            del self._waiting[on_admitted]
            self.held_bytes += wait.size_bytes
            on_admitted()


class KafkaBytesInFlight(AnswerMemory):
    """The memory that all Kafka connections of a node use: the two shares, and the bytes that never have to wait."""

    __slots__ = ("answers", "exempt_bytes", "large", "requests")

    def __init__(self, bytes_max: int, downloads: SlowDownloads | None = None) -> None:
        self.requests = Share(bytes_max // 2)
        self.answers = Share(bytes_max // 2)
        self.large = LargeBatches(bytes_max // 2, lambda: self.answers.held_bytes, downloads)
        self.exempt_bytes = 0

    @property
    def held_bytes(self) -> int:
        return self.requests.held_bytes + self.answers.held_bytes + self.large.held_bytes + self.exempt_bytes

    @property
    def is_pressed(self) -> bool:
        """Whether memory is short in either share.

        Both shares matter, because a client that does not read its answers also keeps its later requests in memory.
        """
        return self.answers.is_pressed or self.requests.is_pressed or bool(self.large.waiting)

    @property
    def waiting_since_s(self) -> float | None:
        """The time at which the oldest wait for memory in either share began, or None if nothing waits."""
        begins = (self.requests.waiting_since_s, self.answers.waiting_since_s)
        return min((since_s for since_s in begins if since_s is not None), default=None)

    @property
    def answer_bytes_max(self) -> int:
        """The most bytes that the next fetch of a consumer may return, given the memory that is free."""
        free_bytes = self.answers.bytes_max - self.answers.held_bytes - self.large.claimed_bytes
        return max(free_bytes // ANSWER_PARTS, SMALL_ANSWER_BYTES)

    def change(self, count: int, *, is_follower: bool) -> None:
        if is_follower:
            self.change_exempt(count)
        else:
            self.answers.change(count)

    def bound(self, max_bytes: int) -> int:
        return min(max_bytes, self.answer_bytes_max)

    def is_used_up(self) -> bool:
        return self.answers.must_wait

    def change_exempt(self, count: int) -> None:
        """Add `count` bytes to the memory that is counted but not limited. A negative count releases memory."""
        self.exempt_bytes += count
        assert self.exempt_bytes >= 0, self.exempt_bytes
