"""Reads the next object of a backup from a partition's leader: stable batches, with their aborted transactions.

A copy goes on only where the log still has the copy's last batch. After an unclean election, a restored directory or a
compaction it may not, and the copy must begin again (R2).
"""

import asyncio
from typing import Final, NamedTuple

from archive.objects import StoredObject, build_object
from broker.replication.replica import Replica
from wire.record_batch import Buffer, RecordBatch, iterate_batches

STEP_BYTES: Final = 1 << 20
"""Read at a time; the loop serves others in between."""


class LastBatch(NamedTuple):
    leader_epoch: int
    crc: int


class NextObject(NamedTuple):
    stored: StoredObject
    last_batch: LastBatch | None
    is_cleaned: bool
    """Whether the cleaner has removed a record from the object's range. It may have been a tombstone."""


async def ends_with(replica: Replica, end_offset: int, last: LastBatch) -> bool:
    """Whether the log has this batch just before `end_offset`; raises as `Replica.fetch`."""
    if end_offset > replica.latest_offset(committed_only=False):
        return False
    batch = next(iterate_batches((await replica.fetch(end_offset - 1, max_bytes=1)).slice.data), None)
    return batch is not None and (batch.next_offset, batch.partition_leader_epoch, batch.crc) == (end_offset, *last)


async def read_next_object(replica: Replica, offset: int, *, end_offset: int, max_bytes: int) -> NextObject:
    """Read from `offset` towards `end_offset`, which is stable: at least one batch. Raises as `Replica.fetch`."""
    parts: list[Buffer] = []
    aborts: dict[tuple[int, int], int] = {}
    position, size_bytes, leader_epoch = offset, 0, replica.leader_epoch
    while position < end_offset and size_bytes < max_bytes and replica.leader_epoch == leader_epoch:
        fetched = await replica.fetch(position, max_bytes=min(STEP_BYTES, max_bytes - size_bytes), committed_only=True)
        data, _, next_offset = fetched.slice
        if next_offset == position or (size_bytes and size_bytes + len(data) > max_bytes):
            break
        parts.append(data)
        aborts |= dict.fromkeys(fetched.aborted, next_offset - 1)
        position, size_bytes = next_offset, size_bytes + len(data)
        await asyncio.sleep(0)
    log = replica.log
    was_compacted = log.config.compacts or log.compaction.clean_end_offset > 0

    def build() -> NextObject:
        last, records_count = _survey(parts, offset, aborts)
        stored = build_object(
            parts,
            topic_id=log.topic_id,
            partition=log.partition,
            base_offset=offset,
            end_offset=position if last is None or position >= end_offset else last.next_offset,
            aborts=[(*abort, marker_offset) for abort, marker_offset in aborts.items()],
        )
        is_cleaned = was_compacted and records_count < position - offset
        return NextObject(
            stored, None if last is None else LastBatch(last.partition_leader_epoch, last.crc), is_cleaned
        )

    return await asyncio.to_thread(build) if parts else build()


def _survey(parts: list[Buffer], offset: int, aborts: dict[tuple[int, int], int]) -> tuple[RecordBatch | None, int]:
    """Return the last batch and the number of records from `offset` on, and move each abort's end to its marker.

    `aborts` has, by producer id and first offset, the last offset of the last fetch that named the transaction.
    """
    waiting: dict[int, list[int]] = {}
    for producer_id, first_offset in sorted(aborts, reverse=True):
        waiting.setdefault(producer_id, []).append(first_offset)
    batch, records_count = None, 0
    for part in parts:
        for batch in iterate_batches(part):
            records_count += batch.records_at_least(offset)
            while batch.is_control and (firsts := waiting.get(batch.producer_id)) and firsts[-1] <= batch.base_offset:
                abort = batch.producer_id, firsts.pop()
                aborts[abort] = min(aborts[abort], batch.base_offset)
    return batch, records_count
