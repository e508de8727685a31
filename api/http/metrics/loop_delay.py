"""Measures how long work waits for the node's event loop, by how late a timer fires. It starts at the first scrape."""

from __future__ import annotations

import asyncio
from typing import Final

from aiohttp import web

from broker.metrics import Histogram
from runtime.background.timer import Timer

INTERVAL_S: Final = 0.1


class LoopDelay:
    def __init__(self) -> None:
        self.delays = Histogram()
        """How many seconds late the timer has fired. Up to a millisecond of that is the timer's own inaccuracy."""
        self._timer: Timer | None = None

    def begin(self) -> None:
        """Start to measure, unless the measuring has started already."""
        if self._timer is None:
            loop = asyncio.get_running_loop()
            self._timer = Timer(loop)
            self._set_timer(loop, self._timer)

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _set_timer(self, loop: asyncio.AbstractEventLoop, timer: Timer) -> None:
        timer.set_after(INTERVAL_S, self._measure, loop, timer, loop.time() + INTERVAL_S)

    def _measure(self, loop: asyncio.AbstractEventLoop, timer: Timer, due_s: float) -> None:
        self.delays.add(max(0.0, loop.time() - due_s))
        self._set_timer(loop, timer)


LOOP_DELAY: Final = web.AppKey("loop_delay", LoopDelay)
