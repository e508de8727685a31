"""Lets the readers of large batches take turns with the memory for responses.

A read returns at least one whole batch, so shrinking its limit does not bound its memory. A reader whose next batch is
too large for that limit therefore needs a `Turn`, which lasts until its client has taken the response. The bytes of a
turn are counted here and not with the other responses, so that small reads never wait for them.

Building a response takes several times its size, but only for a moment. A finished response is smaller, and may wait
minutes for a slow client. So it moves to a budget of its own, `SlowDownloads`, and the next reader gets its turn.

Each protocol ends its turns in one place: `OutgoingAnswers._pass_turn` for Kafka, and
`RequestBytes.set_answer_unchecked` for HTTP.

Invariants:
- Turns are granted in the order in which they were asked for.
- All turns together hold at most half of the memory for responses, and only what other responses leave free. The
  exception is that one turn of any size is granted when there is no other, so that every batch can be read.
- Slow downloads never exceed their budget. One that does not fit continues to count as a turn.
"""

import asyncio
import math
from collections.abc import Callable
from enum import Enum, auto
from typing import Final

from runtime.background.timer import Timer
from runtime.background.work_queue import Flow

UNUSED_S: Final = 2.0
"""How long a granted turn is kept for a reader that is between two requests."""
SLOW_S: Final = 0.25
"""A download is slow after this time. Fast clients finish before, so a crowd of them needs no further memory."""
RETRY_S_MAX: Final = 5.0
"""A reader that was refused counts as waiting for this long, because HTTP clients wait outside the queue."""
BUILD_COPIES: Final = 7
"""How many times the size of its batch a response may take while it is built."""


class TurnState(Enum):
    """The states of a turn in their usual order. A turn may skip states, and returns to `IDLE` when it ends."""

    IDLE = auto()
    WAITING = auto()
    """It has a position in the queue, and no memory."""
    GRANTED = auto()
    """It has memory, which its reader must take within `UNUSED_S`."""
    BUILDING = auto()
    """Its reader reads the batch and builds the response."""
    SENDING = auto()
    """The response is finished, and waits for its client."""
    SLOW = auto()
    """The response counts in `SlowDownloads`, so that no other turn waits for it."""
    CLOSED = auto()
    """Its reader has gone. Work that outlives the reader can't take the turn again."""


class SlowDownloads:
    """A node's budget for finished responses that only wait for their clients. Both protocols share it."""

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.held_bytes = 0
        self.queues: list[LargeBatches] = []
        """The queues that use this budget, in which health looks for waiting readers."""
        self.has_refused = False
        """Whether a reader has ever had to wait in one of them. Until then, health has nothing to look for."""

    def leave_room_for(self, size_bytes: int) -> bool:
        """Whether a response of this size can be built beside the downloads. Together they get twice the budget."""
        return self.held_bytes + BUILD_COPIES * size_bytes <= 2 * self.bytes_max


