"""Repair the leader epoch of a batch, which no CRC covers (KIP-98), from the log's history of epochs.

A follower refuses an epoch that falls (S4), so it could never copy past a flipped bit there. Invariant (S6, S18):
readers get the epochs of the history, whose file has a CRC, and by which replicas compare their logs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from logstore.segments.batch_walk import head_at
from logstore.storage import TRANSIENT_ERRORS, write_fully
from wire.record_batch import EPOCH_AT, MAGIC_AT, stamp

if TYPE_CHECKING:
    from logstore.log.log_state import LogState
    from logstore.segments.batch_walk import BatchHead
    from logstore.segments.segment import Segment


def repair_epochs(log: LogState, segment: Segment, data: bytes, *, position: int, size_bytes: int) -> bytes:
    """Return `data` with wrong epochs repaired, and repair the file too.

    `data` was read at `position`, and begins with `size_bytes` of whole batches.
    """
    repaired: bytearray | None = None
    at = 0
    while at < size_bytes:
        head = head_at(data, at, position + at, position + size_bytes)
        epoch = log.leader_epochs.epoch_for(max(head.base_offset, log.log_start_offset))  # the history begins there
        if epoch is not None and epoch != head.leader_epoch:
            repaired = repaired or bytearray(data)
            stamp(repaired, at, base_offset=head.base_offset, leader_epoch=epoch)
            _write_epoch(log, segment, head, repaired[at + EPOCH_AT : at + MAGIC_AT])
        at += head.size_bytes
    return data if repaired is None else bytes(repaired)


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
