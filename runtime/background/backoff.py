"""Pauses between attempts: `Backoff` makes them longer with each failure, and an `Alarm` ends them early.

Each retry loop decides for itself what counts as a failure, whether it may repeat an attempt with an unknown outcome,
and when to give up. A task that only waits uses `wait_for_event`, or `poll_until` if there is no event.
"""

import asyncio
import math
from collections.abc import Callable
from typing import Final

DOUBLINGS_MAX: Final = 10


class Alarm:
    """A signal that wakes all tasks that are waiting in `sleep`, each time that `ring` is called."""

    def __init__(self) -> None:
        self.rings_count = 0
        self._next_ring = asyncio.Event()

    def ring(self) -> None:
        self.rings_count += 1
        self._next_ring.set()
        self._next_ring = asyncio.Event()

    async def sleep(self, pause_s: float) -> None:
        """Return at the next ring, or after `pause_s`."""
        await wait_for_event(self._next_ring, pause_s)


class Backoff:
    """The pauses of a retry loop, which begin at `first_s` and grow by `factor` up to `longest_s`.

    `alarm` announces the change that the attempts wait for, such as a new leader. A ring ends the current pause. The
    next pauses are short again, because the node that is asked may learn of the change a moment later.
    """

    __slots__ = ("_alarm", "_factor", "_first_s", "_longest_s", "_rings_count", "next_s")

    def __init__(self, first_s: float, longest_s: float, *, factor: float = 2.0, alarm: Alarm | None = None) -> None:
        self._alarm = alarm
        self._rings_count = 0 if alarm is None else alarm.rings_count
        self._first_s = first_s
        self._longest_s = longest_s
        self._factor = factor
        self.next_s = first_s
        """The length of the next pause, for a loop that must not pause beyond its deadline."""

    def take_s(self) -> float:
        """Return the length of the next pause and lengthen the following pause, for a caller that waits by itself."""
        pause_s = self.next_s
        self.next_s = min(self._factor * pause_s, self._longest_s)
        return pause_s

    async def pause(self) -> None:
        if self._alarm is None:
            await asyncio.sleep(self.take_s())
            return
        # Begin with the shortest pause again if the alarm has rung during the last pause or the attempt after it.
        if self._rings_count != self._alarm.rings_count:
            self._rings_count = self._alarm.rings_count
            self.reset()
        await self._alarm.sleep(self.take_s())

    def reset(self) -> None:
        """Begin with the shortest pause again, after a success."""
        self.next_s = self._first_s


def pause_after_s(failures_count: int, first_s: float, longest_s: float) -> float:
    """Return `first_s` doubled for each earlier failure, up to `longest_s`, for a caller that counts its failures."""
    return min(first_s * (1 << min(failures_count, DOUBLINGS_MAX)), longest_s)


async def wait_for_event(event: asyncio.Event, timeout_s: float | None, *, clears: bool = True) -> bool:
    """Wait until the event is set, clear it if `clears`, and return True.

    Return False after `timeout_s`, unless that is None.
    """
    try:
        async with asyncio.timeout(timeout_s):
            await event.wait()
    except TimeoutError:
        return False
    if clears:
        event.clear()
    return True


async def poll_until(condition: Callable[[], object], interval_s: float, *, deadline_s: float = math.inf) -> bool:
    """Wait until the condition holds or the loop's clock reaches `deadline_s`, and return whether it holds.

    The condition is checked at once, and then after each `interval_s`, so the wait may end up to one interval after the
    deadline. No other task runs between the last check and the return.
    """
    while not (holds := condition()) and asyncio.get_running_loop().time() < deadline_s:  # noqa: ASYNC110 - there is no event
        await asyncio.sleep(interval_s)
    return bool(holds)
