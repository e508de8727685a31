"""Delete the oldest records of a log: by age, by size, or on request (DeleteRecords).

The log start moves in memory, then in the checkpoint, then the files are deleted, oldest first. Only committed records
(below the high watermark) are deleted. Retention deletes whole segments, and the active one only after a roll; on a
full disk `logstore/shortening.py` frees parts of one. Sources: Kafka's `UnifiedLog.deleteOldSegments`, KIP-107.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import TYPE_CHECKING

from logstore.log.damage import forget_gaps, keep_producer_snapshot
from logstore.log.record_age import newest_record_ms
from logstore.log.rolling import roll
from logstore.log_answers import OffsetOutOfRangeError
from logstore.segments.segments import discard_segments
from logstore.storage import OUT_OF_DESCRIPTORS
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from logstore.log.log_state import LogState
    from logstore.log_config import Retention
    from logstore.segments.segment import Segment


def expired_segments(log: LogState, now_ms: int) -> int:
    """The number of segments that retention may delete; all of them are below the high watermark."""
    if not log.config.deletes_old_segments:
        return 0
    return segments_beyond(log, log.config.own_retention, now_ms, upper_offset=log.high_watermark)


def segments_beyond(log: LogState, retention: Retention, now_ms: int, *, upper_offset: int) -> int:
    """The number of first segments, all below `upper_offset`, that `retention` or the log's start lets go."""
    age_ms, size_bytes = retention
    surplus_bytes = log.size_bytes - size_bytes if size_bytes >= 0 else -1
    count = 0
    for segment in log.segments:
        if segment.next_offset > upper_offset or not segment.size_bytes:
            break
        surplus_bytes -= segment.size_bytes
        is_old = age_ms >= 0 and now_ms - newest_record_ms(segment, log.config, now_ms) > age_ms
        if not is_old and surplus_bytes < 0 and segment.next_offset > log.log_start_offset:
            break
        count += 1
    return count


def expire_segments(logs: Iterable[LogState], now_ms: int) -> int:
    """Apply retention to `logs`, all of one directory, with one checkpoint; returns the bytes freed.

    Does not raise OSError: without descriptors or space the next run continues, any other error takes the directory
    offline (S19) and ends the run.
    """
    removed: list[tuple[LogState, list[Segment]]] = []
    for log in logs:
        log.disk.note_clock(now_ms)
        count = _deletable_segments(log, now_ms)
        if log.disk.failure is not None:
            return 0
        if count:
            removed.append((log, _advance_log_start(log, log.segments[count].base_offset)))
    if not removed:
        return 0
    freed_bytes = 0
    with contextlib.suppress(OSError):  # the directory is offline
        removed[0][0].disk.write_checkpoints(must_succeed=False)
        for log, segments in removed:
            _delete_segments(log, segments)
            freed_bytes += sum(segment.size_bytes for segment in segments)
    return freed_bytes


def _deletable_segments(log: LogState, now_ms: int) -> int:
    """The number of segments that can be deleted now; includes the active one only if the log could roll."""
    try:
        count = expired_segments(log, now_ms)
        if count:
            _ = log.leader_epochs  # may fail, so read them before anything changes
    except RefusedError:
        return 0
    except OSError as error:
        if error.errno not in OUT_OF_DESCRIPTORS:
            log.disk.fail(error)
        return 0
    if count and count == len(log.segments) and not _try_roll(log):
        count -= 1
    try:
        if count:
            keep_producer_snapshot(log, log.segments[count].base_offset)
    except RefusedError:
        return 0
    return count


def _try_roll(log: LogState) -> bool:
    try:
        roll(log, log.log_end_offset)
    except (RefusedError, OSError):
        return False
    return True


def _advance_log_start(log: LogState, start_offset: int) -> list[Segment]:
    """Move the log start up to `start_offset` in memory; returns the segments below it, removed from the log."""
    log.log_start_offset = max(log.log_start_offset, start_offset)
    log.leader_epochs.truncate_from_start(log.log_start_offset)
    count = 0
    while count < len(log.segments) - 1 and log.segments[count + 1].base_offset <= log.log_start_offset:
        count += 1
    return log.segments.remove_first(count)


def _delete_segments(log: LogState, segments: list[Segment]) -> None:
    if not segments:
        return
    log.forget_unsynced(segments)
    log.disk.attempt(partial(discard_segments, log.disk, segments))
    if any(segment.gaps for segment in segments):
        forget_gaps(log)


def delete_records_before(log: LogState, offset: int) -> None:
    """Move the log start up to `offset`, durably; raises OFFSET_OUT_OF_RANGE above the high watermark.

    The quorum has the start of a tiered log, so that one is freed even if no byte is left for the checkpoint.
    """
    if offset > log.high_watermark:
        raise OffsetOutOfRangeError(offset, earliest=log.log_start_offset, latest=log.high_watermark)
    if offset <= log.log_start_offset:
        return
    active = log.segments.active
    if active is not None and active.size_bytes and offset == log.log_end_offset:
        _try_roll(log)
    kept = next(log.segments.from_offset(offset), None)
    if kept is not None:
        keep_producer_snapshot(log, kept.base_offset)
    old_start_offset, log.log_start_offset = log.log_start_offset, offset
    try:
        log.disk.write_checkpoints(must_succeed=not log.config.is_tiered)
    except (RefusedError, OSError):
        log.log_start_offset = old_start_offset
        raise
    _delete_segments(log, _advance_log_start(log, offset))
