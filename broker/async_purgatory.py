"""The purgatory on an event loop, with one timer for all deadlines. Time is the loop's monotonic clock (S20)."""

import asyncio
from collections.abc import Callable, Hashable

from broker.purgatory import Completion, Purgatory, WaitEnd, Waiter, Watcher
from runtime.background.timer import Timer


class AsyncPurgatory:
    """Drives a `Purgatory` on the event loop: it lets coroutines wait, and expires waiters with a timer."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._purgatory = Purgatory()
        self.count = self._purgatory.count
        self._timer = Timer(self._loop)

    async def wait_for(self, key: Hashable, threshold: int, *, timeout_ms: float) -> bool:
        """Wait until `key` reaches `threshold` and return True, or return False at the timeout.

        If `fail` is called for the key meanwhile, raise the error that it was given.
        """
        if timeout_ms <= 0:
            return False
        future: asyncio.Future[bool] = self._loop.create_future()

        def complete(completion: Completion) -> None:
            if future.done():
                return
            if isinstance(completion, WaitEnd):
                future.set_result(completion is WaitEnd.REACHED)
            else:
                future.set_exception(completion)

        waiter = self.wait(key, threshold, timeout_ms=timeout_ms, complete=complete)
        try:
            return await future
        finally:
            self._purgatory.cancel(waiter)

    def wait(
        self, key: Hashable, threshold: int, *, timeout_ms: float, complete: Callable[[Completion], None]
    ) -> Waiter:
        """Call `complete` once, as `Purgatory.wait` does, and never before this method returns."""
        deadline_ms = self._loop.time() * 1000 + timeout_ms
        waiter = self._purgatory.wait(key, threshold, deadline_ms=deadline_ms, complete=complete)
        if deadline_ms / 1000 < self._timer.when_s:
            self._arm()
        return waiter

    def wait_until(self, deadline_s: float, complete: Callable[[Completion], None]) -> Waiter:
        """Call `complete` at this time of the loop. That costs much less than setting and cancelling a timer."""
        waiter = self._purgatory.wait_until(deadline_s * 1000, complete)
        if deadline_s < self._timer.when_s:
            self._arm()
        return waiter

    def advance(self, key: Hashable, value: int) -> None:
        self._purgatory.advance(key, value)

    def cancel(self, waiter: Waiter) -> None:
        self._purgatory.cancel(waiter)

    def watch(self, key: Hashable, changed: Watcher) -> None:
        """Call `changed` at every `advance` and `fail` of `key`, until `unwatch` (see `Purgatory.watch`)."""
        self._purgatory.watch(key, changed)

    def unwatch(self, key: Hashable, changed: Watcher) -> None:
        self._purgatory.unwatch(key, changed)

    def fail(self, key: Hashable, error: BaseException) -> None:
        self._purgatory.fail(key, error)

    def close(self) -> None:
        """Stop the timer. The remaining waiters are not completed, and end when their tasks are cancelled."""
        self._timer.cancel()

    def _arm(self) -> None:
        deadline_ms = self._purgatory.next_deadline_ms
        if deadline_ms is not None and deadline_ms / 1000 < self._timer.when_s:
            self._timer.set_at(deadline_ms / 1000, self._expire)

    def _expire(self) -> None:
        try:
            self._purgatory.expire(self._loop.time() * 1000)
        finally:
            self._arm()
