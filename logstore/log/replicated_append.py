"""Check the batches that a follower appends, with the leader's offsets and epochs.

A batch is refused with CORRUPT_MESSAGE, before anything is written, if its CRC is wrong, its epoch is older than the
log's (S4), or its offset does not continue the log. Offsets have holes only after compaction, and in a copy
(`mirror.source`). The CRC does not cover the base offset, so a hole in any other log may be a flipped bit: the follower
accepts it when the leader, which checks its own data more strictly on a second read, sends the same hole again.
Invariant (S5): if compaction removed the first records of an epoch, the epoch starts here at the beginning of the hole,
at or before its true start. A later comparison then truncates too much rather than too little.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from logstore.segments.segment import PlacedBatch
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH
from wire.record_batch import iterate_batches

if TYPE_CHECKING:
    from logstore.log.log_state import LogState
    from wire.record_batch import RecordBatch


class ReplicatedBatches(NamedTuple):
    """Batches that continue the log, the first `size_bytes` of the buffer; `placed` is empty if there are none."""

    placed: list[PlacedBatch]
    batches: list[RecordBatch]
    epoch_starts: list[tuple[int, int]]
    """(epoch, start offset)"""
    size_bytes: int
    next_offset: int
    is_after_hole: bool


def start_of_whole_batch(log: LogState, buffer: bytes | bytearray | memoryview) -> int | None:
    """The base offset of the first batch if the log is empty and starts inside that batch; else None.

    This is how a follower starts when the leader's records were deleted up to there, since batches are sent whole.
    """
    if log.log_start_offset == log.log_end_offset:
        first = next(iterate_batches(buffer), None)
        if first is not None and first.base_offset < log.log_end_offset < first.next_offset and first.crc_is_valid():
            return first.base_offset
    return None


def check_replicated(log: LogState, buffer: bytearray | bytes | memoryview) -> ReplicatedBatches:
    """Return the whole batches of `buffer`; raises CORRUPT_MESSAGE if one does not continue the log."""
    epochs = log.leader_epochs
    epoch = epochs.latest if epochs.latest is not None else NO_EPOCH
    placed: list[PlacedBatch] = []
    batches: list[RecordBatch] = []
    starts: list[tuple[int, int]] = []
    position, offset, is_after_hole = 0, log.log_end_offset, False
    for batch in iterate_batches(buffer):
        if batch.base_offset < offset or batch.partition_leader_epoch < epoch or not batch.crc_is_valid():
            raise _refusal(log, batch, offset, epoch)
        if batch.base_offset > offset and not is_after_hole:  # once one is confirmed, the log may have any
            is_after_hole = True
            _check_hole(log, batch, offset, epoch)
        if batch.partition_leader_epoch != epoch:
            epoch = batch.partition_leader_epoch
            starts.append((epoch, offset))
        placed.append(PlacedBatch(position, batch.base_offset, batch.last_offset, batch.max_timestamp))
        batches.append(batch)
        position += batch.size_bytes
        offset = batch.next_offset
    return ReplicatedBatches(placed, batches, starts, position, offset, is_after_hole)


def _check_hole(log: LogState, batch: RecordBatch, offset: int, epoch: int) -> None:
    """Refuse a hole the first time, unless the log may have holes."""
    compaction = log.compaction
    if compaction.may_have_holes or log.config.compacts or log.config.mirror_source:
        return
    hole = offset, batch.base_offset
    if compaction.refused_hole != hole:
        compaction.refused_hole = hole
        raise _refusal(log, batch, offset, epoch)


def _refusal(log: LogState, batch: RecordBatch, offset: int, epoch: int) -> RefusedError:
    return RefusedError(
        ErrorCode.CORRUPT_MESSAGE,
        f"{log.name}: a fetched batch at offset {batch.base_offset}, epoch {batch.partition_leader_epoch},"
        f" is broken, or not at offset {offset} and epoch {epoch} or later",
    )
