"""Deadlines that are postponed often, in a heap that is corrected lazily.

Time is an argument. Postponing a deadline changes one dict entry; the heap entry is renewed when the old time has come.
Invariant: each deadline has a heap entry at or before its time.
"""

import heapq
import itertools
from collections.abc import Hashable
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)


class Deadlines(Generic[Key]):
    """At most one deadline per key, in milliseconds of a monotonic clock."""

    __slots__ = ("_at_ms", "_heap", "_order", "_queued_ms")

    def __init__(self) -> None:
        self._at_ms: dict[Key, float] = {}
        self._queued_ms: dict[Key, float] = {}
        self._heap: list[tuple[float, int, Key]] = []
        self._order = itertools.count()

    def __contains__(self, key: Key) -> bool:
        return key in self._at_ms

    def __len__(self) -> int:
        return len(self._at_ms)

    @property
    def next_ms(self) -> float | None:
        """No deadline passes before this time, which may be too early; None if there are none."""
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
        """Remove and return the key of the earliest passed deadline; None if there is none."""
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
