"""The entries of one log's producers, in the order of their last writes, and which of them may be forgotten (S13).

Each entry is in one of four queues, oldest first, so that the work of forgetting depends only on how much is forgotten:

- *young*: this node saw the producer's last write as it happened, less than ten minutes ago. Never forgotten for space.
- *idle*: formerly young.
- *loaded*: read from a snapshot or from old batches less than ten minutes ago. The time of the write is unknown,
  because timestamps can't be trusted (S20), so the write may be recent.
- *stale*: formerly loaded. These are forgotten first.

A producer with an open transaction stays young or loaded, and is never forgotten (T1). All times are `Disk.uptime_ms`.
`logstore/producer_expiry.py` decides when the entries of a directory age, shrink and go.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from logstore.producers.producer_entry import ProducerEntry, can_shrink, shrink

if TYPE_CHECKING:
    from collections.abc import Container, Iterator

YOUNG_MAX: Final = 100_000
"""The number of young producers at which a log's leader refuses new producers."""
PRODUCERS_MAX: Final = 2 * YOUNG_MAX
"""How many of its newest producers a log keeps, also while it loads or catches up. Young producers stay in any case.

This bounds the time for copying, writing and loading a snapshot. It is above `YOUNG_MAX`, so that every producer that
is young at the leader survives a restart or a reassignment, even if the next leader admits as many again.
"""
OVERHEAD_BYTES: Final = 200
"""The memory of an entry besides its packed bytes: the object's header, the id, and its slots in the dictionaries."""
NEVER: Final = 2**62
NO_TIME: Final = -1


