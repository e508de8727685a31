"""A queue of calls from other threads into one event loop.

Each `loop.call_soon_threadsafe` costs a system call and contention for the interpreter lock. This queue pays that cost
once for a whole burst of calls.

Invariants: calls run on the loop in the order of `put`; calls after the loop is closed are dropped. The wake-up flag is
cleared before the queue is read, so no call is missed.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from typing import Any


class LoopCallQueue:
    """Runs functions on `loop` for other threads. Any thread may use `call`, `put` and `wake`."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._calls: deque[tuple[Callable[..., object], tuple[Any, ...]]] = deque()
        self._is_awake = False

    def call(self, function: Callable[..., object], *arguments: Any) -> None:
        """Run `function(*arguments)` on the loop soon."""
        self.put(function, *arguments)
        self.wake()

    def put(self, function: Callable[..., object], *arguments: Any) -> None:
        """Queue a call without waking the loop. The same thread must call `wake` soon."""
        self._calls.append((function, arguments))

    def wake(self) -> None:
        """Let the loop run the queued calls."""
        if self._is_awake or not self._calls:
            return
        self._is_awake = True
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._drain)

    def _drain(self) -> None:
        self._is_awake = False
        for _ in range(len(self._calls)):
            function, arguments = self._calls.popleft()
            try:
                function(*arguments)
            except Exception as error:  # noqa: BLE001  # the other calls must still run
                context = {"message": f"a call from another thread failed: {function!r}", "exception": error}
                self._loop.call_exception_handler(context)
        self.wake()


def settle(future: "asyncio.Future[Any]", answer: object, error: BaseException | None) -> None:
    """Set a future's result or exception unless it is done or cancelled; on the future's loop only."""
    if future.done():
        return
    if error is None:
        future.set_result(answer)
    else:
        future.set_exception(error)
