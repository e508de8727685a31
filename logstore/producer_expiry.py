"""Keeps the idempotent producers of a log directory within its memory budget, and forgets those that have expired.

Invariant (S13): a producer that this node has seen write within the last ten minutes is never forgotten for space, and
`early_eviction_ms` reports every producer that is forgotten before `producer.id.expiration.ms`. With the terms of
`producers/producer_table.py`:

- Above the budget, idle and stale entries shrink to their last batch. If that is not enough, the stale entries go, and
  then the entries that have been idle longest in the whole directory.
- At twice the budget in young entries, leaders refuse new producers (`Disk.producer_bytes_left`).
- Loaded entries never cause a refusal, so they need their own bound: a new node may copy a week of producers of all its
  logs in minutes. Above three times the budget, the logs with the most loaded entries lose their oldest.

Time is measured by `Disk.uptime_ms`, which grows only while the process runs (S20).
"""

from __future__ import annotations

import heapq
from collections import deque
from typing import TYPE_CHECKING, Final, NamedTuple

from logstore.producers.producer_table import NEVER, NO_TIME

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from logstore.files.checkpoints import PartitionKey
    from logstore.files.disk import Disk
    from logstore.partition_log import PartitionLog
    from logstore.producers.producer_table import ProducerTable

EXPIRATION_MS: Final = 86_400_000
BUDGET_BYTES: Final = 128 << 20
YOUNG_MS: Final = 600_000
"""How long a producer is safe after its last write. Kafka's clients give a batch up after two to five minutes."""
YOUNG_BUDGETS: Final = 2
LOADED_BUDGETS: Final = 3
"""More than `YOUNG_BUDGETS`, so that a node that restarts at its limit still keeps all that was young."""
LOADED_KEPT: Final = 1000
"""How many of its newest loaded producers a log keeps, however little memory is left."""
ENTRY_BYTES_MAX: Final = 400
EVICTION_GRAIN_MS: Final = 10_000
"""Producers whose last writes are this close count as equally old, so that a log can forget many of them at once."""
STEP_ENTRIES: Final = 2000
"""The work of one step, which takes about 2 ms. The visit of a log counts as `VISIT_ENTRIES` entries."""
VISIT_ENTRIES: Final = 4
CHECKED_LOGS_PER_S: Final = 100
CHECK_INTERVAL_S_MAX: Final = 10
"""The longest time between two checks.

A check visits every log, even on an idle node. So the interval grows by a second for each `CHECKED_LOGS_PER_S` logs, up
to this limit.
"""


class _Eviction(NamedTuple):
    idle_ms: int
    """How long the youngest producer of the latest eviction had been idle, or loaded."""
    write_ms: int
    """The latest time at which any evicted producer may have written."""


