"""Bring a producer state up to date from the batch headers of a log.

Markers are read whole, and other batches only by their header. If a header is not what its producer would send next,
the CRC of the batch is checked, because a bit may have flipped (S13).

Where offsets are lost through damage (S18), any open transaction may have lost its marker, and the producer's next
marker may belong to another transaction. So the records of all open transactions up to there count as aborted (T1).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from logstore.producers.producer_entry import UNPLACED, ProducedBatch
from logstore.producers.producer_table import PRODUCERS_MAX
from logstore.segments.batch_walk import BrokenBatchError
from wire.errors import ErrorCode, RefusedError
from wire.markers import read_marker
from wire.record_batch import CONTROL_BIT, HEADER_BYTES, SEQUENCE_MAX, TRANSACTIONAL_BIT, RecordBatch

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from logstore.producers.producer_state import ProducerState
    from logstore.segments.aborted_transactions import Abort
    from logstore.segments.batch_walk import BatchHead
    from logstore.segments.gaps import Gap
    from logstore.segments.segment import Segment


class BrokenHeadersError(RefusedError):
    """A KAFKA_STORAGE_ERROR: the producer state can't be rebuilt, because a segment has newly found damage.

    The caller should record the damage as a gap, which the next replay skips.
    """

    def __init__(self, segment: Segment, broken: BrokenBatchError) -> None:
        super().__init__(ErrorCode.KAFKA_STORAGE_ERROR, f"{segment.file.path} is damaged: {broken}")
        self.segment = segment
        self.broken = broken


def note_batch(
    state: ProducerState,
    batch: RecordBatch | BatchHead,
    base_offset: int,
    last_offset: int,
    timestamp_ms: int,
    *,
    now_ms: int,
    is_young: bool = False,
) -> Abort | None:
    """Update `state` with a batch that has a producer id. Return the `Abort` if the batch aborts a transaction.

    For a marker, `batch` must be the whole RecordBatch. For other batches the header is enough. `is_young` says
    that the batch was written just now.
    """
    attributes = batch.attributes
    if attributes & CONTROL_BIT:
        assert isinstance(batch, RecordBatch)
        marker = read_marker(batch)
        if marker is None:
            return None
        return state.learn_marker(
            marker, offset=base_offset, timestamp_ms=timestamp_ms, now_ms=now_ms, is_young=is_young
        )
    last_sequence = (batch.base_sequence + last_offset - base_offset) & SEQUENCE_MAX
    produced = ProducedBatch(batch.base_sequence, last_sequence, base_offset, last_offset, timestamp_ms)
    if attributes & TRANSACTIONAL_BIT:
        state.learn_transactional(batch.producer_id, batch.producer_epoch, produced, now_ms=now_ms, is_young=is_young)
    else:
        state.learn(batch.producer_id, batch.producer_epoch, produced, now_ms=now_ms, is_young=is_young)
    return None


class Replay:
    """One pass over a log's batch headers that updates `state`, which must cover the batches below `start_offset`."""

    def __init__(self, state: ProducerState, start_offset: int, segments: Sequence[Segment], *, now_ms: int) -> None:
        self.state = state
        self.start_offset = start_offset
        self.batches = 0
        """The number of batches with a producer id that the pass has read."""
        self.aborts: list[Abort] = []
        self.skipped_gaps: list[Gap] = []
        self.guessed_end_offset = 0
        """The end of the last gap at which the pass has aborted transactions, or 0."""
        self._segments = segments
        self._now_ms = now_ms
        self._gaps = [gap for segment in segments for gap in segment.gaps if gap.offset < gap.next_offset]
        self._may_have_holes = any(segment.may_have_holes for segment in segments)

    def run(self, end_offset: int, end_position: int | None) -> None:
        """Update the state with the batches up to `end_offset`. Raises OSError, and BrokenHeadersError at new damage.

        If `end_position` is given, the last segment is read only up to that byte.
        """
        state, due_offset = self.state, self.start_offset
        # This is skipped if recovery begins its scan at or before the snapshot, and so has not reached it yet.
        if due_offset < end_offset or end_position is None:
            self._forget_removed_transactions(end_position)
        before: dict[int, tuple[Segment, BatchHead]] = {}
        for segment, head in _heads(self._segments, due_offset, end_offset, end_position):
            if head.base_offset > due_offset:
                state.accept_unknown_producers()
                self._pass_missing(due_offset, head.base_offset)
            due_offset = head.next_offset
            if head.size_bytes == HEADER_BYTES and head.producer_id < 0:
                state.note_hole(due_offset)  # it may be the placeholder of a producer's lost batch
            # A marker's outcome is in its record, so the header is not enough.
            is_marker = head.attributes & CONTROL_BIT
            batch: RecordBatch | BatchHead = _intact_batch(segment, head) if is_marker else head
            if not is_marker and not self._is_expected(head):
                _intact_batch(segment, head)
                # The flipped bit may also be in the producer's previous header, which set the expectation.
                if head.producer_id in before:
                    _intact_batch(*before[head.producer_id])
            if head.producer_id >= 0:
                if len(before) >= PRODUCERS_MAX:
                    before.clear()  # a whole log may have millions of producers
                before[head.producer_id] = segment, head
                self._keep(
                    note_batch(
                        state, batch, head.base_offset, due_offset - 1, head.max_timestamp_ms, now_ms=self._now_ms
                    )
                )
                self.batches += 1
        if due_offset < end_offset:
            self._pass_missing(due_offset, end_offset)

    def _pass_missing(self, offset: int, next_offset: int) -> None:
        gaps = [gap for gap in self._gaps if gap.offset < next_offset and offset < gap.next_offset]
        self.skipped_gaps += gaps
        if gaps or self._may_have_holes:
            self.state.note_hole(next_offset)
        self._abort_at_loss(offset, gaps)

    def _is_expected(self, head: BatchHead) -> bool:
        state, producer_id = self.state, head.producer_id
        uses_transactions = state.transactions is not None and (
            state.is_in_transaction(producer_id) or state.coordinator_writes(producer_id).marker_offset != UNPLACED
        )
        if uses_transactions != bool(head.attributes & TRANSACTIONAL_BIT):
            return False
        return state.expects(producer_id, head.producer_epoch, head.base_sequence)

    def _keep(self, abort: Abort | None) -> None:
        if abort is not None:
            self.aborts.append(abort)

    def _abort_at_loss(self, offset: int, gaps: list[Gap]) -> None:
        """Abort all open transactions if the missing offsets from `offset` on were lost and not compacted away.

        The lost batches may have included the markers of these transactions (T1).
        """
        transactions = self.state.transactions
        if transactions is None or (gaps and not any(self._may_hide_marker(gap) for gap in gaps)):
            return
        lost = [max(gap.offset, offset) for gap in gaps]
        if gaps and transactions.open:
            self.guessed_end_offset = gaps[-1].next_offset
        if lost or not self._may_have_holes:
            for producer_id in list(transactions.open):
                self._keep(transactions.end(producer_id, min(lost, default=offset), commits=False))

    def _may_hide_marker(self, gap: Gap) -> bool:
        segment = next(one for one in self._segments if one.base_offset == gap.segment_base_offset)
        return gap.markers_max(segment.read_at(HEADER_BYTES, gap.position)) > 0

    def _forget_removed_transactions(self, end_position: int | None) -> None:
        """Drop the transactions that are open in the snapshot, but have no batch left in the log before `start_offset`.

        This applies only if compaction or a deletion may have removed their markers too, in which case they would stay
        open for ever.
        """
        transactions, segments = self.state.transactions, self._segments
        if transactions is None or not segments:
            return
        if self._may_have_holes or self.start_offset < segments[0].base_offset:
            for producer_id, start in list(transactions.open.items()):
                heads = _heads(segments, start.offset, self.start_offset, end_position)
                if not any(head.producer_id == producer_id for _, head in heads):
                    transactions.forget(producer_id)


