"""Copy the producer state at the start of a leader's log to a replica that begins an empty log there (S13).

All functions may raise OSError and KAFKA_STORAGE_ERROR.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from logstore.files.disk import storage_refusal
from logstore.log.damage import note_damage
from logstore.log.log_mark import LogMark
from logstore.log.truncation import begin_with_producers
from logstore.producers.producer_state import ProducerState, SnapshotError
from logstore.producers.replay import BrokenHeadersError
from logstore.segments.batch_walk import BrokenBatchError

if TYPE_CHECKING:
    from collections.abc import Generator

    from logstore.partition_log import PartitionLog


def lacks_producers(log: PartitionLog) -> bool:
    """Whether the log is empty and does not know which producers wrote before its start."""
    return 0 < log.log_start_offset == log.log_end_offset and log.known_producers().knows_nothing


def producers_before(log: PartitionLog, offset: int) -> Generator[None, None, bytes]:
    """Build a snapshot of the producers of all batches that end before `offset`, and return it as the final value.

    The generator yields after each step, so that the caller can do other work. It raises KAFKA_STORAGE_ERROR if the log
    was truncated or has lost its first segment meanwhile.
    """
    first = log.segments[0]
    mark = LogMark(log, first)
    end_offset = _start_of_batch(log, offset)
    try:
        for state in log.producers.replay_in_steps(log.segments, end_offset):
            last = state
            yield
            if not mark.is_current:
                raise storage_refusal(f"the start of {log.name} has moved")
    except BrokenHeadersError as found:
        note_damage(log, found.segment, found.broken)
        raise
    except BrokenBatchError as broken:
        note_damage(log, first, broken)
        raise storage_refusal(f"{log.name} is damaged: {broken}") from None
    is_overtaken = offset < log.log_start_offset
    if is_overtaken and not log.gaps and not log.producers.is_unused:
        # The replica must ask again for the new start. That replay continues from here, or it might never be in time.
        log.producers.add_snapshot(end_offset, last)
    return last.render()


def _start_of_batch(log: PartitionLog, offset: int) -> int:
    """Return the base offset of the batch that holds `offset`, which a follower copies whole, or else `offset`."""
    segment = next(log.segments.from_offset(offset), None)
    if segment is None or not segment.base_offset < offset < segment.next_offset:
        return offset
    try:
        head = segment.locate(offset)
    except BrokenBatchError as broken:
        note_damage(log, segment, broken)
        raise storage_refusal(f"{log.name} is damaged: {broken}") from None
    return offset if head is None else min(offset, head.base_offset)


def adopt_producers(log: PartitionLog, snapshot: bytes) -> None:
    """Give an empty log the producer state at its start, from the leader's `snapshot`, and store it durably."""
    try:
        state = ProducerState.parse(snapshot, now_ms=log.disk.uptime_ms)
    except SnapshotError as error:
        raise storage_refusal(f"the leader's producers of {log.name} can't be read: {error}") from None
    begin_with_producers(log, state)
