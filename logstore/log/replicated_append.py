"""Check the batches that a follower appends, which already have the leader's offsets and epochs.

A batch is refused with CORRUPT_MESSAGE, before anything is written, if its CRC is wrong, its epoch is older than the
log's latest epoch (S4), or its offset does not continue the log.

Offsets have holes only after compaction and in a copied topic (`mirror.source`). In any other log a hole may be a
flipped bit, because the CRC does not cover the base offset. So the follower refuses such a hole once. The leader checks
its data more strictly on a second read, and if it sends the same hole again, the follower accepts it.

Invariant (S5): if a new epoch follows a hole, the follower lets it start at the beginning of the hole, because
compaction may have removed the epoch's first records. That is at or before the true start, so a later comparison of
logs truncates too much rather than too little.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from logstore.segments.segment import PlacedBatch
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH
from wire.placeholders import is_placeholder
from wire.record_batch import iterate_batches

if TYPE_CHECKING:
    from logstore.log.log_state import LogState
    from wire.record_batch import RecordBatch


@dataclass(slots=True)
class ReplicatedBatches:
    """The checked batches of a fetch answer, which are the first `size_bytes` of its buffer.

    `placed` is empty if the buffer has no whole batch.
    """

    placed: list[PlacedBatch]
    batches: list[RecordBatch]
    epoch_starts: list[tuple[int, int]]
    """The (epoch, start offset) of each leader epoch that begins in these batches."""
    size_bytes: int
    next_offset: int
    holes_end: int
    """The base offset of the last batch that follows a hole, or 0 if none does."""
    lost_end: int
    """The end of the last empty placeholder, which may stand for a batch of any producer, or 0 (S13)."""

    @property
    def is_after_hole(self) -> bool:
        return self.holes_end > 0


def start_of_whole_batch(log: LogState, buffer: bytes | bytearray | memoryview) -> int | None:
    """Return the base offset of the buffer's first batch if the log is empty and starts in the middle of that batch.

    Otherwise return None. The case arises when the leader's log start lies within a batch. The leader sends only whole
    batches, so the follower must move its own start back to the batch's base offset.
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
    position = 0
    offset = log.log_end_offset
    holes_end = 0
    lost_end = 0
    for batch in iterate_batches(buffer):
        if batch.base_offset < offset or batch.partition_leader_epoch < epoch or not batch.crc_is_valid():
            raise _refusal(log, batch, offset, epoch)
        if batch.base_offset > offset:
            # Only the first hole is checked, because a log that accepts one hole may have any number of holes.
            if not holes_end:
                _check_hole(log, batch, offset, epoch)
            holes_end = batch.base_offset
        if batch.partition_leader_epoch != epoch:
            epoch = batch.partition_leader_epoch
            starts.append((epoch, offset))
        placed.append(PlacedBatch(position, batch.base_offset, batch.last_offset, batch.max_timestamp))
        batches.append(batch)
        position += batch.size_bytes
        offset = batch.next_offset
        if not batch.record_count and is_placeholder(batch):
            lost_end = offset
    return ReplicatedBatches(placed, batches, starts, position, offset, holes_end, lost_end)


def _check_hole(log: LogState, batch: RecordBatch, offset: int, epoch: int) -> None:
    """Raise CORRUPT_MESSAGE for an unexpected hole before `batch`, unless the same hole was refused last time.

    A hole is expected in a log that is or was compacted, and in a mirror.
    """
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