def _intact_batch(segment: Segment, head: BatchHead) -> RecordBatch:
    """Read a batch and check its CRC; raises BrokenHeadersError."""
    data = segment.read_at(head.size_bytes, head.position)
    if len(data) < head.size_bytes or not (batch := RecordBatch(data, 0)).crc_is_valid():
        raise BrokenHeadersError(segment, BrokenBatchError(head.position, "the CRC does not match the bytes"))
    return batch


def _heads(
    segments: Sequence[Segment], offset: int, end_offset: int, end_position: int | None
) -> Iterator[tuple[Segment, BatchHead]]:
    """Yield (segment, header) for the batches from `offset` to `end_offset`, and skip the known gaps.

    In the last segment the walk stops at `end_position`, because a torn write may follow there. Raise
    BrokenHeadersError at new damage.
    """
    for segment in segments if offset < end_offset else ():
        if segment.next_offset <= offset or segment.base_offset >= end_offset:
            continue
        end = end_position if segment is segments[-1] else None
        try:
            first = segment.locate(offset) if offset > segment.base_offset else None
            position, base_offset = (0, segment.base_offset) if first is None else (first.position, first.base_offset)
            if end is not None and position >= end:
                return
            for head in segment.heads(position, base_offset):
                if head.base_offset >= end_offset:
                    break
                if head.base_offset >= offset:
                    yield segment, head
                if head.next_offset >= end_offset or (end is not None and head.position + head.size_bytes >= end):
                    break
        except BrokenBatchError as broken:
            raise BrokenHeadersError(segment, broken) from broken
