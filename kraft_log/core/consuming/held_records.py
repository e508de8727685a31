"""The records that a member of a group has polled and not yet committed. No I/O and no clock.

A record is first *polled*, then *in hand* while the application works on it, and then *finished* until it is committed.

Invariants:
- The records of a partition are handed out in their order, and only finished records are offered for a commit.
- Once a rebalance waits for the member, no further record is handed out, unless the application may need more records
  to reach its own commit (G5).
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, TypeAlias

from kraft_log._mutex import check_not_held, new_mutex

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from kraft_log.records import Record

Partition: TypeAlias = tuple[str, int]
Ranges: TypeAlias = dict[Partition, tuple[int, int]]
"""The finished but uncommitted records of each partition: their first offset, and the offset after the last."""


class HeldRecords:
    """The state that the application shares with the member's background work. Any thread may call its methods."""

    def __init__(self, *, auto_commit: bool) -> None:
        self.polled: deque[Record] = deque()
        self.in_hand: Sequence[Record] = ()
        self.finished: Ranges = {}
        self.must_release = False
        """Whether the group is rebalancing, and waits until this member gives up its partitions."""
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
    def is_empty(self) -> bool:
        """Whether every record that the member has polled is committed."""
        with self._mutex:
            return not (self.polled or self.in_hand or self.finished)

    @property
    def awaits_commit(self) -> bool:
        """Whether there are finished records that only the application may commit, by hand or in an atomic batch."""
        return bool(self.finished) and (self.is_in_batch or not self._auto_commit)

    def check_not_interrupted(self) -> None:
        """Raise RuntimeError in a signal handler that has interrupted a change of these records."""
        check_not_held(self._mutex)

    def add(self, records: Sequence[Record]) -> None:
        """Queue the records of a poll."""
        with self._mutex:
            self.polled.extend(records)

    def add_gap(self, partition: Partition, first: int) -> None:
        """Remember that the member has skipped a damaged or deleted range that begins at the offset `first`."""
        with self._mutex:
            self._skipped.setdefault(partition, []).append(first)

    def take(self, count: int, *, takes_fewer: bool) -> Sequence[Record]:
        """Hand out the next `count` records, or with `takes_fewer` as many as there are. The result may be empty."""
        with self._mutex:
            polled = self.polled
            if not polled or (self.must_release and not self.awaits_commit):
                return ()
            if len(polled) < count and not (takes_fewer or self.must_release):
                return ()
            if self._auto_commit and not self.is_in_batch:
                self.is_void = False
            if count == 1:  # the usual case, in which a comprehension would be the largest cost
                self.in_hand = (polled.popleft(),)
            else:
                self.in_hand = [polled.popleft() for _ in range(min(count, len(polled)))]
            return self.in_hand

    def advance(self) -> Record | None:
        """Finish the record in hand and hand out the next, as `finish` and `take(1)` do, but in far fewer steps.

        It does so only if that record continues the finished ones of its partition, and nothing else needs attention.
        Otherwise it changes nothing, and returns None.
        """
        with self._mutex:
            polled = self.polled
            if len(self.in_hand) != 1 or not polled or self.must_release or self.is_void or self._skipped:
                return None
            done = self.in_hand[0]
            partition = done.topic, done.partition
            span = self.finished.get(partition)
            if span is None or done.offset < span[1]:
                return None
            # These lines make no call, so the exception of a signal handler can't come between them.
            self.finished[partition] = span[0], done.offset + 1
            record = polled[0]
            self.in_hand = (record,)
            del polled[0]
            return record

    def finish(self) -> None:
        """Mark the records in hand as finished."""
        with self._mutex:
            for earliest, latest in self._stretches_in_hand():
                partition = earliest.topic, earliest.partition
                start = self._start_of(earliest) if self._skipped else earliest.offset
                first, end = self.finished.get(partition, (start, start))
                # The member has lost the partition and got it back, so it has begun again at the committed offset.
                if earliest.offset < end:
                    first = start
                    self.is_void = self.is_in_batch
                self.finished[partition] = first, latest.offset + 1
            self.in_hand = ()

    def _stretches_in_hand(self) -> Iterator[tuple[Record, Record]]:
        """Yield the first and the last record of each stretch that has one partition and rising offsets.

        While the member knows of a gap, each record is a stretch of its own, because the gap may lie before it.
        """
        if not self.in_hand:
            return
        earliest = latest = self.in_hand[0]
        for record in self.in_hand[1:]:
            is_same_partition = record.partition == latest.partition and record.topic == latest.topic
            if not is_same_partition or record.offset <= latest.offset or self._skipped:
                yield earliest, latest
                earliest = record
            latest = record
        yield earliest, latest

    def _start_of(self, record: Record) -> int:
        """Return the record's offset, or the start of the gap before it, which an atomic commit must cover too."""
        partition = record.topic, record.partition
        skipped = self._skipped.pop(partition, [])
        if later := [first for first in skipped if first > record.offset]:
            self._skipped[partition] = later
        return min([record.offset, *skipped])

    def put_back(self) -> None:
        """Make the records in hand the next ones to be handed out. An open atomic batch decides about them itself."""
        with self._mutex:
            if not self.is_in_batch:
                self.polled.extendleft(reversed(self.in_hand))
                self.in_hand = ()

    def ranges(self) -> Ranges:
        """Return all finished records."""
        with self._mutex:
            return dict(self.finished)

    def positions(self) -> dict[Partition, int]:
        """Return the offset after the last polled record, for each partition that has uncommitted records."""
        with self._mutex:
            ends = {partition: end for partition, (_, end) in self.finished.items()}
            return ends | {
                (record.topic, record.partition): record.offset + 1 for record in (*self.in_hand, *self.polled)
            }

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
        """Drop the polled records and return True if a rebalance waits, and nothing is in hand or uncommitted."""
        with self._mutex:
            if not self.must_release or self.in_hand or self.finished:
                return False
            self.polled.clear()
            return True

    def forget(self, partitions: Collection[Partition] | None = None) -> None:
        """Drop all records of these partitions, or of all partitions, because the group will deliver them again."""

        def stays(partition: Partition) -> bool:
            return partitions is not None and partition not in partitions

        with self._mutex:
            in_hand = [record for record in self.in_hand if stays((record.topic, record.partition))]
            finished = {partition: span for partition, span in self.finished.items() if stays(partition)}
            self.is_void |= len(in_hand) < len(self.in_hand) or (self.awaits_commit and finished != self.finished)
            self.losses_count += finished != self.finished
            self.in_hand = in_hand
            self.finished = finished
            self.polled = deque(record for record in self.polled if stays((record.topic, record.partition)))
            self._skipped = {partition: firsts for partition, firsts in self._skipped.items() if stays(partition)}
