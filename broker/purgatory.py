"""Holds answers that wait for an event, as Kafka's purgatory does. This is a pure core, which gets time as an argument.

A *waiter* waits until a key, such as a partition's high watermark or its log end, reaches a threshold, or until a
deadline. A *watcher* is called at every change of a key.

Invariants: unless it is cancelled, a waiter is completed exactly once, as reached, failed or expired, even if another
waiter's callback raises. A completed waiter drops its callback and with it the request, so memory use depends only on
the requests that still wait.
"""

import heapq
from collections.abc import Callable, Hashable
from enum import Enum


class WaitEnd(Enum):
    REACHED = "reached"
    EXPIRED = "expired"


Completion = WaitEnd | BaseException
Watcher = Callable[[], None]

SWEEP_WAITERS_MIN = 1024
"""The number of waiters below which the heaps are not swept.

Finished waiters stay in the heaps until a sweep. A heap is swept whenever it has doubled, which costs O(1) for each
waiter.
"""


class Waiter:
    """One delayed answer."""

    __slots__ = ("complete", "key")

    def __init__(self, key: Hashable, complete: Callable[[Completion], None]) -> None:
        self.key = key
        self.complete: Callable[[Completion], None] | None = complete
        """The callback that completes this waiter, or None once it is done. Its heap entries are removed later."""

    @property
    def done(self) -> bool:
        return self.complete is None


Entry = tuple[int, int, Waiter]
"""An entry of a key's heap, ordered by threshold and then by arrival, so that answers leave in the order of offsets."""


class Purgatory:
    """Keeps waiters until their key reaches their threshold, their key fails, or their deadline passes."""

    def __init__(self) -> None:
        self._by_key: dict[Hashable, list[Entry]] = {}
        self._by_deadline: list[tuple[float, int, Waiter]] = []
        self._watchers: dict[Hashable, dict[Watcher, None]] = {}
        self._order = 0
        self._sweep_at = SWEEP_WAITERS_MIN
        self._cancelled = 0

    def __len__(self) -> int:
        return sum(map(self.count, self._by_key))

    def count(self, key: Hashable) -> int:
        """The number of waiters of `key`."""
        waiters = self._by_key.get(key)
        return 0 if waiters is None else sum(not waiter.done for _, _, waiter in waiters)

    @property
    def next_deadline_ms(self) -> float | None:
        """The earliest deadline of all waiters; None if there are none."""
        while self._by_deadline and self._by_deadline[0][2].done:
            heapq.heappop(self._by_deadline)
        return self._by_deadline[0][0] if self._by_deadline else None

    def wait(
        self, key: Hashable, threshold: int, *, deadline_ms: float, complete: Callable[[Completion], None]
    ) -> Waiter:
        """Call `complete` once, when `advance(key, value)` reaches `threshold`, on `fail`, or at the deadline."""
        waiter = self.wait_until(deadline_ms, complete)
        waiter.key = key
        order = self._order
        waiters = self._by_key.get(key)
        if waiters is None:
            self._by_key[key] = [(threshold, order, waiter)]
        else:
            heapq.heappush(waiters, (threshold, order, waiter))
        return waiter

    def wait_until(self, deadline_ms: float, complete: Callable[[Completion], None]) -> Waiter:
        """Call `complete` once, at the deadline."""
        waiter = Waiter(None, complete)
        self._order += 1
        if len(self._by_deadline) >= self._sweep_at:
            self._by_deadline = [entry for entry in self._by_deadline if not entry[2].done]
            heapq.heapify(self._by_deadline)
            self._sweep_at = max(SWEEP_WAITERS_MIN, 2 * len(self._by_deadline))
        heapq.heappush(self._by_deadline, (deadline_ms, self._order, waiter))
        return waiter

    def cancel(self, waiter: Waiter) -> None:
        """Remove a waiter without completing it; no effect if it is done."""
        if waiter.done:
            return
        waiter.complete = None
        self._cancelled += 1
        if self._cancelled >= self._sweep_at:
            for key in list(self._by_key):
                self._forget_done(key)
            self._cancelled = 0

    def watch(self, key: Hashable, changed: Watcher) -> None:
        """Call `changed()` at every `advance` and `fail` of `key`, until `unwatch`.

        The callback must not call `watch` or `unwatch`.
        """
        self._watchers.setdefault(key, {})[changed] = None

    def unwatch(self, key: Hashable, changed: Watcher) -> None:
        """Stop calling `changed` for `key`. Do nothing if it does not watch that key."""
        watchers = self._watchers.get(key)
        if watchers is not None:
            watchers.pop(changed, None)
            if not watchers:
                del self._watchers[key]

    def advance(self, key: Hashable, value: int) -> None:
        """Report that `key` has reached `value`: call its watchers, and complete the waiters up to that threshold."""
        if (watchers := self._watchers.get(key)) is not None:
            for changed in watchers:
                changed()
        waiters = self._by_key.get(key)
        if waiters is None:
            return
        reached = []
        while waiters and (waiters[0][0] <= value or waiters[0][2].done):
            reached.append(heapq.heappop(waiters)[2])
        if not waiters:
            del self._by_key[key]
        self._complete(reached, WaitEnd.REACHED)

    def fail(self, key: Hashable, error: BaseException) -> None:
        """Complete all waiters of `key` with `error` (leadership lost, topic deleted)."""
        for changed in self._watchers.get(key, ()):
            changed()
        self._complete([waiter for _, _, waiter in sorted(self._by_key.pop(key, []))], error)

    def expire(self, now_ms: float) -> None:
        """Complete all waiters whose deadline has passed."""
        expired = []
        while self._by_deadline and (self._by_deadline[0][0] <= now_ms or self._by_deadline[0][2].done):
            expired.append(heapq.heappop(self._by_deadline)[2])
        try:
            self._complete(expired, WaitEnd.EXPIRED)
        finally:
            for key in {waiter.key for waiter in expired}:
                self._forget_done(key)

    def _forget_done(self, key: Hashable) -> None:
        waiters = [entry for entry in self._by_key.pop(key, []) if not entry[2].done]
        if waiters:
            heapq.heapify(waiters)
            self._by_key[key] = waiters

    @staticmethod
    def _complete(waiters: list[Waiter], completion: Completion) -> None:
        """Complete all these waiters, even if callbacks raise. Then raise the error, or a group of them."""
        failures: list[Exception] = []
        for waiter in waiters:
            complete, waiter.complete = waiter.complete, None
            if complete is not None:
                try:
                    complete(completion)
                except Exception as error:  # noqa: BLE001 - raised below
                    failures.append(error)
        if len(failures) > 1:
            raise ExceptionGroup("several waiters have failed", failures)
        if failures:
            raise failures[0]
