"""Damage: bytes of a log that are neither an intact batch nor the torn tail of a crash (S18).

This module finds gaps and stores them, so that a restart does not mistake damage for a torn tail. A damaged log refuses
appends, and serves what lies before and after its gaps.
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
    """Find the broken batch that a reader met, add the gap, and refuse appends from now on.

    Raises KAFKA_STORAGE_ERROR if the second read finds no damage.
    """
    log.positions = None
    gap = find_gap(segment, broken, end_offset=segment.next_offset, max_message_bytes=log.config.max_message_bytes)
    add_gaps([segment], [gap])
    segment.rebuild_indexes()
    mark_damaged(log, gap.offset)


def note_missing_end(log: LogState, segment: Segment) -> None:
    """Add a gap for a segment that ends before the next one begins, in a log without holes: synced batches are lost."""
    offset, size_bytes = segment.base_offset, segment.size_bytes
    for head in segment.heads(0, offset):
        offset = head.next_offset
    log.positions = None
    add_gaps([segment], [Gap(segment.base_offset, size_bytes, size_bytes, offset, segment.next_offset)])
    mark_damaged(log, offset)


def find_gap(segment: Segment, broken: BrokenBatchError, *, end_offset: int | None, max_message_bytes: int) -> Gap:
    """Find the broken batch that `broken` reports; the gap reaches to `end_offset` if no intact batch follows.

    `end_offset` None: the segment's last offset is unknown, and no offsets count as lost. Checks every CRC up to there,
    since a header walk often stops one batch after the broken one. Raises KAFKA_STORAGE_ERROR if nothing is broken.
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


def mark_damaged(log: LogState, offset: int) -> None:
    log.damaged_from = offset if log.damaged_from is None else min(log.damaged_from, offset)
    if log.disk.failure is None:
        try:
            save_gaps(log.disk.storage, log.folder, [gap for segment in log.segments for gap in segment.gaps])
        except OSError as error:
            log.disk.fail(error)
    if log.on_damaged is not None:
        log.on_damaged()


def forget_gaps(log: LogState) -> None:
    """Remove gaps whose segments were deleted, durably, since new batches will be written there; raises OSError.

    Missing synced records stay missing.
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
    """Return the state of producers. Raises KAFKA_STORAGE_ERROR if the disk cannot read it, and notes damage."""
    try:
        return log.producers.state(log.segments)
    except BrokenHeadersError as found:
        note_damage(log, found.segment, found.broken)
        raise


def known_transactions(log: LogState) -> Transactions | None:
    """Return the log's transactions, also if it is damaged; None if it has none. Raises KAFKA_STORAGE_ERROR."""
    while log.producers.has_transactions:
        try:
            return log.producers.state(log.segments).transactions
        except BrokenHeadersError as found:
            note_damage(log, found.segment, found.broken)
    return None


def keep_producer_snapshot(log: LogState, base_offset: int) -> None:
    """See `LogProducers.keep_snapshot`; notes damage."""
    try:
        log.producers.keep_snapshot(log.segments, base_offset)
    except BrokenHeadersError as found:
        note_damage(log, found.segment, found.broken)
        raise
