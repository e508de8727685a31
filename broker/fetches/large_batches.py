"""Lets the readers of large batches take turns with the memory for responses.

A read returns at least one whole batch, so shrinking its limit does not bound its memory. A reader whose next batch is
too large for that limit therefore needs a `Turn`, which lasts until its client has taken the response. The bytes of a
turn are counted here and not with the other responses, so that small reads never wait for them.

Invariants:
- Turns are granted in the order in which they were asked for.
- All turns together hold at most half of the memory for responses, and only what other responses leave free. The
  exception is that one turn of any size is granted when there is no other, so that every batch can be read.
"""

import asyncio
from collections.abc import Callable
from typing import Final

UNUSED_S: Final = 2.0
"""How long a granted turn is kept for a reader that is between two requests."""


class LargeBatches:
    """The turns that share one limit on the memory for responses. Only `Turn` changes them."""

    __slots__ = ("_answer_bytes_max", "_other_bytes", "claimed_bytes", "held_bytes", "waiting")

    def __init__(self, answer_bytes_max: int, other_bytes: Callable[[], int]) -> None:
        """`other_bytes` returns how much the responses without a turn hold."""
        self._answer_bytes_max = answer_bytes_max
        self._other_bytes = other_bytes
        self.held_bytes = 0
        self.claimed_bytes = 0
        """The part of `held_bytes` by which other responses shrink. It leaves them half of the limit."""
        self.waiting: dict[Turn, int] = {}
        """The size for which each turn waits, the oldest first."""

    def grow(self, own_bytes: int, size_bytes: int) -> bool:
        """Raise the memory of one turn from `own_bytes` to `size_bytes`, or return False if that does not fit."""
        bytes_max = min(self._answer_bytes_max // 2, self._answer_bytes_max - self._other_bytes())
        if self.held_bytes > own_bytes and self.held_bytes - own_bytes + size_bytes > bytes_max:
            return False
        self._change(size_bytes - own_bytes)
        return True

    def free(self, size_bytes: int) -> None:
        """Release memory, and grant the waiting turns that fit."""
        self._change(-size_bytes)
        while self.waiting:
            turn, wanted_bytes = next(iter(self.waiting.items()))
            if not self.grow(0, wanted_bytes):
                return
            del self.waiting[turn]
            turn.on_granted(wanted_bytes)

    def _change(self, count: int) -> None:
        self.held_bytes += count
        self.claimed_bytes = min(self.held_bytes, self._answer_bytes_max // 2)
        assert self.held_bytes >= 0, self.held_bytes


class Turn:
    """The claim of one request or connection to memory for large batches. It can be used many times."""

    __slots__ = ("_batches", "_expiry", "_granted_bytes", "_is_closed", "_wait", "subject", "used_bytes")

    def __init__(self, batches: LargeBatches) -> None:
        self._batches = batches
        self._granted_bytes = 0
        self._wait: asyncio.Future[None] | None = None
        self._expiry: asyncio.TimerHandle | None = None
        self._is_closed = False
        self.used_bytes = 0
        """The size that `take` has allowed. The reader counts only its further bytes with the other responses."""
        self.subject: object = None
        """What the reader has asked for, by which it can see that it no longer needs the turn."""

    def take(self, size_bytes: int) -> bool:
        """Hold `size_bytes` in all until `release`, or return False if the reader would have to wait for that."""
        if size_bytes > self._granted_bytes:
            would_overtake = self._batches.waiting and not self._granted_bytes
            if self._is_closed or would_overtake or not self._batches.grow(self._granted_bytes, size_bytes):
                return False
            self._granted_bytes = size_bytes
        self.used_bytes, self.subject = max(self.used_bytes, size_bytes), None
        self._cancel_expiry()
        return True

    def ask(self, size_bytes: int, subject: object = None) -> asyncio.Future[None]:
        """Join the queue, and return a future after which `take` is worth trying again. Never cancel that future.

        A turn that waits already keeps its position. Any other gives up its memory, so no two wait for each other.
        """
        if self._wait is not None:
            return self._wait
        self.release()
        wait = self._wait = asyncio.get_running_loop().create_future()
        if not self._is_closed:
            self.subject, self._batches.waiting[self] = subject, size_bytes
            self._batches.free(0)
        return wait

    async def wait(self, size_bytes: int, timeout_s: float) -> bool:
        """Wait until `take` will allow this size. After the timeout, leave the queue and return False."""
        await asyncio.wait([self.ask(size_bytes)], timeout=max(timeout_s, 0))
        if self._granted_bytes < size_bytes:
            self.release()
        return self._granted_bytes > 0

    def on_granted(self, size_bytes: int) -> None:
        self._granted_bytes = size_bytes
        self._expiry = asyncio.get_running_loop().call_later(UNUSED_S, self.release)
        self._end_wait()

    def release(self) -> None:
        """Give up the memory, or the position in the queue."""
        size_bytes, self._granted_bytes, self.used_bytes, self.subject = self._granted_bytes, 0, 0, None
        self._cancel_expiry()
        self._end_wait()
        self._batches.waiting.pop(self, None)
        self._batches.free(size_bytes)

    def close(self) -> None:
        """Release the turn for good, so that work which outlives its reader can't take it again."""
        self._is_closed = True
        self.release()

    def _end_wait(self) -> None:
        if self._wait is not None:
            self._wait.set_result(None)
            self._wait = None

    def _cancel_expiry(self) -> None:
        if self._expiry is not None:
            self._expiry.cancel()
            self._expiry = None
