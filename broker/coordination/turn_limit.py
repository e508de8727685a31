"""Spreads requests that many clients send at once over several turns of the loop.

A turn reads all sockets that are ready, and timers and other requests wait for its end. Invariant: the work begins in
the order of its requests, even if their clients have gone meanwhile.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, TypeVar

from broker.now_or_later import NowOrLater, settle

T = TypeVar("T")


class TurnLimit:
    def __init__(self, loop: asyncio.AbstractEventLoop, count_max: int) -> None:
        self._loop = loop
        self._count_max = count_max
        self._count = 0  # in this turn
        self._waiting: deque[tuple[Callable[[], NowOrLater[Any]], asyncio.Future[Any]]] = deque()

    def run(self, work: Callable[[], NowOrLater[T]]) -> NowOrLater[T]:
        """Return the answer of `work`, which is called now if this turn is below the limit, else in a later one."""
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
            if not answer.cancelled():  # only the limits of open connections keep the queue short
                self._take_place()
            try:
                begun = work()
            except Exception as error:  # noqa: BLE001 - the caller gets it from the future
                begun = self._loop.create_future()
                begun.set_exception(error)
            settle(answer, begun)
