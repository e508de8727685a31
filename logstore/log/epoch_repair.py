"""Repair a flipped bit in the leader epoch of a batch, which no CRC covers (KIP-98).

A follower refuses a batch whose epoch is lower than the previous epoch (S4), so it could never copy past such a bit.
The right value comes from the log's epoch history (`LeaderEpochs`), whose file has a CRC and by which replicas compare
their logs.

Invariant (S6, S18): a batch is changed only if it differs from the history while its neighbours agree with it. If a
neighbour differs too, the history is wrong rather than a bit, and the batches stay as they are.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from logstore.segments.batch_walk import BrokenBatchError, head_at
from logstore.storage import TRANSIENT_ERRORS, write_fully
from wire.errors import RefusedError
from wire.record_batch import EPOCH_AT, MAGIC_AT, stamp

if TYPE_CHECKING:
    from logstore.log.leader_epochs import LeaderEpochs
    from logstore.log.log_state import LogState
    from logstore.segments.batch_walk import BatchHead
    from logstore.segments.segment import Segment


def has_known_epoch(log: LogState, epoch: int, offset: int, end_offset: int) -> bool:
    """Return whether the epoch history assigns `epoch` to all of [offset, end_offset).

    Return False if the disk can't read the history.
    """
    history = _history(log)
    return history is not None and history.covers(epoch, offset, end_offset)


def repair_epochs(log: LogState, segment: Segment, data: bytes, *, position: int, size_bytes: int) -> bytes:
    """Return `data` with its damaged leader epochs corrected from the history, and correct the segment file too.

    `data` was read from the segment at `position`, and begins with `size_bytes` of whole batches.
    """
    if _history(log) is None:
        return data
    repaired: bytearray | None = None
    at = 0
    follows_other = False
    while at < size_bytes:
        head = head_at(data, at, position + at, position + size_bytes)
        epoch = _other_epoch(log, head)
        if epoch is not None and not follows_other and _neighbours_agree(log, head):
            repaired = repaired or bytearray(data)
            stamp(repaired, at, base_offset=head.base_offset, leader_epoch=epoch)
            _write_epoch(log, segment, head, repaired[at + EPOCH_AT : at + MAGIC_AT])
        follows_other = epoch is not None
        at += head.size_bytes
    return data if repaired is None else bytes(repaired)


def _history(log: LogState) -> LeaderEpochs | None:
    try:
        return log.leader_epochs
    except RefusedError:
        return None  # only the repair is skipped, so that intact records stay readable


def _other_epoch(log: LogState, head: BatchHead) -> int | None:
    """Return the epoch that the history has for this batch, or None if the batch has that epoch or it is unknown."""
    # The history begins at the log start, which may be in the middle of the batch.
    epoch = log.leader_epochs.epoch_for(max(head.base_offset, log.log_start_offset))
    return None if epoch == head.leader_epoch else epoch


def _neighbours_agree(log: LogState, head: BatchHead) -> bool:
    """Return whether the batches before and after `head`, if they exist, have the epochs that the history says."""
    for offset in (head.base_offset - 1, head.next_offset):
        neighbour = _head_from(log, offset) if log.log_start_offset <= offset < log.log_end_offset else None
        if neighbour is not None and neighbour != head and _other_epoch(log, neighbour) is not None:
            return False
    return True


def _head_from(log: LogState, offset: int) -> BatchHead | None:
    """Return the header of the batch that holds `offset`, or of the first batch after it, or None."""
    with suppress(BrokenBatchError):  # a read of the broken batch will report the damage
        for segment in log.segments.from_offset(offset):
            if (head := segment.locate(offset)) is not None:
                return head
    return None


def _write_epoch(log: LogState, segment: Segment, head: BatchHead, field: bytearray) -> None:
    """Overwrite a batch's leader epoch in the segment file with `field`.

    No sync is needed: if the write is lost or refused, the next read repairs the batch again.
    """
    log.forget_reads()
    disk = log.disk
    if disk.failure is not None:
        return
    try:
        modified_ms = segment.modified_ms  # restored below, because retention may count the age from it
        handle = disk.open_files.handle(segment.file)
        write_fully(disk.storage, handle, field, head.position + EPOCH_AT)
        disk.storage.set_modified(handle, modified_ms)
    except OSError as error:
        if error.errno not in TRANSIENT_ERRORS:
            disk.fail(error)
        return
    if log.on_repaired is not None:
        log.on_repaired(head.base_offset)
