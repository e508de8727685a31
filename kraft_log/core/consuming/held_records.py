"""The records that a member of a group has polled and not yet committed. No I/O and no clock.

A record is first *polled*, then *in hand* while the application works on it, and then *finished* until it is committed.
A request that may be a read-ahead does not finish the records in hand, but leaves them *deferred* until the next one.

Invariants:
- The records of a partition are handed out in their order, and only finished records are offered for a commit.
- Once a rebalance waits for the member, no further record is handed out, unless the application may need more records
  to reach its own commit (G5).
- A loop may take the next records by itself, without the lock (`lend`). Whatever reads or changes the state first ends
  that loan, and books the records that were taken. So a loan changes nothing in what is committed.
"""

from __future__ import annotations

import sys
from collections import deque
from itertools import repeat, starmap
from operator import call
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from kraft_log._mutex import check_not_held, new_mutex

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from kraft_log.core.consuming.runs import Run
    from kraft_log.records import Record

Partition: TypeAlias = tuple[str, int]
Ranges: TypeAlias = dict[Partition, tuple[int, int]]
"""The finished but uncommitted records of each partition: their first offset, and the offset after the last."""
LOAN_RECORDS_MAX: Final = 1000
"""A loan costs a little for each lent record, also if it ends before that record is taken."""
_has_gil: Final = getattr(sys, "_is_gil_enabled", lambda: True)


class _Loan(NamedTuple):
    """The first records of the next polled run, which a loop takes by itself. It needs a ticket for each record."""

    records_count: int
    tickets: Iterator[str]
    unused: list[str]
    """The tickets that were taken back."""