class LargeBatches:
    """The turns that share one limit on the memory for responses. Only `Turn` changes them."""

    def __init__(
        self, answer_bytes_max: int, other_bytes: Callable[[], int], downloads: SlowDownloads | None = None
    ) -> None:
        """`other_bytes` returns how much the responses without a turn hold."""
        self._answer_bytes_max = answer_bytes_max
        self._other_bytes = other_bytes
        self._blocked_since_s = self._refused_s = -math.inf
        self.downloads = downloads or SlowDownloads(0)
        self.downloads.queues.append(self)
        self.held_bytes = 0
        """The memory of all turns, with that of the slow ones."""
        self._slow_bytes = 0
        self.claimed_bytes = 0
        """The part of `held_bytes` by which other responses shrink. It leaves them half of the limit."""
        self.waiting: dict[Turn, int] = {}
        """The size for which each turn waits, the oldest first."""
        self.sending: dict[Turn, Flow] = {}
        """The client of each turn whose response is finished."""

    def grow(self, own_bytes: int, size_bytes: int) -> bool:
        """Raise the memory of one turn from `own_bytes` to `size_bytes`, or return False if that does not fit."""
        bytes_max = min(self._answer_bytes_max // 2, self._answer_bytes_max - self._other_bytes())
        others_bytes = self.held_bytes - self._slow_bytes - own_bytes
        is_alone = not others_bytes and (not self._slow_bytes or self.downloads.leave_room_for(size_bytes))
        if others_bytes + size_bytes > bytes_max and not is_alone:
            return False
        self._change(size_bytes - own_bytes)
        if not own_bytes:
            self._refused_s = -math.inf
        return True

    def free(self, size_bytes: int) -> None:
        """Release memory, and grant the waiting turns that fit."""
        self._change(-size_bytes)
        while self.waiting:
            turn, wanted_bytes = next(iter(self.waiting.items()))
            if not self.grow(0, wanted_bytes):
                return
            del self.waiting[turn]
            self._blocked_since_s = next(iter(self.waiting), turn).asked_s
            turn.on_granted(wanted_bytes)

    def change_slow(self, count: int) -> None:
        """Count memory of a slow download, or release it if `count` is negative. Call `free` afterwards."""
        self.held_bytes += count
        self._slow_bytes += count
        self.downloads.held_bytes += count

    def on_refused(self) -> None:
        """Note that a reader has not got its turn."""
        now_s = asyncio.get_running_loop().time()
        self._blocked_since_s = now_s - self.waited_s(now_s)
        self._refused_s = now_s
        self.downloads.has_refused = True

    def waited_s(self, now_s: float) -> float:
        """Return for how long readers have waited for a turn, in the queue or by retrying."""
        return now_s - self._blocked_since_s if self.waiting or now_s - self._refused_s <= RETRY_S_MAX else 0.0

    def _change(self, count: int) -> None:
        self.held_bytes += count
        self.claimed_bytes = min(self.held_bytes - self._slow_bytes, self._answer_bytes_max // 2)
        assert self.claimed_bytes >= 0, (self.held_bytes, self._slow_bytes)


class Turn:
    """The claim of one request or connection to memory for large batches. It can be used many times."""

    __slots__ = ("_batches", "_timer", "_wait", "asked_s", "held_bytes", "state", "subject", "used_bytes")

    def __init__(self, batches: LargeBatches) -> None:
        self._batches = batches
        self._wait: asyncio.Future[None] | None = None
        self._timer: Timer | None = None
        self.state = TurnState.IDLE
        self.asked_s = 0.0
        self.held_bytes = 0
        self.used_bytes = 0
        """The size that `take` has allowed. The reader counts only its further bytes with the other responses."""
        self.subject: object = None
        """What the reader has asked for and not taken yet, if it keeps its claim from one response to the next."""

    def take(self, size_bytes: int) -> bool:
        """Hold `size_bytes` in all until `end`, or return False if the reader would have to wait for that."""
        if self.state in (TurnState.SLOW, TurnState.CLOSED):
            return size_bytes <= self.used_bytes
        if size_bytes > self.held_bytes:
            would_overtake = self._batches.waiting and not self.held_bytes
            if would_overtake or not self._batches.grow(self.held_bytes, size_bytes):
                if not self.held_bytes:
                    self._batches.on_refused()
                return False
            self.held_bytes = size_bytes
        self.used_bytes = max(self.used_bytes, size_bytes)
        self.subject = None
        if self.state is not TurnState.SENDING:
            self._enter(TurnState.BUILDING)
        return True

    def ask(self, size_bytes: int, subject: object = None) -> asyncio.Future[None]:
        """Join the queue, and return a future after which `take` is worth trying again. Never cancel that future.

        A turn that waits already keeps its position. Any other gives up its memory, so no two wait for each other.
        """
        if self._wait is not None:
            return self._wait
        self._release()
        loop = asyncio.get_running_loop()
        wait = loop.create_future()
        if self.state is not TurnState.CLOSED:
            self._batches.on_refused()
            self._enter(TurnState.WAITING)
            self._wait = wait
            self.asked_s = loop.time()
            self.subject = subject
            self._batches.waiting[self] = size_bytes
            self._batches.free(0)
        return wait

    async def wait(self, size_bytes: int, timeout_s: float) -> bool:
        """Wait until `take` will allow this size. After the timeout, leave the queue and return False."""
        await asyncio.wait([self.ask(size_bytes)], timeout=max(timeout_s, 0))
        if self.held_bytes < size_bytes:
            self._batches.on_refused()
            self._release()
        return self.held_bytes > 0

    def withdraw(self, subject: object) -> None:
        """Undo the `ask` for this subject, which no longer needs a turn. A turn that was taken stays."""
        if self.subject is subject:
            self._release()

    def on_granted(self, size_bytes: int) -> None:
        self.held_bytes = size_bytes
        self._enter(TurnState.GRANTED)
        self._set_timer(UNUSED_S, self._release)

    def on_sending(self, client: Flow, *, copies: int = 1) -> None:
        """Note that the response waits for its client, and that the reader keeps so many copies of it meanwhile."""
        if self.state is TurnState.BUILDING:
            self._enter(TurnState.SENDING)
            self._batches.sending[self] = client
            self._set_timer(SLOW_S, self._become_slow, copies)

    def end(self) -> None:
        """Give up the memory, because the reader holds no records any more. An `ask` with a subject stays."""
        self.withdraw(None)

    def close(self) -> None:
        self._release()
        self._enter(TurnState.CLOSED)

    def _become_slow(self, copies: int) -> None:
        downloads = self._batches.downloads
        size_bytes = copies * self.used_bytes
        if downloads.held_bytes + size_bytes > downloads.bytes_max:
            self._set_timer(SLOW_S, self._become_slow, copies)
            return
        freed_bytes, self.held_bytes = self.held_bytes, size_bytes
        self._enter(TurnState.SLOW)
        self._batches.change_slow(size_bytes)
        self._batches.free(freed_bytes)

    def _release(self) -> None:
        """Give up the memory, or the position in the queue."""
        if self.state in (TurnState.IDLE, TurnState.CLOSED):
            return
        size_bytes = self.held_bytes
        self.held_bytes = 0
        self.used_bytes = 0
        self.subject = None
        was_slow = self.state is TurnState.SLOW
        self._enter(TurnState.IDLE)
        self._batches.waiting.pop(self, None)
        self._batches.sending.pop(self, None)
        if was_slow:
            self._batches.change_slow(-size_bytes)
            for queue in self._batches.downloads.queues:  # readers of the other protocol may wait for this memory too
                queue.free(0)
        else:
            self._batches.free(size_bytes)

    def _set_timer(self, delay_s: float, callback: Callable[..., None], *arguments: object) -> None:
        self._timer = self._timer or Timer(asyncio.get_running_loop())
        self._timer.set_after(delay_s, callback, *arguments)

    def _enter(self, state: TurnState) -> None:
        """Change the state, and end the timer and the wait of the former state."""
        if self._timer is not None:
            self._timer.cancel()
        if self._wait is not None:
            self._wait.set_result(None)
        self.state = state
        self._timer = None
        self._wait = None
