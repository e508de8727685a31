"""The limit on the memory of a node's Kafka connections (`queued.max.request.bytes`), and the queues for it.

Half the limit is for large requests that are received or wait to be handled, half for answers that clients have not
read. Neither waits for the other, so consumers that do not read their answers cannot block producers. Small requests
and answers to followers (one per broker) are counted, but never wait. A full share refuses nothing: its next user waits
in a queue.

Invariants: a large request gets memory for its whole size before the rest is read, so incomplete requests never wait
for each other; all memory is released when its connection ends, at the latest.
"""

import asyncio
from collections.abc import Callable
from typing import Final, NamedTuple

SMALL_REQUEST_BYTES: Final = 64 * 1024
"""Requests up to this size are read without waiting for memory."""
SMALL_ANSWER_BYTES: Final = 64 * 1024
"""One fetch may always return this much."""
ANSWER_PARTS: Final = 8
"""One fetch may take this fraction of the free space: answers get smaller as the share fills, and consumers go on."""

Admitted = Callable[[], None]


class _Wait(NamedTuple):
    size_bytes: int
    since_s: float


class Share:
    """The memory for large requests, or for answers."""

    __slots__ = ("_waiting", "bytes_max", "held_bytes")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.held_bytes = 0
        self._waiting: dict[Admitted, _Wait] = {}

    @property
    def is_pressed(self) -> bool:
        """Whether the share is so full that clients which hold memory without progress will soon block others."""
        return bool(self._waiting) or 4 * self.held_bytes > 3 * self.bytes_max

    @property
    def waiting_since_s(self) -> float | None:
        """The time since which the first user in the queue waits; None if the queue is empty."""
        return next((wait.since_s for wait in self._waiting.values()), None)

    def reserve(self, size_bytes: int, on_admitted: Admitted, *, now_s: float) -> bool:
        """Reserve memory; returns False if it must wait, and calls `on_admitted` once the memory is reserved.

        A size above the whole limit is admitted when no other memory is in use.
        """
        if self._waiting or not self._fits(size_bytes):
            self._waiting[on_admitted] = _Wait(size_bytes, now_s)
            return False
        self.held_bytes += size_bytes
        return True

    @property
    def must_wait(self) -> bool:
        """Whether the next answer, however small, must wait."""
        return bool(self._waiting) or not self._fits(SMALL_ANSWER_BYTES)

    async def turn(self) -> None:
        """Wait until the next answer fits; the caller counts it once it exists."""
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
        """Leave the queue; no effect for a user that does not wait."""
        if self._waiting.pop(on_admitted, None) is not None:
            self._admit()

    def change(self, count: int) -> None:
        """Count memory that is in use already, or release some."""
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


class BytesInFlight:
    """The memory of a node's Kafka connections."""

    __slots__ = ("answers", "exempt_bytes", "requests")

    def __init__(self, bytes_max: int) -> None:
        self.requests = Share(bytes_max // 2)
        self.answers = Share(bytes_max // 2)
        self.exempt_bytes = 0

    @property
    def held_bytes(self) -> int:
        return self.requests.held_bytes + self.answers.held_bytes + self.exempt_bytes

    @property
    def is_pressed(self) -> bool:
        """Whether either share is pressed: a client that does not read its answers also holds its later requests."""
        return self.answers.is_pressed or self.requests.is_pressed

    @property
    def waiting_since_s(self) -> float | None:
        """The time since which the oldest waiting request or answer waits for memory."""
        begins = (self.requests.waiting_since_s, self.answers.waiting_since_s)
        return min((since_s for since_s in begins if since_s is not None), default=None)

    @property
    def answer_bytes_max(self) -> int:
        """The most that the next fetch of a consumer may return."""
        return max((self.answers.bytes_max - self.answers.held_bytes) // ANSWER_PARTS, SMALL_ANSWER_BYTES)

    def change_exempt(self, count: int) -> None:
        """Count memory that never waits, as `Share.change` does."""
        self.exempt_bytes += count
        assert self.exempt_bytes >= 0, self.exempt_bytes
