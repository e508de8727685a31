"""The unfinished offsets of a queue, as runs of records in the same state. Pure, and the base of `SharePartition`.

A partition may have 100,000 delayed runs. So the runs of each state that a request looks for have an index of their
own, and no request walks through all runs (Q5).
"""

import math
from bisect import bisect_left, bisect_right
from heapq import heapify, heappop, heappush
from typing import Final, NamedTuple

from broker.groups.share.state import RecordState, StoredRange

NEVER_MS: Final = math.inf
AVAILABLE: Final = RecordState.AVAILABLE
ACQUIRED: Final = RecordState.ACQUIRED
BLOCKED: Final = RecordState.BLOCKED
DELAYED: Final = RecordState.DELAYED
REJECTED: Final = RecordState.REJECTED
EXHAUSTED: Final = RecordState.EXHAUSTED


class Lock(NamedTuple):
    """The lock on the records of one answer. No other lock of the queue ever has the same `epoch` and `number`."""

    epoch: int
    number: int
    member_id: str | None
    """The member of the share group that holds the lock, or None if an HTTP worker holds it."""
    duration_ms: int
    renews_first: bool = False
    """Whether the HTTP worker has promised to begin no job before it has renewed the job's lock."""


class Past(NamedTuple):
    """What this leader knows of a record's earlier deliveries. It is not stored, so the next leader knows nothing."""

    ordinary_count: int = 0
    """How many deliveries have ended in a failure that the worker has marked as ordinary."""
    lost_count: int = 0
    """How many deliveries were not counted, because their lock expired before its promised first renewal."""
    last_lock: Lock | None = None
    """The lock under which the record was given up, if it waits for its dead letter."""
    given_up_ms: float = NEVER_MS


NO_PAST: Final = Past()


class OffsetRun:
    """Unfinished records with consecutive offsets and the same state."""

    __slots__ = ("delivery_count", "due_ms", "end", "first", "is_stored", "lock", "locked_ms", "past", "state")

    def __init__(self, first: int, end: int, delivery_count: int) -> None:
        self.first = first
        self.end = end
        self.delivery_count = delivery_count
        self.state = AVAILABLE
        self.lock: Lock | None = None
        self.locked_ms = NEVER_MS
        """The time at which the worker got the records, or at which this leader loaded their stored lock."""
        self.due_ms = NEVER_MS
        """The time at which the run's lock or delay ends, or NEVER_MS if no such time is set."""
        self.is_stored = False
        """Whether the lock is stored, and so survives a change of leader. Only renewed HTTP locks are stored."""
        self.past = NO_PAST

    def stored(self, now_ms: float, wall_ms: int) -> StoredRange:
        """Return the stored form. A run whose lock ends with this leader is available, without that delivery."""
        first = self.first
        count = self.end - self.first
        delivery_count = self.delivery_count
        lock = self.lock
        if lock is not None and self.is_stored:
            return StoredRange(first, count, delivery_count, int(ACQUIRED), lock.duration_ms, lock.epoch, lock.number)
        if self.state is ACQUIRED:
            return StoredRange(first, count, delivery_count - 1, int(AVAILABLE))
        if self.state is BLOCKED:
            return StoredRange(first, count, delivery_count, int(AVAILABLE))
        wait_ms = max(0, math.ceil(self.due_ms - now_ms)) if self.state is DELAYED else 0
        due_at_ms = wall_ms + wait_ms if wait_ms else 0
        return StoredRange(first, count, delivery_count, int(self.state), wait_ms, due_at_ms=due_at_ms)


