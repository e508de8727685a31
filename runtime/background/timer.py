"""The timer for every callback that sets its own next run.

With asyncio's timers, an exception in such a callback ends the chain for good, and the node runs on without the duty.
`tests/runtime/test_timer.py` refuses that pattern in a node.
"""

import asyncio
import math
from collections.abc import Callable
from typing import Final

RETRY_S: Final = 1.0


class Timer:
    """Runs a callback once, at the time that was set last. Use it only on its loop.

    If the callback raises, the loop's exception handler gets the error, and the callback runs again after `RETRY_S`,
    unless it has set or cancelled the timer. A timer that is not set holds no reference to a callback.
    """

    __slots__ = ("_handle", "_loop", "when_s")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._handle: asyncio.TimerHandle | None = None
        self.when_s = math.inf
        """When the callback is due, by the loop's clock. Infinite if the timer is not set, also during the callback."""

    @property
    def is_set(self) -> bool:
        return self.when_s != math.inf

    def set_at(self, when_s: float, callback: Callable[..., object], *args: object) -> None:
        if self._handle is not None and self.when_s != math.inf:
            self._handle.cancel()
        self._handle = self._loop.call_at(when_s, self._run, callback, args)
        self.when_s = when_s

    def set_after(self, delay_s: float, callback: Callable[..., object], *args: object) -> None:
        self.set_at(self._loop.time() + delay_s, callback, *args)

    def cancel(self) -> None:
        if self._handle is not None and self.when_s != math.inf:
            self._handle.cancel()
        self.when_s = math.inf
        self._handle = None

    def _run(self, callback: Callable[..., object], args: tuple[object, ...]) -> None:
        self.when_s = math.inf
        running = self._handle
        try:
            callback(*args)
        except Exception:
            if self._handle is running:
                self.set_after(RETRY_S, callback, *args)
            raise
        if self._handle is running:
            self._handle = None