class HeldRecords:
    """The state that the application shares with the member's background work. Any thread may call its methods."""

    def __init__(self, *, auto_commit: bool) -> None:
        self._polled: deque[Run] = deque()
        self._in_hand: Sequence[Run] = ()
        self._may_be_unseen = False
        """Whether the records in hand were taken by a request that may be a read-ahead."""
        self._deferred: Sequence[Run] = ()
        self._finished: Ranges = {}
        self._must_release = False
        self._loan: _Loan | None = None
        self.is_in_batch = False
        """Whether an atomic batch is open. Records are then committed only together with that batch."""
        self.is_void = False
        """Whether a record that the application is about to commit will be delivered again, here or to another member.

        An atomic batch must then not be written, because the record's results would be written twice.
        """
        self.losses_count = 0
        """How often finished records were dropped without a commit."""
        self._auto_commit = auto_commit
        self._skipped: dict[Partition, list[int]] = {}
        """The first offset of each skipped range, damaged or deleted, that no finished record follows yet."""
        self._mutex = new_mutex()

    @property
    def polled(self) -> deque[Run]:
        self._end_loan()
        return self._polled

    @property
    def in_hand(self) -> Sequence[Run]:
        self._end_loan()
        return self._in_hand

    @property
    def deferred(self) -> Sequence[Run]:
        self._end_loan()
        return self._deferred

    @property
    def unfinished(self) -> Sequence[Run]:
        """The records that the application has taken and not finished, in the order in which it took them."""
        with self._mutex:
            return (*self.deferred, *self._in_hand)

    @property
    def finished(self) -> Ranges:
        self._end_loan()
        return self._finished

    @property
    def must_release(self) -> bool:
        """Whether the group is rebalancing, and waits until this member gives up its partitions."""
        return self._must_release

    @must_release.setter
    def must_release(self, is_due: bool) -> None:
        with self._mutex:
            self._end_loan()
            self._must_release = is_due

    @property
    def is_empty(self) -> bool:
        """Whether every record that the member has polled is committed."""
        with self._mutex:
            return not (self.polled or self.unfinished or self.finished)

    @property
    def awaits_commit(self) -> bool:
        """Whether there are earlier records that only the application may commit, by hand or in an atomic batch."""
        return bool(self.finished or self._deferred) and (self.is_in_batch or not self._auto_commit)

    def check_not_interrupted(self) -> None:
        """Raise RuntimeError in a signal handler that has interrupted a change of these records."""
        check_not_held(self._mutex)

    def add(self, runs: Sequence[Run]) -> None:
        """Queue the records of a poll. No run may be empty."""
        with self._mutex:
            self.polled.extend(runs)

    def add_gap(self, partition: Partition, first: int) -> None:
        """Remember that the member has skipped a damaged or deleted range that begins at the offset `first`."""
        with self._mutex:
            self._end_loan()
            self._skipped.setdefault(partition, []).append(first)

    def take(self, count: int, *, takes_fewer: bool, may_read_ahead: bool = False) -> Sequence[Run]:
        """Hand out the next `count` records, or with `takes_fewer` as many as there are. The result may be empty.

        Raises RuntimeError if records are in hand, because another caller has taken them since this one's `finish`.
        """
        with self._mutex:
            polled = self.polled
            if self._in_hand:
                raise RuntimeError("two tasks or threads wait for the records of one consumer: give each a consumer")
            if not polled or (self._must_release and not self.awaits_commit):
                return ()
            taken: list[Run] = []
            rest: list[Run] = []
            for run in polled:
                if len(run) >= count:
                    taken.append(run.part(0, count))
                    rest = [run.part(count)] if len(run) > count else []
                    break
                taken.append(run)
                count -= len(run)
            else:
                if not (takes_fewer or self._must_release):
                    return ()
            if self._auto_commit and not self.is_in_batch:
                self.is_void = False
            self._may_be_unseen = may_read_ahead
            # The exception of a signal handler must not come between these changes, so they are one call into C.
            changes = [(setattr, self, "_in_hand", taken), *[(polled.popleft,)] * len(taken), (polled.extendleft, rest)]
            deque(starmap(call, changes), maxlen=0)
            return taken

    def lend(self) -> Iterator[Record]:
        """Return an iterator over the next records in the run of the one record in hand, for a loop to take.

        Each step of it repeats the last request: it counts as `finish` or `defer`, and then `take(1)`. It ends as soon
        as anything else uses this object, and it is empty if something needs attention.
        """
        with self._mutex:
            polled = self.polled
            if len(self._in_hand) != 1 or not polled or self._must_release or self.is_void or not _has_gil():
                return iter(())
            if len(self._deferred) != int(self._may_be_unseen):
                return iter(())
            run = polled[0]
            partition = run.topic, run.partition
            _, finished_end = self._finished.get(partition, (0, 0))
            for done in (*self._deferred, *self._in_hand):
                if len(done) != 1 or done.fields is not run.fields or done.offset < finished_end:
                    return iter(())
            if partition in self._skipped:
                return iter(())
            count = min(len(run), LOAN_RECORDS_MAX)
            self._loan = _Loan(count, repeat(run.topic, count), [])
            return run.part(0, count).records(self._loan.tickets)

    def _end_loan(self) -> None:
        """Book the records that the loop has taken: they replace those in hand and those that are deferred.

        If the exception of a signal handler interrupts this method, the next call does all of it again.
        """
        if self._loan is None:
            return
        with self._mutex:
            loan: _Loan | None = self._loan
            if loan is None:
                return
            loan.unused.extend(loan.tickets)  # one call into C, during which the GIL keeps the loop from taking any
            if not (count := loan.records_count - len(loan.unused)):
                self._loan = None
                return
            run = self._polled[0]
            partition = run.topic, run.partition
            earlier = (*self._deferred, *self._in_hand)
            first, _ = self._finished.get(partition, (earlier[0].offset, 0))
            # The last record that is finished, then the one that is deferred if there is any, then the one in hand.
            indexes = range(count - len(earlier) - 1, count)
            done, *deferred, last = [earlier[at] if at < 0 else run.part(at, at + 1) for at in indexes]
            end = done.next_offset
            in_hand = [last]
            rest = run.part(count)
            # These lines make no call, so the exception of a signal handler can't come between them.
            self._finished[partition] = first, end
            self._deferred = deferred
            self._in_hand = in_hand
            self._polled[0] = rest
            if rest.start == rest.end:
                del self._polled[0]
            self._loan = None

    def finish(self) -> None:
        """Mark all records that the application has taken as finished."""
        with self._mutex:
            self._end_loan()
            self._add_finished((*self._deferred, *self._in_hand))
            self._deferred = self._in_hand = ()

    def defer(self) -> None:
        """Mark the deferred records as finished, and defer those in hand."""
        with self._mutex:
            self._add_finished(self.deferred)
            self._deferred = self._in_hand
            self._in_hand = ()

    def finish_seen(self) -> Sequence[Run]:
        """Do as `finish`, except for records that a read-ahead may have taken. Return those."""
        with self._mutex:
            if self._may_be_unseen:
                self._add_finished(self.deferred)
                self._deferred = ()
            else:
                self.finish()
            return self._in_hand

    def _add_finished(self, runs: Sequence[Run]) -> None:
        for run in runs:
            partition = run.topic, run.partition
            start = self._start_of(run) if self._skipped else run.offset
            first, end = self._finished.get(partition, (start, start))
            # The member has lost the partition and got it back, so it has begun again at the committed offset.
            if run.offset < end:
                first = start
                self.is_void = self.is_in_batch
            self._finished[partition] = first, run.next_offset

    def _start_of(self, run: Run) -> int:
        """Return the run's offset, or the start of the gap before it, which an atomic commit must cover too."""
        partition = run.topic, run.partition
        skipped = self._skipped.pop(partition, [])
        if later := [first for first in skipped if first >= run.next_offset]:
            self._skipped[partition] = later
        return min([run.offset, *skipped])

    def put_back(self) -> None:
        """Make the unfinished records the next ones to be handed out, unless an atomic batch is open."""
        with self._mutex:
            if not self.is_in_batch:
                self.polled.extendleft(reversed(self.unfinished))
                self._deferred = self._in_hand = ()

    def ranges(self) -> Ranges:
        """Return all finished records."""
        with self._mutex:
            return dict(self.finished)

    def positions(self) -> dict[Partition, int]:
        """Return the offset after the last polled record, for each partition that has uncommitted records."""
        with self._mutex:
            ends = {partition: end for partition, (_, end) in self.finished.items()}
            return ends | {(run.topic, run.partition): run.next_offset for run in (*self.unfinished, *self.polled)}

    def ranges_due(self) -> Ranges:
        """Return the finished records that the member may commit by itself."""
        with self._mutex:
            return {} if self.awaits_commit else dict(self.finished)

    def ranges_within(self, limits: Ranges) -> Ranges:
        """Return the finished records, without those after the ends of `limits`, which are earlier `ranges`."""
        return {
            partition: (first, min(end, limits[partition][1]))
            for partition, (first, end) in self.ranges().items()
            if partition in limits and first < limits[partition][1]
        }

    def mark_committed(self, ranges: Ranges) -> None:
        """Forget the finished records that these ranges cover."""
        with self._mutex:
            for partition, (_, committed) in ranges.items():
                _, end = self.finished.pop(partition, (0, 0))
                if end > committed:
                    self.finished[partition] = committed, end

    def prepare_release(self) -> bool:
        """Drop the polled records and return True if a rebalance waits, and nothing is in hand or can be committed.

        Deferred records do not hold the release up, because the request that would finish them may never come.
        """
        with self._mutex:
            if not self.must_release or self.in_hand or self.finished or self.awaits_commit:
                return False
            self.polled.clear()
            return True

    def forget(self, partitions: Collection[Partition] | None = None) -> None:
        """Drop all records of these partitions, or of all partitions, because the group will deliver them again."""

        def stays(partition: Partition) -> bool:
            return partitions is not None and partition not in partitions

        with self._mutex:
            in_hand = [run for run in self.in_hand if stays((run.topic, run.partition))]
            deferred = [run for run in self._deferred if stays((run.topic, run.partition))]
            finished = {partition: span for partition, span in self.finished.items() if stays(partition)}
            drops_unfinished = len(deferred) + len(in_hand) < len(self.unfinished)
            self.is_void |= drops_unfinished or (self.awaits_commit and finished != self.finished)
            self.losses_count += finished != self.finished
            self._deferred = deferred
            self._in_hand = in_hand
            self._finished = finished
            self._polled = deque(run for run in self._polled if stays((run.topic, run.partition)))
            self._skipped = {partition: firsts for partition, firsts in self._skipped.items() if stays(partition)}
