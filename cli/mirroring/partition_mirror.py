"""Decides what to fetch from one partition of the source, and what to write to its copy in this cluster. Pure.

A `PartitionMirror` begins at the end of the local log, and is replaced whenever that end is in doubt. So the command
needs no stored state.

Invariants:
- M1: each offset between `end_offset` and `position` is queued for writing, or has no committed record at the source,
  or was reported as lost or malformed. Nothing is queued until the source has shown that its log continues the copy.
- M3: queued batches have no producer id, and this cluster's leader stamps them with its own leader epoch.
- M4: a group's offset is capped at `end_offset`, up to which all in-sync replicas have the log.
"""

from bisect import bisect_right
from collections import deque
from typing import Final, NamedTuple

from broker.backups.append_limits import BATCHES_MAX, OFFSET_SPAN_MAX, append_runs
from broker.replication.fetched import Fetched, visible_batches
from broker.transactions.batch_stamps import without_producers
from logstore.log_answers import LogSlice
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH
from wire.messages.fetch import PartitionData
from wire.record_batch import Buffer, RecordBatch, iterate_batches
from wire.record_check import malformed_reason
from wire.record_filter import delete_horizon_ms

JOINED_BYTES_MAX: Final = 2 << 20
TAIL_OFFSETS: Final = 1_000
"""How many offsets at the end of the copy are compared with the source if compaction has changed the last batch."""
START_AGAIN: Final = "Nothing was deleted here; to copy the topic again, delete it here"


class StoppedError(Exception):
    """The partition can't be mirrored any further. The message says at which offset, and why."""


class Fingerprint(NamedTuple):
    """The facts about a batch that are compared to decide whether two logs have the same batch."""

    base_offset: int
    next_offset: int
    is_marker: bool
    crc: int | None
    """The CRC that the batch has without its producer id, or None if compaction has changed the batch."""

    @classmethod
    def of(cls, batch: RecordBatch) -> "Fingerprint":
        is_whole = batch.record_count == batch.last_offset_delta + 1 and delete_horizon_ms(batch) is None
        crc = RecordBatch(without_producers([batch]), 0).crc if is_whole else None
        return cls(batch.base_offset, batch.next_offset, batch.is_control, crc)


class Append(NamedTuple):
    """A write that appends batches of the source, at their own offsets and without their producer ids."""

    batches: bytearray
    base_offset: int
    end_offset: int
    batches_count: int
    records_count: int


class EndAt(NamedTuple):
    """A write that extends the log to `end_offset`, with a marker that readers skip."""

    end_offset: int


class StartAt(NamedTuple):
    """A write that deletes the records below `start_offset`, because the source has deleted them."""

    start_offset: int


Write = Append | EndAt | StartAt


