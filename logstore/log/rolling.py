"""Roll a log: decide when the active segment is full, and start the next one.

A segment is full by size, by age in record time, by its index, or by 2^31 offsets, as in Kafka's LogSegment.shouldRoll.
The old segment is synced before the new one gets a byte: otherwise a power cut could tear the old one and keep the new
one, which would count as damage (S18) although no acknowledged record was lost.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from logstore.files.disk import descriptor_refusal, read_refusal
from logstore.log.damage import known_producers
from logstore.segments.batch_walk import OFFSET_SPAN
from logstore.segments.segment import NO_TIMESTAMP
from logstore.segments.segments import discard_segments
from logstore.storage import OUT_OF_DESCRIPTORS

if TYPE_CHECKING:
    from logstore.log.log_state import LogState
    from logstore.log_config import LogConfig
    from logstore.segments.segment import Segment


def must_roll(segment: Segment, config: LogConfig, size_bytes: int, timestamp_ms: int, next_offset: int) -> bool:
    """Whether a batch of `size_bytes` that ends before `next_offset` belongs into a new segment."""
    if not segment.size_bytes:
        return next_offset - segment.base_offset >= OFFSET_SPAN
    if segment.size_bytes + size_bytes > config.roll_bytes or next_offset - segment.base_offset >= OFFSET_SPAN:
        return True
    try:
        if NO_TIMESTAMP < segment.first_timestamp_ms < timestamp_ms - config.roll_ms:
            return True
    except OSError as error:
        raise read_refusal(segment.file.path, error) from error
    index_entries_max = config.segment_index_bytes // segment.offset_index.ENTRY.size
    may_be_full = segment.size_bytes > index_entries_max * config.index_interval_bytes
    return may_be_full and len(segment.offset_index) >= index_entries_max


def roll(log: LogState, base_offset: int) -> Segment:
    """Start a new active segment at `base_offset`; the next sync covers it."""
    old = log.segments.active
    if old is not None and old.base_offset == base_offset:
        return old
    if old is not None and not old.size_bytes:
        log.disk.attempt(partial(discard_segments, log.disk, log.segments.remove_from(old.base_offset)))
    elif old is not None:
        _seal(log, old)
        if not log.producers.is_unused:
            known_producers(log)  # notes damage that hides a part of them
            log.producers.take_snapshot(log.segments, base_offset)
            _seal_aborts(log, old)
    segment = log.new_segment(base_offset)
    log.segments.add(segment)
    return segment


def _seal(log: LogState, old: Segment) -> None:
    """Sync the unsynced end of a segment. Without descriptors the append is refused, and the next one tries again."""
    disk = log.disk
    try:
        old.flush_indexes()
        if log.recovery_point[1:] != (old.base_offset, old.size_bytes):
            handle = disk.open_files.handle(old.file)
            disk.attempt(partial(disk.storage.fdatasync, handle))
            disk.storage.fsync_directory(log.folder)
    except OSError as error:
        if error.errno in OUT_OF_DESCRIPTORS:
            raise descriptor_refusal(error) from error
        disk.fail(error)
        raise
    log.sync_later(paths=[old.offset_index.path, old.time_index.path], directories=[])
    log.forget_unsynced([old])


def _seal_aborts(log: LogState, old: Segment) -> None:
    """Write the index of aborts of a synced segment; from the log's first abort on, an empty one too."""
    transactions = log.producers.transactions
    if transactions is not None and transactions.first_abort_offset >= 0:
        stable_offset = transactions.first_open_offset(old.next_offset)
        log.disk.attempt(partial(old.aborts.flush, old.next_offset, stable_offset=stable_offset))
        log.sync_later(paths=[old.aborts.path], directories=[])
