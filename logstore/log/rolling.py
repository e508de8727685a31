"""Roll a log: decide when the active segment is full, and start the next segment.

A segment is full when it reaches its size, its age by the records' timestamps, the size of its index, or 2^31 offsets,
as in Kafka's LogSegment.shouldRoll.

A segment that begins without a timestamp ages by its file's time (E2), which each append renews. So it also ends before
the first append that has a timestamp. The next segment begins with that append, so alternating producers cause no
further rolls.

The old segment is synced before the new segment gets a byte. Otherwise a power failure could tear the old segment and
keep the new one, which recovery would take for damage (S18) although no acknowledged record was lost.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from logstore.files.disk import descriptor_refusal, read_refusal
from logstore.log.damage import known_producers
from logstore.log_config import LARGE_SEGMENT_BYTES
from logstore.segments.batch_walk import OFFSET_SPAN
from logstore.segments.segment import NO_TIMESTAMP
from logstore.segments.segments import discard_segments
from logstore.storage import OUT_OF_DESCRIPTORS

if TYPE_CHECKING:
    from collections.abc import Callable

    from logstore.log.log_state import LogState
    from logstore.log_config import LogConfig
    from logstore.segments.segment import Segment


def must_roll(segment: Segment, config: LogConfig, size_bytes: int, timestamp_ms: int, next_offset: int) -> bool:
    """Return whether an append must go into a new segment instead of `segment`.

    The append has `size_bytes` and the timestamp `timestamp_ms`, and its offsets end before `next_offset`.
    """
    if not segment.size_bytes:
        return next_offset - segment.base_offset >= OFFSET_SPAN
    if segment.size_bytes + size_bytes > config.roll_bytes or next_offset - segment.base_offset >= OFFSET_SPAN:
        return True
    try:
        first_ms = segment.first_timestamp_ms
    except OSError as error:
        raise read_refusal(segment.file.path, error) from error
    is_large = segment.size_bytes > LARGE_SEGMENT_BYTES
    roll_ms = min(config.roll_ms, config.large_roll_ms) if is_large else config.roll_ms
    is_old = NO_TIMESTAMP < first_ms < timestamp_ms - roll_ms
    begins_timed_batches = first_ms <= NO_TIMESTAMP < timestamp_ms
    if is_old or begins_timed_batches:
        return True
    index_entries_max = config.segment_index_bytes // segment.offset_index.ENTRY.size
    # Count the entries only if the segment is large enough to fill its index, because counting may need the disk.
    may_be_full = segment.size_bytes > index_entries_max * config.index_interval_bytes
    return may_be_full and len(segment.offset_index) >= index_entries_max


def roll(log: LogState, base_offset: int) -> Segment:
    """Start a new active segment at `base_offset`, and return it. The next sync makes its file durable."""
    old = log.segments.active
    if old is not None and old.base_offset == base_offset:
        return old
    if old is not None and not old.size_bytes:
        log.disk.attempt(partial(discard_segments, log.disk, log.segments.remove_from(old.base_offset)))
    elif old is not None:
        _seal(log, old, base_offset)
        if not log.producers.is_unused:
            known_producers(log)  # loads the state for the snapshot, and records any damage that it meets
            log.producers.take_snapshot(log.segments, base_offset)
            _seal_aborts(log, old)
    segment = log.new_segment(base_offset)
    log.segments.add(segment)
    return segment


def _seal(log: LogState, old: Segment, next_base_offset: int) -> None:
    """Sync the segment that stops being active, and wait for that sync.

    If descriptors are lacking, raise KAFKA_STORAGE_ERROR, so that the append is refused and the next append tries
    again. Any other error takes the directory offline.
    """
    disk = log.disk
    try:
        if old.next_offset < next_base_offset:
            # Entries that a power failure has left beyond the file would make this hole look like a lost end.
            old.offset_index.truncate_to_position(old.size_bytes)
            old.time_index.truncate_to_offset(old.next_offset - old.base_offset)
        old.flush_indexes()
        if log.recovery_point[1:] != (old.base_offset, old.size_bytes):
            handle = disk.open_files.handle(old.file)
            _sync(log, partial(disk.storage.fdatasync, handle))
            if log.has_unsynced_names or log.compaction.has_unsynced_names:
                _sync(log, partial(disk.storage.fsync_directory, log.folder))
    except OSError as error:
        if error.errno in OUT_OF_DESCRIPTORS:
            raise descriptor_refusal(error) from error
        disk.fail(error)
        raise
    log.sync_later(paths=[old.offset_index.path, old.time_index.path], directories=[])
    log.forget_unsynced([old])


def _sync(log: LogState, sync: Callable[[], None]) -> None:
    """Sync a segment or the folder. If that stops the log, refuse the append, which has written nothing yet."""
    if log.sync_failure is not None:
        log.check_writable()
    try:
        sync()
    except OSError as error:
        if error.errno in OUT_OF_DESCRIPTORS:
            raise
        log.on_sync_failed(error)
        if log.disk.failure is None:
            log.check_writable()
        raise


def _seal_aborts(log: LogState, old: Segment) -> None:
    """Write the abort index of the segment that was just sealed, unless the log has never had an abort.

    An index without entries is written too, because only the file proves that the segment has no aborts.
    """
    transactions = log.producers.transactions
    if transactions is not None and transactions.first_abort_offset >= 0:
        stable_offset = log.producers.stable_offset_at(old.next_offset)
        log.disk.attempt(partial(old.aborts.flush, old.next_offset, stable_offset=stable_offset))
        log.sync_later(paths=[old.aborts.path], directories=[])
