"""What a broker needs of a log whose older records are in a store: how much of it may be freed.

A tiered log applies no retention by itself. Its leader computes an offset with this module, has the quorum commit that
offset, and then deletes the records before it (R1). All functions may raise OSError and KAFKA_STORAGE_ERROR.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from logstore.log.damage import note_damage
from logstore.log.retention import segments_beyond
from logstore.segments.batch_walk import BrokenBatchError
from logstore.shortening import find_expired_point

if TYPE_CHECKING:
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
