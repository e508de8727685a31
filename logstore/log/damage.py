"""Find and record damage, which is bytes of a log that are neither an intact batch nor a torn write (S18).

Each damaged range becomes a `Gap` of its segment. The gaps are stored in a file, so that a restart does not mistake
damage for a torn write. A damaged log refuses appends, but serves the records before and after its gaps.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from logstore.files.disk import storage_refusal
from logstore.producers.replay import BrokenHeadersError
from logstore.segments.batch_walk import BrokenBatchError
from logstore.segments.gaps import Gap, next_intact, save_gaps

if TYPE_CHECKING:
    from collections.abc import Iterable

    from logstore.log.log_state import LogState
    from logstore.producers.producer_state import ProducerState
    from logstore.producers.transactions import Transactions
    from logstore.segments.segment import Segment


def note_damage(log: LogState, segment: Segment, broken: BrokenBatchError) -> None:
    """Record the damage that a read has met as a gap of the segment, and make the log refuse appends.

    The segment is read again to find the extent of the damage. Raise KAFKA_STORAGE_ERROR if that read finds no damage.
    """
    log.forget_reads()
    gap = find_gap(segment, broken, end_offset=segment.next_offset, max_message_bytes=log.config.max_message_bytes)
    add_gaps([segment], [gap])
    segment.rebuild_indexes()
    mark_damaged(log, gap.offset)


def note_missing_end(log: LogState, segment: Segment) -> None:
    """Record the offsets that are missing at the end of a segment as a gap, and make the log refuse appends.

    In a log without holes, a segment that ends before the next segment begins has lost synced batches.
    """
    offset, size_bytes = segment.base_offset, segment.size_bytes
    for head in segment.heads(0, offset):
        offset = head.next_offset
    log.forget_reads()
    add_gaps([segment], [Gap(segment.base_offset, size_bytes, size_bytes, offset, segment.next_offset)])
    mark_damaged(log, offset)


def find_gap(segment: Segment, broken: BrokenBatchError, *, end_offset: int | None, max_message_bytes: int) -> Gap:
    """Return the gap for the damage that `broken` reports: from the first broken batch to the next intact batch.

    The function checks every CRC from the previous gap or the segment's start on, because a walk over headers often
    notices damage only one batch later. If no intact batch follows, the gap reaches to `end_offset`. That is None if
    the segment's end is unknown, and then no offsets count as lost. Raise KAFKA_STORAGE_ERROR if no batch is broken.
    """
    position, offset, end = 0, segment.base_offset, segment.size_bytes
    for gap in segment.gaps:
        if gap.end_position <= broken.position:
            position, offset = gap.end_position, gap.next_offset
        elif gap.position < end:
            end, end_offset = gap.position, gap.offset
    try:
        for at, batch in segment.batches(position, end, offset, end_offset):
            position, offset = at + batch.size_bytes, batch.next_offset
            if position > broken.position + max_message_bytes:
                break
    except BrokenBatchError:
        found = next_intact(segment.read_at, position, end, offset)
        end_position, next_offset = found or (end, offset if end_offset is None else end_offset)
        return Gap(segment.base_offset, position, end_position, offset, max(next_offset, offset))
    raise storage_refusal(f"{segment.file.path} reads differently each time ({broken}): check the disk")


def mark_damaged(log: LogState, offset: int, *, is_read_error: bool = False) -> None:
    """Make the log refuse appends, store its gaps, and call `on_damaged`. `offset` is where the damage begins.

    `is_read_error` says that the disk has refused a read, so that no wrong byte was seen.
    """
    log.is_only_unreadable = is_read_error and (log.damaged_from is None or log.is_only_unreadable)
    log.damaged_from = offset if log.damaged_from is None else min(log.damaged_from, offset)
    if log.disk.failure is None:
        try:
            save_gaps(log.disk.storage, log.folder, [gap for segment in log.segments for gap in segment.gaps])
        except OSError as error:
            log.disk.fail(error)
    if log.on_damaged is not None:
        log.on_damaged()


def forget_gaps(log: LogState) -> None:
    """Update `damaged_from` and the file of gaps after damaged parts of the log were removed. Raises OSError.

    The change is durable, because new batches may be written where the gaps were. A log that ends before its recovery
    point stays damaged, because it still lacks synced records.
    """
    if log.damaged_from is None or log.recovery_point.offset > log.log_end_offset:
        return
    gaps = [gap for segment in log.segments for gap in segment.gaps]
    log.damaged_from = gaps[0].offset if gaps else None
    log.disk.attempt(partial(save_gaps, log.disk.storage, log.folder, gaps))
    log.disk.attempt(partial(log.disk.storage.fsync_directory, log.folder))


def add_gaps(segments: Iterable[Segment], gaps: Iterable[Gap]) -> None:
    by_base = {segment.base_offset: segment for segment in segments}
    for gap in gaps:
        segment = by_base.get(gap.segment_base_offset)
        if segment is not None and gap not in segment.gaps:
            segment.gaps = tuple(sorted((*segment.gaps, gap)))


def known_producers(log: LogState) -> ProducerState:
    """Return the log's producer state, and load it if necessary.

    Raise KAFKA_STORAGE_ERROR if the disk can't read the state. If the cause is new damage, that is recorded first.
    """
    try:
        return log.producers.state(log.segments)
    except BrokenHeadersError as found:
        note_damage(log, found.segment, found.broken)
        raise


def known_transactions(log: LogState) -> Transactions | None:
    """Return the log's transactions, or None if it has none. Raise KAFKA_STORAGE_ERROR if the disk can't read them.

    Unlike `known_producers`, this records new damage and tries again, so that a damaged log stays readable.
    """
    while log.producers.has_transactions:
        try:
            return log.producers.state(log.segments).transactions
        except BrokenHeadersError as found:
            note_damage(log, found.segment, found.broken)
    return None


def keep_producer_snapshot(log: LogState, base_offset: int) -> None:
    """Call `LogProducers.keep_snapshot` before segments are deleted, and record any damage that the call meets."""
    try:
        log.producers.keep_snapshot(log.segments, base_offset)
    except BrokenHeadersError as found:
        note_damage(log, found.segment, found.broken)
        raise
