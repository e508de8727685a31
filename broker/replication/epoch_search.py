"""Finds where a leader epoch ends in a partition, where the log's stored epochs name too low an offset (G4, Q2).

A log forgets the epochs before its start, and takes its start for the end of all of them. After a log loss that is too
late if the first new records have left the disk: a reader that went back only to the log's start would skip them.

A replica that has copied a compacted log lets an epoch end after the last batch that it got. A consumer that has read
the removed batches behind it would take that for a truncation.
"""

from functools import partial

from broker.replication.replica import Replica
from logstore.log_answers import DamagedRangeError, OffsetOutOfRangeError
from wire.record_batch import RecordBatch, iterate_batches


async def find_epoch_end(replica: Replica, leader_epoch: int) -> int:
    """Return the offset from which on the partition has only records of later epochs, or -1 as `end_offset_for_epoch`.

    This may download some blocks from the store, so call it only if there was a log loss after that epoch. Raise as
    `Replica.fetch` does.
    """
    low = replica.earliest_offset
    high = replica.end_offset_for_epoch(leader_epoch).end_offset
    if not low < high <= replica.log.log_start_offset:
        return high
    # Right after a log loss the store has no later epoch yet, so a failing store does not keep readers waiting.
    if replica.store.uploaded(replica.log).last_leader_epoch <= leader_epoch:
        return high
    while low < high:
        offset = (low + high) // 2
        batch = await _batch_from(replica, offset, end_offset=high)
        if batch is None:
            high = offset
        elif batch.partition_leader_epoch > leader_epoch:
            high = max(low, min(offset, batch.base_offset))
        else:
            low = batch.next_offset
    return high


async def skip_hole(replica: Replica, offset: int) -> int:
    """Return the offset at which the log continues, if compaction has left a hole at `offset`, and else `offset`.

    Raise RefusedError with a code at which clients retry.
    """
    log = replica.log
    read = partial(log.read, offset, max_bytes=1, upper_offset=log.log_end_offset)
    try:
        found = await replica.read_when_cached(read)
    except (DamagedRangeError, OffsetOutOfRangeError):  # a gap is no hole, and the log's start may have moved
        return offset
    first = next(iterate_batches(found.data), None)
    return found.next_offset if first is None else max(offset, first.base_offset)


async def _batch_from(replica: Replica, offset: int, *, end_offset: int) -> RecordBatch | None:
    """Return the first batch with an offset in [offset, end_offset), or None if there is only a hole."""
    while offset < end_offset:
        found = (await replica.fetch(offset, max_bytes=1)).slice
        if (batch := next(iterate_batches(found.data), None)) is not None:
            return batch if batch.base_offset < end_offset else None
        if found.next_offset <= offset:
            break
        offset = found.next_offset
    return None
