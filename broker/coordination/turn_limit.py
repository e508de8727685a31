"""Spreads requests that many clients send at once over several turns of the event loop.

In one turn the loop reads all sockets that are ready, and timers and other requests wait until the turn ends.
Invariant: the work begins in the order of its requests, even if their clients have disconnected meanwhile.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, TypeVar

from broker.now_or_later import NowOrLater, settle

T = TypeVar("T")


class TurnLimit:
    """Begins at most `count_max` pieces of work in one turn of the loop, and queues the rest for later turns."""

    def __init__(self, loop: asyncio.AbstractEventLoop, count_max: int) -> None:
        self._loop = loop
        self._count_max = count_max
        self._count = 0  # in this turn
        self._waiting: deque[tuple[Callable[[], NowOrLater[Any]], asyncio.Future[Any]]] = deque()

    def run(self, work: Callable[[], NowOrLater[T]]) -> NowOrLater[T]:
        """Call `work` now, or in a later turn if this turn has reached the limit. Return its answer or a future."""
        if self._count < self._count_max:
            self._take_place()
            return work()
        answer: asyncio.Future[Any] = self._loop.create_future()
        self._waiting.append((work, answer))
        return answer

    def _take_place(self) -> None:
        if not self._count:
            self._loop.call_soon(self._on_next_turn)
        self._count += 1

    def _on_next_turn(self) -> None:
        self._count = 0
        while self._waiting and self._count < self._count_max:
            work, answer = self._waiting.popleft()
            # The work of a client that has disconnected does not count toward the limit. Only the limits of open
            # connections keep this queue short, so such work could otherwise pile up.
            if not answer.cancelled():
                self._take_place()
            try:
                begun = work()
            except Exception as error:  # noqa: BLE001 - the caller gets it from the future
                begun = self._loop.create_future()
                begun.set_exception(error)
            settle(answer, begun)
