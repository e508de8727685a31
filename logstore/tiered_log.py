"""What a broker needs of a log whose older records are in a store: how much of it may be freed, and its producers.

A tiered log applies no retention by itself. Its leader computes an offset with this module, has the quorum commit that
offset, and then deletes the records before it (R1). A replica that starts at that offset gets the producer state from
the leader (S13). All functions may raise OSError and KAFKA_STORAGE_ERROR.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from logstore.files.disk import storage_refusal
from logstore.log.damage import note_damage
from logstore.log.log_mark import LogMark
from logstore.log.retention import segments_beyond
from logstore.producers.producer_state import ANYTHING_FORGOTTEN, ProducerState, SnapshotError
from logstore.producers.replay import BrokenHeadersError
from logstore.segments.batch_walk import BrokenBatchError
from logstore.shortening import find_expired_point

if TYPE_CHECKING:
    from collections.abc import Generator

    from logstore.log_config import Retention
    from logstore.partition_log import PartitionLog

LOADS_MAX: Final = 256
"""The most segments whose files one check of retention reads for their age, which takes about 20 ms."""


def retained_offset(log: PartitionLog, retention: Retention, now_ms: int, *, upper_offset: int, is_full: bool) -> int:
    """Return the first offset that `retention` keeps. It frees nothing from `upper_offset` or the high watermark on.

    Normally only whole segments are freed. If the disk `is_full`, the offset may lie within the first segment. The
    offset passes at most `LOADS_MAX` segments that are not loaded, and leaves the others to the next check.
    """
    log.disk.note_clock(now_ms)
    unloaded = (segment.base_offset for segment in log.segments if not segment.is_loaded)
    upper_offset = min(upper_offset, log.high_watermark, next(islice(unloaded, LOADS_MAX, None), upper_offset))
    offset = log.log_start_offset
    if count := segments_beyond(log, retention, now_ms, upper_offset=upper_offset):
        return max(offset, log.segments[count - 1].next_offset)
    point = find_expired_point(log, retention, now_ms, upper_offset=upper_offset) if is_full else None
    return offset if point is None else max(offset, point.offset)


def newest_ms_below(log: PartitionLog, offset: int) -> int:
    """Return the greatest timestamp of the segments that begin below `offset`, or -1 if there is none.

    A gap may hide a segment's greatest timestamp, so the time of its last write counts too (S18).
    """
    segments = (segment for segment in log.segments if segment.base_offset < offset)
    return max(
        (max(segment.max_timestamp_ms, segment.modified_ms if segment.gaps else -1) for segment in segments), default=-1
    )


def position_of(log: PartitionLog, offset: int) -> int:
    """Return the byte position of the batch with `offset` within its segment, or 0 if the search meets damage."""
    segment = next(log.segments.from_offset(offset), None)
    if segment is None or offset <= segment.base_offset:
        return 0
    try:
        head = segment.locate(offset) if offset < segment.next_offset else None
    except BrokenBatchError as broken:
        note_damage(log, segment, broken)
        return 0
    return segment.size_bytes if head is None else head.position


def bytes_from(log: PartitionLog, offset: int, position: int) -> int:
    """Return the size of the log from `offset` to its end.

    `position` must be `position_of(log, offset)`. It is an argument so that the caller can cache it.
    """
    return max(0, sum(segment.size_bytes for segment in log.segments.from_offset(offset)) - position)


def lacks_producers(log: PartitionLog) -> bool:
    """Whether the log is empty and does not know which producers wrote before its start."""
    if not 0 < log.log_start_offset == log.log_end_offset:
        return False
    state = log.known_producers()
    return state.forgotten_up_to == ANYTHING_FORGOTTEN and not state.entries


def producers_before(log: PartitionLog, offset: int) -> Generator[None, None, bytes]:
    """Build a snapshot of the producer state as it was at `offset`, and return its bytes as the generator's value.

    The generator yields after each step, so that the caller can do other work. It raises KAFKA_STORAGE_ERROR if the log
    was truncated or its start has moved meanwhile.
    """
    first = log.segments[0]
    mark = LogMark(log, first)
    start_offset = log.log_start_offset
    try:
        for state in log.producers.replay_in_steps(log.segments, offset):
            last = state
            yield
            if not mark.is_current or log.log_start_offset != start_offset:
                raise storage_refusal(f"the start of {log.name} has moved")
    except BrokenHeadersError as found:
        note_damage(log, found.segment, found.broken)
        raise
    except BrokenBatchError as broken:
        note_damage(log, first, broken)
        raise storage_refusal(f"{log.name} is damaged: {broken}") from None
    return last.render()


def adopt_producers(log: PartitionLog, snapshot: bytes) -> None:
    """Give an empty log the producer state at its start, from the leader's `snapshot`, and store it durably."""
    assert log.log_start_offset == log.log_end_offset, log
    try:
        state = ProducerState.parse(snapshot, now_ms=log.disk.uptime_ms)
    except SnapshotError as error:
        raise storage_refusal(f"the leader's producers of {log.name} can't be read: {error}") from None
    # A snapshot that knows no producer and may have forgotten any says no more than the empty log's own state.
    if state.entries or state.forgotten_up_to != ANYTHING_FORGOTTEN:
        log.producers.adopt(state, log.log_start_offset)
        log.disk.write_checkpoints(must_succeed=True)
