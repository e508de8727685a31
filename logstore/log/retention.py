"""Delete the oldest records of a log: by age, by size, or on request (DeleteRecords).

The log start moves in memory first and then in the checkpoint. After that the files are deleted in steps, oldest first
(`files/deletion.py`). Only committed records, which are below the high watermark, are deleted. Retention deletes whole
segments, and it rolls the log before it deletes the active segment. After a trim and on a full disk,
`logstore/shortening.py` also frees a part of a segment.

Sources: Kafka's `UnifiedLog.deleteOldSegments`, KIP-107.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from logstore.log.damage import forget_gaps, keep_producer_snapshot
from logstore.log.record_age import first_record_ms, newest_record_ms
from logstore.log.rolling import roll
from logstore.log_answers import OffsetOutOfRangeError
from logstore.segments.segments import close_segments
from logstore.storage import OUT_OF_DESCRIPTORS
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator, Mapping

    from logstore.files.disk import Disk
    from logstore.log.log_state import LogState
    from logstore.log_config import Retention
    from logstore.segments.segment import Segment


def expired_segments(log: LogState, now_ms: int) -> int:
    """Return how many of the oldest segments retention may delete. All of them are below the high watermark."""
    if not log.config.deletes_old_segments:
        return 0
    return segments_beyond(log, log.config.own_retention, now_ms, upper_offset=log.high_watermark)


def segments_beyond(log: LogState, retention: Retention, now_ms: int, *, upper_offset: int) -> int:
    """Return how many of the log's oldest segments can be deleted under `retention`.

    A segment can be deleted if it is too old, if the log has at least the retention size without it, or if it is wholly
    below the log start. In any case it must end at or below `upper_offset`.
    """
    return sum(1 for _ in _walk_beyond(log, retention, now_ms, upper_offset))


def _walk_beyond(log: LogState, retention: Retention, now_ms: int, upper_offset: int) -> Iterator[None]:
    """Yield once for each segment that `segments_beyond` counts. The first check of a segment's age reads its files."""
    age_ms, size_bytes = retention
    excess_bytes = log.size_bytes - size_bytes if size_bytes >= 0 else -1
    for segment in log.segments:
        if segment.next_offset > upper_offset or not segment.size_bytes:
            break
        excess_bytes -= segment.size_bytes
        is_kept = excess_bytes < 0 and segment.next_offset > log.log_start_offset
        if is_kept and (age_ms < 0 or now_ms - newest_record_ms(segment, log.config, now_ms) <= age_ms):
            break
        yield


def prepare_expiry(log: LogState, now_ms: int) -> Generator[None, None, None]:
    """Read the ages of the log's expired segments, and roll the log if all have expired. Yield after each step.

    `expire_segments` then has no files left to read or create. The log may change between two steps, which does no harm
    because nothing is deleted here. A read error is left to `expire_segments`, which meets it again.
    """
    if not log.config.deletes_old_segments:
        return
    walk = _walk_beyond(log, log.config.own_retention, now_ms, log.high_watermark)
    while not log.is_closed and log.disk.failure is None:
        try:
            next(walk)
        except StopIteration:
            _deletable_segments(log, now_ms)
            break
        except (RefusedError, OSError):
            break
        yield
    yield


def roll_if_old(log: LogState, now_ms: int) -> bool:
    """Close the active segment of a compacted log at its age, and return whether that was done (E1).

    The cleaner leaves the active segment alone, and on a quiet partition no append would ever close it. This happens
    at most once in `roll_ms`, because records with old timestamps would otherwise get a segment at every check.
    """
    active, roll_ms = log.segments.active, log.config.roll_ms
    if not log.config.compacts or active is None or not active.size_bytes:
        return False
    is_usable = not log.is_closed and log.damaged_from is None and log.disk.failure is None
    if not is_usable or abs(now_ms - log.compaction.rolled_ms) <= roll_ms:
        return False
    try:
        if now_ms - first_record_ms(active) <= roll_ms or not _try_roll(log):
            return False
    except (RefusedError, OSError):
        return False  # the next read or write reports the error
    log.compaction.rolled_ms = now_ms
    return True