class OffsetRuns:
    """The runs in the order of their offsets, with their counts, their indexes and their changes.

    Offsets from `next_offset` on were never given out. Each lower offset is either in a run, or finished.
    """

    def __init__(self, next_offset: int) -> None:
        self.next_offset = next_offset
        self.unfinished_count = 0
        self.counts = [0] * len(RecordState)
        """The number of unfinished records in each state, indexed by `RecordState`."""
        self.due_ms = NEVER_MS
        """The time at which to call `expire`. No lock or delay ends before it, but the first may end later."""
        self.finished: list[range] = []
        """The offsets of the runs that were removed since `forget_changes`."""
        self._runs: list[OffsetRun] = []
        self._firsts: list[int] = []
        """The first offset of each run in `_runs`, in the same rising order, for binary searches."""
        self._locked: dict[OffsetRun, None] = {}
        self._dying: dict[OffsetRun, None] = {}
        self._available: list[int] = []
        """A heap with the first offset of each available run. An entry stays when its run changes."""
        self._delays: list[tuple[float, int]] = []
        """A heap with the end and the first offset of each delayed run. An entry stays when its run changes."""
        self._changed: dict[int, OffsetRun | None] = {}
        """The runs that have changed since `forget_changes`, by their first offset. A removed run is None."""

    @property
    def start_offset(self) -> int:
        """The first unfinished offset."""
        return self._firsts[0] if self._firsts else self.next_offset

    def run_from(self, offset: int) -> OffsetRun | None:
        """Return the run that has this offset, or else the next run if there is one."""
        index = bisect_left(self._firsts, offset)
        return self.run_at(offset) or (self._runs[index] if index < len(self._runs) else None)

    def run_at(self, offset: int) -> OffsetRun | None:
        """Return the run that has this offset, or None if the offset is finished or was never given out."""
        index = bisect_right(self._firsts, offset)
        return self._runs[index - 1] if index > 0 and offset < self._runs[index - 1].end else None

    def _first_available(self) -> OffsetRun:
        """Return the available run with the lowest offsets, of which there must be one."""
        while (run := self.run_at(self._available[0])) is None or run.state is not AVAILABLE:
            heappop(self._available)
        return run

    def _pop_due_delays(self, now_ms: float, count_max: int) -> list[OffsetRun]:
        """Return up to `count_max` delayed runs whose time has come. The caller must end their delays."""
        due: dict[OffsetRun, None] = {}
        while self._delays and self._delays[0][0] <= now_ms and len(due) < count_max:
            run = self.run_at(heappop(self._delays)[1])
            if run is not None and run.state is DELAYED and run.due_ms <= now_ms:
                due[run] = None
        return list(due)

    def _add(self, first: int, end: int, delivery_count: int) -> OffsetRun:
        """Append a run after all other runs, and return it. The caller must give it a state with `_set`."""
        run = self._changed[first] = OffsetRun(first, end, delivery_count)
        self._runs.append(run)
        self._firsts.append(first)
        self.counts[AVAILABLE] += end - first
        self.unfinished_count += end - first
        return run

    def _set(self, run: OffsetRun, state: RecordState, due_ms: float) -> None:
        """Put the run into `state` until `due_ms`, remove its lock, and update the counts."""
        self.counts[run.state] -= run.end - run.first
        self.counts[state] += run.end - run.first
        if run.state is ACQUIRED:
            del self._locked[run]
        run.state = state
        run.lock = None
        run.is_stored = False
        run.locked_ms = NEVER_MS
        self._changed[run.first] = run
        if state is ACQUIRED:
            self._locked[run] = None
        else:
            self._index(run)
        self._set_due(run, due_ms)

    def _index(self, run: OffsetRun) -> None:
        """Enter an available or a dying run in the index of its state."""
        if run.state is AVAILABLE:
            if self.counts[AVAILABLE] == run.end - run.first:
                self._available.clear()
            heappush(self._available, run.first)
        elif run.state >= REJECTED:
            self._dying[run] = None

    def _set_due(self, run: OffsetRun, due_ms: float) -> None:
        run.due_ms = due_ms
        self.due_ms = min(self.due_ms, due_ms)
        if run.state is DELAYED:
            heappush(self._delays, (due_ms, run.first))
            if len(self._delays) > 2 * len(self._runs):  # operators have ended or cancelled most of these delays
                self._delays = [(known.due_ms, known.first) for known in self._runs if known.state is DELAYED]
                heapify(self._delays)

    def _slice_runs(self, first: int, end: int) -> list[OffsetRun]:
        """Return the runs within the offsets [first, end), after splitting the runs that cross either bound."""
        if first >= end:
            return []
        index = self._divide_at(first)
        return self._runs[index : self._divide_at(end)]

    def _divide_at(self, offset: int) -> int:
        """Split the run that crosses `offset`, if any. Return the index of the first run at or after `offset`."""
        index = bisect_right(self._firsts, offset)
        if not index:
            return 0
        run = self._runs[index - 1]
        if run.first == offset:
            return index - 1
        if offset < run.end:
            rest = OffsetRun(offset, run.end, run.delivery_count)
            rest.state = run.state
            rest.lock = run.lock
            rest.due_ms = run.due_ms
            rest.is_stored = run.is_stored
            rest.locked_ms = run.locked_ms
            rest.past = run.past
            run.end = offset
            self._changed[run.first] = run
            self._changed[offset] = rest
            if run.state is ACQUIRED:
                self._locked[rest] = None
            elif run.state is DELAYED:
                heappush(self._delays, (rest.due_ms, offset))
            else:
                self._index(rest)
            self._runs.insert(index, rest)
            self._firsts.insert(index, offset)
        return index

    def _remove(self, runs: list[OffsetRun]) -> int:
        """Finish the runs; returns the number of their records."""
        count = 0
        for run in runs:
            index = bisect_right(self._firsts, run.first) - 1
            del self._runs[index], self._firsts[index]
            if run.state is ACQUIRED:
                del self._locked[run]
            elif run.state >= REJECTED:
                del self._dying[run]
            self._changed[run.first] = None
            self.finished.append(range(run.first, run.end))
            self.counts[run.state] -= run.end - run.first
            count += run.end - run.first
        self.unfinished_count -= count
        self._on_removed(runs)
        return count

    def _on_removed(self, runs: list[OffsetRun]) -> None:
        """React to the end of these runs."""
        raise NotImplementedError