class PartitionMirror:
    """Turns the source's fetch answers for one partition into a queue of writes for this cluster."""

    def __init__(self, *, start_offset: int, end_offset: int, last: Fingerprint | None) -> None:
        """Begin at the end of the local log, which must be committed up to `end_offset`.

        `last` describes the log's last batch, if it has one. The source must confirm that batch before copying goes on.
        """
        self.start_offset = start_offset
        self.end_offset = end_offset
        self.position = end_offset
        """The next offset to read at the source."""
        self.last_epoch: int = NO_EPOCH
        """The source's leader epoch of the batch before `position`. Fetches name it to detect a truncation."""
        self.queued_bytes = 0
        """The size of the queued appends, including the append that is being written."""
        self.stable_offset: int | None = None
        """The source's last stable offset, or None until the source has shown that its log continues the copy."""
        self.goal_min = 0
        """The lowest offset at which copying may stop.

        If compaction has removed a record before it was fetched, the newer record of that key lies below this offset.
        A copy that stopped earlier could lack the key altogether (M1).
        """
        self.needs_bounds = False
        """Whether the caller must read the source's earliest and latest offset, and pass them to `on_bounds`."""
        self.needs_tail = False
        """Whether the caller must read the local log from `tail_offset` on, and pass its batches to `on_tail`."""
        self._unconfirmed = last
        self._tail: list[Fingerprint] | None = None
        self._compared_offset = end_offset - 1
        """The next offset to compare with the source, as long as the source has not confirmed the copy."""
        self._source_start = 0
        self._source_end = 0
        self._queue: deque[Append] = deque()

    # ---- the source

    @property
    def fetch_offset(self) -> int:
        """The offset to fetch next. It is below `position` until the end of the copy has been compared."""
        if self._unconfirmed is None:
            return self.position
        return min(max(self._compared_offset, self._source_start), self.position - 1)

    def on_fetch(self, data: PartitionData, *, goal: int | None = None) -> None:
        """Queue the new committed batches from the answer to a fetch at `fetch_offset`.

        Batches that begin at `goal` or later are ignored, unless they are below `goal_min`. Raises StoppedError if the
        source's log has diverged from the copy, or if its next batch can't be copied.
        """
        if (diverging := data.diverging_epoch).end_offset >= 0:
            offset = min(diverging.end_offset, self.position - 1)
            raise self._diverged(f"has other records than were copied, from offset {offset} or earlier on")
        self._source_start = data.log_start_offset
        self._source_end = data.high_watermark
        self.needs_bounds = data.high_watermark < self.position
        if not (buffer := data.records):
            self.stable_offset = data.last_stable_offset if self._unconfirmed is None else None
            return
        assert isinstance(buffer, memoryview), "a decoded answer has one"
        batches = self._intact_batches(buffer, data.last_stable_offset)
        size_bytes = batches[-1].position + batches[-1].size_bytes if batches else 0
        aborted = tuple(
            (transaction.producer_id, transaction.first_offset) for transaction in data.aborted_transactions or ()
        )
        fetched = Fetched(LogSlice(buffer[:size_bytes], 0, 0), 0, 0, 0, aborted=aborted)
        committed = [batch for batch in visible_batches(fetched) if batch.record_count]
        if self._unconfirmed is not None and not self._confirm(self._unconfirmed, batches, committed):
            return
        self.stable_offset = data.last_stable_offset
        if goal is not None:
            if _lacks_records(batches, self.position, goal):
                self.goal_min = data.last_stable_offset
            goal = max(goal, self.goal_min)
        self._queue_batches(
            [
                batch
                for batch in committed
                if batch.next_offset > self.position and (goal is None or batch.base_offset < goal)
            ]
        )
        if read := [batch for batch in batches if goal is None or batch.base_offset < goal]:
            self._advance(read[-1])
        if goal is not None and len(read) < len(batches):  # the offsets up to the next batch are a hole
            self.position = max(self.position, goal)

    def on_bounds(self, start_offset: int, end_offset: int) -> range:
        """Take the source's earliest and latest offset, and skip ahead to the earliest if the copy is behind it.

        Returns the offsets that the source deleted before they were copied. Raises StoppedError if the source's log
        ends before `position`.
        """
        self.needs_bounds = False
        if end_offset < self.position:
            raise self._diverged(f"ends at offset {end_offset}, but was copied up to {self.position}")
        self._source_start = start_offset
        self._source_end = end_offset
        # A new copy begins wherever the source begins, so it has lost nothing.
        lost = range(self.position, start_offset) if self.position else range(0)
        if start_offset >= self.position:
            self.position = start_offset
            self.last_epoch = NO_EPOCH
            self._unconfirmed = None
        return lost

    def _intact_batches(self, buffer: Buffer, stable_offset: int) -> list[RecordBatch]:
        """Return the whole batches below the last stable offset, up to the first batch that is damaged or too old.

        Raises StoppedError for such a batch only when all intact batches before it have been read.
        """
        batches: list[RecordBatch] = []
        reason = None
        try:
            for batch in iterate_batches(buffer):
                if batch.next_offset > stable_offset:
                    break
                if not batch.crc_is_valid():  # a new CRC would hide the damage (S18)
                    reason = "a damaged batch: its CRC is wrong"
                    break
                batches.append(batch)
        except RefusedError as refused:
            is_old = refused.code is ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT
            reason = "a message format before Kafka 0.11: use MirrorMaker 2 for it" if is_old else "a damaged batch"
        if reason is not None and not (batches and batches[-1].next_offset > self.position):
            raise StoppedError(f"at offset {self.position} the source has {reason}")
        return batches

    def _confirm(self, last: Fingerprint, batches: list[RecordBatch], committed: list[RecordBatch]) -> bool:
        """Compare the last copied batch with the source's batch at that offset. Raises StoppedError if they differ.

        If compaction has removed or changed that batch, it proves too little, and the whole tail of the copy is
        compared too. Returns False if the comparison needs more answers.
        """
        self._compare_tail(batches, committed)
        theirs = next((batch for batch in batches if batch.next_offset >= last.next_offset), None)
        if theirs is None:
            return False
        is_there = theirs.base_offset < last.next_offset and theirs.record_count > 0
        if is_there:
            is_committed = any(batch.position == theirs.position for batch in committed)
            # The mirror copies no marker, aborted batch or malformed batch. If the copy ends at such a batch of the
            # source, it must end with a marker of its own.
            is_left_out = not is_committed or (last.is_marker and malformed_reason(theirs) is not None)
            if not (last.is_marker if is_left_out else _is_same(last, Fingerprint.of(theirs))):
                raise self._diverged(
                    f"has other records than were copied, from offset {last.base_offset} or earlier on"
                )
        if self._tail is None and (not is_there or None in (last.crc, Fingerprint.of(theirs).crc)):
            self.needs_tail = True
            return False
        self._unconfirmed = None
        self._tail = None
        self.needs_tail = False
        return True

    def _compare_tail(self, batches: list[RecordBatch], committed: list[RecordBatch]) -> None:
        """Raise StoppedError if a batch of the source shares an offset with a different batch of the copy's tail.

        A batch that only one side has proves nothing, because each side compacts its own log.
        """
        if not self._tail or not batches:
            return
        committed_offsets = {batch.base_offset for batch in committed}
        for theirs in batches:
            at = bisect_right(self._tail, theirs.base_offset, key=lambda ours: ours.next_offset)
            if at == len(self._tail) or not theirs.record_count or self._tail[at].base_offset >= theirs.next_offset:
                continue
            if theirs.base_offset not in committed_offsets or not _is_same(self._tail[at], Fingerprint.of(theirs)):
                offset = theirs.base_offset
                raise self._diverged(f"has other records than were copied, from offset {offset} or earlier on")
        self._compared_offset = batches[-1].next_offset

    def _queue_batches(self, batches: list[RecordBatch]) -> None:
        copied_to = self._queue[-1].end_offset if self._queue else self.end_offset
        if batches and batches[0].base_offset < copied_to:
            raise self._diverged(f"has other records than were copied, from offset {batches[0].base_offset} on")
        for run in append_runs(batches):
            joined = without_producers(run)
            records_count = sum(batch.record_count for batch in run)
            self._queue.append(Append(joined, run[0].base_offset, run[-1].next_offset, len(run), records_count))
            self.queued_bytes += len(joined)

    def _advance(self, last: RecordBatch) -> None:
        if last.next_offset >= self.position:
            self.position = last.next_offset
            self.last_epoch = last.partition_leader_epoch

    def _diverged(self, finding: str) -> StoppedError:
        """Drop the queued writes, and return the error for a source whose log differs from the copy."""
        self.stable_offset = None
        self._queue.clear()
        self.queued_bytes = 0
        return StoppedError(f"the source {finding}: it was truncated, as after an unclean election. {START_AGAIN}")

    # ---- this cluster

    @property
    def tail_offset(self) -> int:
        return max(self.start_offset, self.end_offset - TAIL_OFFSETS)

    def on_tail(self, tail: list[Fingerprint]) -> None:
        """Take the local log's batches from `tail_offset` on that have records. The next fetches compare them."""
        self.needs_tail = False
        # The markers are the mirror's own, so the source has something else at their offsets.
        self._tail = [ours for ours in tail if not ours.is_marker]
        if self._tail:
            self._compared_offset = self._tail[0].base_offset

    def next_write(self, *, evens_end_at: int | None = None) -> Write | None:
        """Return the next write to the local log, or None if there is nothing to write.

        After the write has succeeded, pass it to `on_written`. After a failure, drop this object. A promotion passes
        the source's final end as `evens_end_at`, because the local log must then end at the same offset.
        """
        if self.stable_offset is None:
            return None
        start = self._source_start
        if self.start_offset < min(start, self.end_offset):
            return StartAt(min(start, self.end_offset))
        if self.end_offset < start and self._has_no_record_at(start):
            # Otherwise a group that waits at the source's start would be capped at the lower end of this log. It would
            # be out of range later, when the start of this log moves up.
            return EndAt(start)
        if self._queue:
            return self._join_queued()
        if evens_end_at is not None and self.end_offset < evens_end_at <= self.position:
            return EndAt(evens_end_at)
        return None

    def _has_no_record_at(self, offset: int) -> bool:
        """Whether the source is known to have no uncopied batch that begins at or before `offset`."""
        if self._queue:
            return self._queue[0].base_offset > offset
        return self.position > offset or self.position == offset == self._source_end

    def _join_queued(self) -> Append:
        """Join the first queued appends into one append, and return it. It stays queued until `on_written`."""
        first = self._queue.popleft()
        parts = [first.batches]
        size_bytes = len(first.batches)
        while self._queue:
            following = self._queue[0]
            size_bytes += len(following.batches)
            batches_count = first.batches_count + following.batches_count
            span = following.end_offset - first.base_offset
            if size_bytes > JOINED_BYTES_MAX or batches_count > BATCHES_MAX or span > OFFSET_SPAN_MAX:
                break
            parts.append(self._queue.popleft().batches)
            records_count = first.records_count + following.records_count
            first = Append(first.batches, first.base_offset, following.end_offset, batches_count, records_count)
        if len(parts) > 1:
            first = first._replace(batches=bytearray().join(parts))
        self._queue.appendleft(first)
        return first

    def on_written(self, write: Write) -> None:
        if isinstance(write, StartAt):
            self.start_offset = write.start_offset
            return
        self.end_offset = write.end_offset
        if isinstance(write, Append) and self._queue:
            self.queued_bytes -= len(self._queue.popleft().batches)

    # ---- progress

    @property
    def lag(self) -> int | None:
        """The number of offsets below the source's last stable offset that are not copied yet, or None if unknown."""
        if self.stable_offset is None:
            return None
        return max(0, self.stable_offset - (self._queue[0].base_offset if self._queue else self.position))

    def capped(self, group_offset: int) -> int | None:
        """Return a group's offset at the source, lowered to the end of the copy if it is beyond that end (M4).

        Returns None until the source has shown that its log continues the copy.
        """
        return None if self.stable_offset is None else min(group_offset, self.end_offset)


def _lacks_records(batches: list[RecordBatch], offset: int, end_offset: int) -> bool:
    """Whether the batches skip an offset in this range, or one of those that begin in it has lost a record."""
    for batch in batches:
        if offset < min(batch.next_offset, end_offset):
            if batch.record_count < batch.next_offset - min(offset, batch.base_offset):
                return True
            offset = batch.next_offset
    return False


def _is_same(ours: Fingerprint, theirs: Fingerprint) -> bool:
    return ours[:3] == theirs[:3] and (ours.crc is None or theirs.crc is None or ours.crc == theirs.crc)