class ProducerExpiry:
    """Ages, shrinks and forgets the producers of one directory's logs in steps."""

    def __init__(self, disk: Disk, logs: Mapping[PartitionKey, PartitionLog]) -> None:
        self._disk = disk
        self._logs = logs
        self.expiration_ms = EXPIRATION_MS
        self._budget_bytes = BUDGET_BYTES
        self.size_bytes = 0
        """The memory that the directory's producers took at the last check."""
        self._checked_ms = 0
        self._ticks_ms = deque([0])
        """The uptimes since the last tick that is at least `YOUNG_MS` ago."""
        self._check: Iterator[int] | None = None
        self._eviction: _Eviction | None = None
        disk.producer_bytes_left = YOUNG_BUDGETS * BUDGET_BYTES

    def configure(self, *, expiration_ms: int, budget_bytes: int) -> None:
        self._disk.producer_bytes_left += YOUNG_BUDGETS * (budget_bytes - self._budget_bytes)
        self.expiration_ms = expiration_ms
        self._budget_bytes = budget_bytes

    @property
    def early_eviction_ms(self) -> int | None:
        """The idle time at which producers were last forgotten for space.

        None if no producer was forgotten that way, or if all such producers would have expired by now.
        """
        eviction = self._eviction
        if eviction is None:
            return None
        is_early = self._disk.uptime_ms - eviction.write_ms < self.expiration_ms
        return eviction.idle_ms if is_early else None

    def tick(self) -> None:
        """Do the first step of a check if one is due.

        Call this after each `Disk.tick`, and then `step` for as long as `has_work`.
        """
        uptime_ms = self._disk.uptime_ms
        # An entry has the time of the tick before its write, which is long ago if the process was paused. So an entry
        # is known to be old only if a later tick is old too.
        self._ticks_ms.append(uptime_ms)
        while self._ticks_ms[1] <= uptime_ms - YOUNG_MS:
            self._ticks_ms.popleft()
        interval_ms = 1000 * min(len(self._logs) // CHECKED_LOGS_PER_S, CHECK_INTERVAL_S_MAX)
        if self._check is None and uptime_ms - self._checked_ms >= interval_ms:
            self._checked_ms = uptime_ms
            self._check = self._check_all()
        self.step()

    @property
    def has_work(self) -> bool:
        return self._check is not None

    def step(self) -> None:
        """Continue the running check for about `STEP_ENTRIES` entries. The logs may change between two steps."""
        if self._check is None:
            return
        done = 0
        for count in self._check:
            done += count + VISIT_ENTRIES
            if done >= STEP_ENTRIES:
                return
        self._check = None

    def _check_all(self) -> Iterator[int]:
        """Apply all rules to all logs, and yield the number of entries after each piece of work."""
        tables = []
        for log in list(self._logs.values()):
            state = log.producers.state_in_memory
            if state is None:
                continue
            table = state.entries
            tables.append(table)
            while count := state.expire(self._disk.uptime_ms - self.expiration_ms, STEP_ENTRIES):
                yield count
            while count := table.age(self._ticks_ms[0], STEP_ENTRIES):
                yield count
            yield table.compact()
        self.size_bytes = sum(table.size_bytes for table in tables)
        if self.size_bytes > self._budget_bytes:
            yield from self._shrink(tables)
            yield from self._evict_oldest(tables, is_stale=True)
            yield from self._evict_oldest(tables, is_stale=False)
            yield from self._limit_loaded(tables)
        young_bytes = sum(table.young_bytes for table in tables)
        self._disk.producer_bytes_left = YOUNG_BUDGETS * self._budget_bytes - young_bytes
        self._note_evictions(tables)

    def _next_count(self) -> int:
        """Return how many entries to shrink or forget next: 0 within the budget, and never many more than needed."""
        excess_bytes = self.size_bytes - self._budget_bytes
        return min(excess_bytes // ENTRY_BYTES_MAX + 1, STEP_ENTRIES) if excess_bytes > 0 else 0

    def _shrink(self, tables: list[ProducerTable]) -> Iterator[int]:
        for table in tables:
            while count_max := self._next_count():
                before_bytes = table.size_bytes
                count = table.shrink(count_max)
                self.size_bytes -= before_bytes - table.size_bytes
                yield count
                if not count:
                    break

    def _evict_oldest(self, tables: list[ProducerTable], *, is_stale: bool) -> Iterator[int]:
        """Forget the stale or the idle producers of all logs, oldest first, until the budget is met."""
        oldest = [(table.oldest_ms(is_stale=is_stale), index) for index, table in enumerate(tables)]
        heapq.heapify(oldest)
        while count_max := self._next_count():
            time_ms, index = oldest[0]
            if time_ms == NEVER:
                return  # no log has such a producer left
            table = tables[index]
            before_bytes = table.size_bytes
            count = table.evict(time_ms + EVICTION_GRAIN_MS, count_max, is_stale=is_stale)
            self.size_bytes -= before_bytes - table.size_bytes
            heapq.heapreplace(oldest, (table.oldest_ms(is_stale=is_stale), index))
            self._note_evictions([table])
            yield count

    def _limit_loaded(self, tables: list[ProducerTable]) -> Iterator[int]:
        excess_bytes = sum(table.loaded_bytes for table in tables) - LOADED_BUDGETS * self._budget_bytes
        largest = [(-table.loaded_count, index) for index, table in enumerate(tables)]
        heapq.heapify(largest)
        while excess_bytes > 0 and largest:
            _, index = heapq.heappop(largest)
            table = tables[index]
            before_bytes = table.size_bytes
            count_max = min(table.loaded_count - LOADED_KEPT, table.loaded_count // 20, STEP_ENTRIES)
            count = table.evict_loaded(count_max)
            freed_bytes = before_bytes - table.size_bytes
            excess_bytes -= freed_bytes
            self.size_bytes -= freed_bytes
            if count:
                heapq.heappush(largest, (-table.loaded_count, index))
            yield count

    def _note_evictions(self, tables: list[ProducerTable]) -> None:
        write_ms = NO_TIME
        for table in tables:
            write_ms = max(write_ms, table.evicted_write_ms)
            table.evicted_write_ms = NO_TIME
        if write_ms != NO_TIME:
            earlier_ms = NO_TIME if self._eviction is None else self._eviction.write_ms
            self._eviction = _Eviction(idle_ms=self._disk.uptime_ms - write_ms, write_ms=max(write_ms, earlier_ms))
