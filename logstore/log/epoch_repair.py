"""Repair the leader epoch of a batch, which no CRC covers (KIP-98), from the log's history of epochs.

A follower refuses an epoch that falls (S4), so it could never copy past a flipped bit there. The history's file has a
CRC, and replicas compare their logs by it. Invariant (S6, S18): a batch is changed only if it alone differs from the
history. If its neighbour differs too, no bit has flipped: the history is wrong, and the batches stay as they are.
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
    """Whether the history has this epoch for all these offsets; False if the disk cannot read it."""
    history = _history(log)
    return history is not None and history.covers(epoch, offset, end_offset)


def repair_epochs(log: LogState, segment: Segment, data: bytes, *, position: int, size_bytes: int) -> bytes:
    """Return `data` with flipped epochs repaired, and repair the file too.

    `data` was read at `position`, and begins with `size_bytes` of whole batches.
    """
    if _history(log) is None:
        return data
    repaired: bytearray | None = None
    at, follows_other = 0, False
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
        return None  # intact records stay readable


def _other_epoch(log: LogState, head: BatchHead) -> int | None:
    """The history's epoch for this batch, if the batch has another one."""
    epoch = log.leader_epochs.epoch_for(max(head.base_offset, log.log_start_offset))  # the history begins there
    return None if epoch == head.leader_epoch else epoch


def _neighbours_agree(log: LogState, head: BatchHead) -> bool:
    """Whether the batches before and after this one have the history's epochs, as far as there are any."""
    for offset in (head.base_offset - 1, head.next_offset):
        neighbour = _head_from(log, offset) if log.log_start_offset <= offset < log.log_end_offset else None
        if neighbour is not None and neighbour != head and _other_epoch(log, neighbour) is not None:
            return False
    return True


def _head_from(log: LogState, offset: int) -> BatchHead | None:
    """The batch that holds `offset`, or the first after it."""
    with suppress(BrokenBatchError):  # the read of that batch reports it
        for segment in log.segments.from_offset(offset):
            if (head := segment.locate(offset)) is not None:
                return head
    return None


def _write_epoch(log: LogState, segment: Segment, head: BatchHead, field: bytearray) -> None:
    """Overwrite the field without a sync: if the write is lost or refused, the next read repeats it."""
    disk = log.disk
    if disk.failure is not None:
        return
    try:
        modified_ms = segment.modified_ms  # retention may count from it
        handle = disk.open_files.handle(segment.file)
        write_fully(disk.storage, handle, field, head.position + EPOCH_AT)
        disk.storage.set_modified(handle, modified_ms)
    except OSError as error:
        if error.errno not in TRANSIENT_ERRORS:
            disk.fail(error)
        return
    if log.on_repaired is not None:
        log.on_repaired(head.base_offset)
