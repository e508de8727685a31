"""Pauses between attempts: one that grows with each failure, and one that an event ends early.

What counts as a failure, whether an unknown outcome may be repeated and when to give up is the rule of each loop.
"""

import asyncio
from typing import Final

DOUBLINGS_MAX: Final = 10


class Alarm:
    """Ends the sleep of any number of tasks each time that it rings."""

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
    """Pauses that begin at `first_s` and grow by `factor` up to `longest_s`.

    `alarm` announces the change that the attempts wait for, such as a new leader. It ends a pause, and the next ones
    are short again, because the node that is asked may learn of the change a moment later.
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
        """Return the length of the next pause, for a caller that waits in its own way; the one after it is longer."""
        pause_s = self.next_s
        self.next_s = min(self._factor * pause_s, self._longest_s)
        return pause_s

    async def pause(self) -> None:
        if self._alarm is None:
            await asyncio.sleep(self.take_s())
            return
        if self._rings_count != self._alarm.rings_count:  # during the last pause, or the attempt after it
            self._rings_count = self._alarm.rings_count
            self.reset()
        await self._alarm.sleep(self.take_s())

    def reset(self) -> None:
        """Begin with the shortest pause again, after a success."""
        self.next_s = self._first_s


def pause_after_s(failures_count: int, first_s: float, longest_s: float) -> float:
    """Return the pause of a `Backoff` after this many earlier failures, for a caller that counts them anyway."""
    return min(first_s * (1 << min(failures_count, DOUBLINGS_MAX)), longest_s)


async def wait_for_event(event: asyncio.Event, timeout_s: float | None) -> None:
    """Return when the event is set, and clear it; or return at the timeout. None waits without a limit."""
    try:
        async with asyncio.timeout(timeout_s):
            await event.wait()
    except TimeoutError:
        return
    event.clear()