def expire_segments(logs: Iterable[LogState], now_ms: int) -> int:
    """Apply retention to logs of one directory, with a single checkpoint for all of them. Return the bytes freed.

    The files go in later steps. This does not raise OSError. If descriptors or space are lacking, the next run
    continues the work. Any other error takes the directory offline (S19) and ends the run.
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
    """Prepare the deletion of the log's expired segments, and return how many of them can be deleted now.

    If the active segment has expired, the log is rolled, and that segment counts only if the roll succeeds. The
    producer state of the deleted segments is kept in a snapshot. After an error the result is 0.
    """
    try:
        count = expired_segments(log, now_ms)
        if count:
            _ = log.leader_epochs  # loading them may fail, so load them before anything changes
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
    """Move the log start up to `start_offset` in memory, and remove the segments below it from the log.

    Return the removed segments, whose files still exist. The last segment always stays.
    """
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
    log.disk.deletions.add(log.folder, close_segments(segments))
    if any(segment.gaps for segment in segments):
        forget_gaps(log)


def delete_records_before(log: LogState, offset: int) -> None:
    """Move the log start up to `offset` durably, and begin to delete the segments below it.

    Raise OFFSET_OUT_OF_RANGE if `offset` is above the high watermark. A tiered log is freed even if the disk has no
    space for the checkpoint, because the quorum's metadata also has the start of such a log.
    """
    if _prepare_trim(log, offset):
        _trim(log.disk, {log: offset}, needs_checkpoint=not log.config.is_tiered)


def delete_records_together(offsets: Mapping[LogState, int]) -> dict[LogState, RefusedError | OSError]:
    """Do `delete_records_before` for each log, but let logs of a directory share a checkpoint. Return the errors.

    A checkpoint has a line for every log of its directory, so one for each log would take quadratic time.
    """
    errors: dict[LogState, RefusedError | OSError] = {}
    alike: dict[tuple[Disk, bool], dict[LogState, int]] = {}
    for log, offset in offsets.items():
        try:
            if _prepare_trim(log, offset):
                alike.setdefault((log.disk, log.config.is_tiered), {})[log] = offset
        except (RefusedError, OSError) as error:
            errors[log] = error
    for (disk, is_tiered), prepared in alike.items():
        try:
            _trim(disk, prepared, needs_checkpoint=not is_tiered)
        except (RefusedError, OSError) as error:
            errors |= dict.fromkeys(prepared, error)
    return errors


def _prepare_trim(log: LogState, offset: int) -> bool:
    """Check the new start, keep the state of the producers before it, and return whether the start must move."""
    if offset > log.high_watermark:
        raise OffsetOutOfRangeError(offset, earliest=log.log_start_offset, latest=log.high_watermark)
    if offset <= log.log_start_offset:
        return False
    active = log.segments.active
    if active is not None and active.size_bytes and offset == log.log_end_offset:
        # All records go. With a new active segment, the file of the present one can be deleted too.
        _try_roll(log)
    kept = next(log.segments.from_offset(offset), None)
    if kept is not None:
        keep_producer_snapshot(log, kept.base_offset)
    return True


def _trim(disk: Disk, offsets: Mapping[LogState, int], *, needs_checkpoint: bool) -> None:
    """Store the new starts of these logs of `disk`, and begin to delete. If storing raises, no start moves."""
    old_offsets = {log: log.log_start_offset for log in offsets}
    for log, offset in offsets.items():
        log.log_start_offset = offset
    try:
        disk.write_checkpoints(must_succeed=needs_checkpoint)
    except (RefusedError, OSError):
        for log, offset in old_offsets.items():
            log.log_start_offset = offset
        raise
    for log, offset in offsets.items():
        _delete_segments(log, _advance_log_start(log, offset))
