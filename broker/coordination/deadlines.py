"""Keeps deadlines that are postponed often, such as the session timeouts of members.

Pure: the time is an argument. Postponing a deadline changes only an entry of a dict. The deadline's old entry stays in
the heap, and is queued again when its time has come. Invariant: each deadline has a heap entry at or before its time.
"""

import heapq
import itertools
from collections.abc import Hashable
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)


class Deadlines(Generic[Key]):
    """A set of deadlines with at most one for each key. Times are milliseconds of a monotonic clock."""

    __slots__ = ("_at_ms", "_heap", "_order", "_queued_ms")

    def __init__(self) -> None:
        self._at_ms: dict[Key, float] = {}
        self._queued_ms: dict[Key, float] = {}
        """The time of each key's valid heap entry, which is earlier than `_at_ms` if the deadline was postponed."""
        self._heap: list[tuple[float, int, Key]] = []
        self._order = itertools.count()

    def __contains__(self, key: Key) -> bool:
        return key in self._at_ms

    def __len__(self) -> int:
        return len(self._at_ms)

    @property
    def next_ms(self) -> float | None:
        """The time at which `pop_due` should be called next, or None if nothing is queued.

        No deadline is earlier than this time. The time may be too early if a deadline was postponed or cleared.
        """
        return self._heap[0][0] if self._heap else None

    def set(self, key: Key, at_ms: float) -> None:
        """Set or move the key's deadline."""
        self._at_ms[key] = at_ms
        queued_ms = self._queued_ms.get(key)
        if queued_ms is None or at_ms < queued_ms:
            self._queue(key, at_ms)

    def set_if_earlier(self, key: Key, at_ms: float) -> None:
        """Set the key's deadline, unless it has an earlier one."""
        self.set(key, min(at_ms, self._at_ms.get(key, at_ms)))

    def clear(self, key: Key) -> None:
        """Remove the key's deadline, if any."""
        self._at_ms.pop(key, None)

    def pop_due(self, now_ms: float) -> Key | None:
        """Remove the earliest deadline that has passed, and return its key. Return None if no deadline has passed."""
        while self._heap and self._heap[0][0] <= now_ms:
            queued_ms, _, key = heapq.heappop(self._heap)
            if self._queued_ms.get(key) != queued_ms:
                continue  # replaced by an earlier entry
            del self._queued_ms[key]
            at_ms = self._at_ms.get(key)
            if at_ms is None:
                continue
            if at_ms > queued_ms:
                self._queue(key, at_ms)
                continue
            del self._at_ms[key]
            return key
        return None

    def _queue(self, key: Key, at_ms: float) -> None:
        self._queued_ms[key] = at_ms
        heapq.heappush(self._heap, (at_ms, next(self._order), key))