class ProducerTable:
    """The entries by producer id. Methods that work on many entries stop at `count_max`, and return their number."""

    def __init__(self, packed: dict[int, bytes], *, forgotten_up_to: int, now_ms: int = 0) -> None:
        """Begin with these entries as loaded at `now_ms`. They must be in the order of their last offsets."""
        self.packed = packed
        self.forgotten_up_to = forgotten_up_to
        """The greatest producer id that the log may have forgotten."""
        self.in_transaction: Container[int] = ()
        self.size_bytes = sum(map(len, packed.values())) + OVERHEAD_BYTES * len(packed)
        self.loaded_bytes = self.size_bytes
        self.young_bytes = 0
        self.evicted_write_ms = NO_TIME
        """The latest time of a producer that was forgotten for space. `ProducerExpiry` reads and resets it."""
        # Each queue has the time of the write or of the loading, by producer id.
        self._young: dict[int, int] = {}
        self._idle: dict[int, int] = {}
        self._loaded: dict[int, int] = dict.fromkeys(packed, now_ms)
        self._stale: dict[int, int] = {}
        self._shrinkable: dict[int, None] = {}
        """The idle and stale producers that have more than one batch."""
        self._removals = 0
        self._last_read: ProducerEntry | None = None
        """Kept because each append reads its producer's entry twice."""

    def __len__(self) -> int:
        return len(self.packed)

    def __contains__(self, producer_id: int) -> bool:
        return producer_id in self.packed

    def __iter__(self) -> Iterator[int]:
        return iter(self.packed)

    def __getitem__(self, producer_id: int) -> ProducerEntry:
        return ProducerEntry(self.packed[producer_id])

    def get(self, producer_id: int) -> ProducerEntry | None:
        packed = self.packed.get(producer_id)
        if packed is None:
            return None
        if self._last_read is None or self._last_read.packed is not packed:
            self._last_read = ProducerEntry(packed)
        return self._last_read

    def newest_ids(self, count_max: int) -> Iterator[int]:
        """Return the producers that have written last, newest first."""
        return islice(reversed(self.packed), count_max)

    @property
    def young_count(self) -> int:
        return len(self._young)

    @property
    def loaded_count(self) -> int:
        return len(self._loaded)

    def put(self, producer_id: int, packed: bytes, now_ms: int, *, is_young: bool) -> None:
        """Store the entry of the producer that has written the log's newest batch."""
        if producer_id in self.packed:
            self._remove(producer_id)
        elif len(self.packed) > PRODUCERS_MAX + PRODUCERS_MAX // 100:  # the margin lets a call forget many at once
            self._trim()
        self.packed[producer_id] = packed
        size_bytes = len(packed) + OVERHEAD_BYTES
        self.size_bytes += size_bytes
        if is_young:
            self._young[producer_id] = now_ms
            self.young_bytes += size_bytes
        else:
            self._loaded[producer_id] = now_ms
            self.loaded_bytes += size_bytes

    def _remove(self, producer_id: int) -> None:
        size_bytes = len(self.packed.pop(producer_id)) + OVERHEAD_BYTES
        self.size_bytes -= size_bytes
        if producer_id in self._young:
            del self._young[producer_id]
            self.young_bytes -= size_bytes
        elif producer_id in self._loaded:
            del self._loaded[producer_id]
            self.loaded_bytes -= size_bytes
        else:
            del (self._idle if producer_id in self._idle else self._stale)[producer_id]
            self._shrinkable.pop(producer_id, None)

    def _oldest(self, queue: dict[int, int], before_ms: int, count_max: int) -> list[int]:
        """Return the first producers of a queue whose time is before `before_ms`, and that have no open transaction."""
        found: list[int] = []
        for producer_id, time_ms in queue.items():
            if time_ms >= before_ms or len(found) >= count_max:
                break
            if producer_id not in self.in_transaction:
                found.append(producer_id)
        return found

    def age(self, before_ms: int, count_max: int) -> int:
        """Make the young producers from before `before_ms` idle, and the loaded ones stale."""
        young = self._oldest(self._young, before_ms, count_max)
        loaded = self._oldest(self._loaded, before_ms, count_max - len(young))
        self.young_bytes -= self._move(young, self._young, self._idle)
        self.loaded_bytes -= self._move(loaded, self._loaded, self._stale)
        return len(young) + len(loaded)

    def _move(self, producer_ids: list[int], source: dict[int, int], target: dict[int, int]) -> int:
        """Move producers to a later queue, and return the size of their entries."""
        size_bytes = 0
        for producer_id in producer_ids:
            target[producer_id] = source.pop(producer_id)
            packed = self.packed[producer_id]
            size_bytes += len(packed) + OVERHEAD_BYTES
            if can_shrink(packed):
                self._shrinkable[producer_id] = None
        self._removals += len(producer_ids)
        return size_bytes

    def shrink(self, count_max: int) -> int:
        """Reduce idle and stale entries to their last batch."""
        producer_ids = list(islice(self._shrinkable, count_max))
        for producer_id in producer_ids:
            del self._shrinkable[producer_id]
            packed = self.packed[producer_id]
            self.packed[producer_id] = smaller = shrink(packed)
            self.size_bytes -= len(packed) - len(smaller)
        return len(producer_ids)

    def expire(self, before_ms: int, count_max: int) -> int:
        """Forget the producers whose time is before `before_ms`, in all queues."""
        count = 0
        for queue in (self._stale, self._idle, self._loaded, self._young):
            if queue:
                count += self._forget(self._oldest(queue, before_ms, count_max - count))
        return count

    def oldest_ms(self, *, is_stale: bool) -> int:
        """Return the time of the first stale or idle producer, or NEVER if there is none."""
        return next(iter((self._stale if is_stale else self._idle).values()), NEVER)

    def evict(self, before_ms: int, count_max: int, *, is_stale: bool) -> int:
        """Forget stale or idle producers from before `before_ms`, to free memory."""
        return self._evict(self._stale if is_stale else self._idle, before_ms, count_max)

    def evict_loaded(self, count_max: int) -> int:
        """Forget the loaded producers with the lowest offsets, although they may have written recently."""
        return self._evict(self._loaded, NEVER, count_max)

    def _trim(self) -> None:
        for queue in (self._stale, self._idle, self._loaded):
            if queue:
                self._evict(queue, NEVER, len(self.packed) + 1 - PRODUCERS_MAX)

    def _evict(self, queue: dict[int, int], before_ms: int, count_max: int) -> int:
        producer_ids = self._oldest(queue, before_ms, count_max)
        if producer_ids:
            self.evicted_write_ms = max(self.evicted_write_ms, queue[producer_ids[-1]])
        return self._forget(producer_ids)

    def _forget(self, producer_ids: list[int]) -> int:
        for producer_id in producer_ids:
            self._remove(producer_id)
            self.forgotten_up_to = max(self.forgotten_up_to, producer_id)
        self._removals += len(producer_ids)
        return len(producer_ids)

    def compact(self) -> int:
        """Copy the dictionaries if most of their slots are unused, because a deletion frees no slot in Python.

        Return the number of entries that were copied.
        """
        if self._removals * 2 <= len(self.packed):
            return 0
        self._removals = 0
        self.packed = dict(self.packed)
        self._shrinkable = dict(self._shrinkable)
        self._young = dict(self._young)
        self._idle = dict(self._idle)
        self._loaded = dict(self._loaded)
        self._stale = dict(self._stale)
        return len(self.packed)
