"""Reads the next object of a backup from a partition's leader: stable batches, with their aborted transactions.

A copy goes on only where the log still has the copy's last batch. After an unclean election, a restored directory or a
compaction it may not, and the copy must begin again (R2).
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

from archive.objects import StoredObject, build_object
from wire.record_batch import Buffer, RecordBatch, iterate_batches

if TYPE_CHECKING:
    from broker.replication.replica import Replica

STEP_BYTES: Final = 1 << 20
"""Read at a time; the loop serves others in between."""
LOOP_BYTES_MAX: Final = 64 << 10
"""A larger object is built in a thread."""


class LastBatch(NamedTuple):
    leader_epoch: int
    crc: int


class NextObject(NamedTuple):
    stored: StoredObject
    """It has no offsets if the copy is up to date."""
    log_start_offset: int
    last_stable_offset: int
    last_crc: int
    """Of the object's last batch; -1 without one."""
    is_cleaned: bool
    """Whether the cleaner has removed a record from the object's range. It may have been a tombstone."""
    high_watermark: int
    open_producer_id: int
    """See `oldest_open_producer`."""


def oldest_open_producer(replica: Replica) -> int:
    """The producer whose transaction holds the last stable offset back; -1 if none. Raises KAFKA_STORAGE_ERROR."""
    if replica.log.readable_end_offset(committed_only=True) >= replica.high_watermark:
        return -1
    return next((transaction.producer_id for transaction in replica.log.open_transactions()), -1)


async def read_next_object(
    replica: Replica, offset: int, last: LastBatch | None, *, max_bytes: int
) -> NextObject | None:
    """Read on from the end of a copy, or from the log's start if that is later; at least one batch if there is one.

    `last`: the copy's last batch, if there is a copy. Returns None if the log does not have it before `offset`.
    Raises as `Replica.fetch` and `Replica.latest_offset`.
    """
    log, start_offset, end_offset = replica.log, replica.earliest_offset, replica.latest_offset(committed_only=True)
    high_watermark, producer_id = replica.high_watermark, oldest_open_producer(replica)
    offset = max(offset, start_offset)
    if offset > replica.high_watermark:
        return None
    if last is not None and offset > start_offset and not await _ends_with(replica, offset, last):
        return None
    parts, aborts, position = await _read(replica, offset, end_offset, max_bytes)
    was_compacted = log.config.compacts or log.compaction.clean_end_offset > 0

    def build() -> NextObject:
        batch, records_count = _survey(parts, offset, aborts)
        stored = build_object(
            parts,
            topic_id=log.topic_id,
            partition=log.partition,
            base_offset=offset,
            end_offset=position if batch is None or position >= end_offset else batch.next_offset,
            aborts=[(*abort, marker_offset) for abort, marker_offset in aborts.items()],
        )
        is_cleaned = was_compacted and records_count < position - offset
        last_crc = -1 if batch is None else batch.crc
        return NextObject(stored, start_offset, end_offset, last_crc, is_cleaned, high_watermark, producer_id)

    return await asyncio.to_thread(build) if sum(map(len, parts)) > LOOP_BYTES_MAX else build()


async def _ends_with(replica: Replica, end_offset: int, last: LastBatch) -> bool:
    # `kraft backup` and `kraft restore` import this module for its types, and would load all of `logstore` with it.
    from broker.replication.stored_records import CopyEnd, is_same_batch  # noqa: PLC0415 - see above

    batch = next(iterate_batches((await replica.fetch(end_offset - 1, max_bytes=1)).slice.data), None)
    return batch is not None and is_same_batch(batch, CopyEnd(end_offset, *last))


async def _read(
    replica: Replica, offset: int, end_offset: int, max_bytes: int
) -> tuple[list[Buffer], dict[tuple[int, int], int], int]:
    """Return runs of batches, their aborts as `_survey` takes them, and the offset after them."""
    parts: list[Buffer] = []
    aborts: dict[tuple[int, int], int] = {}
    size_bytes, leader_epoch = 0, replica.leader_epoch
    while offset < end_offset and size_bytes < max_bytes and replica.leader_epoch == leader_epoch:
        fetched = await replica.fetch(offset, max_bytes=min(STEP_BYTES, max_bytes - size_bytes), committed_only=True)
        data, _, next_offset = fetched.slice
        if next_offset == offset or (size_bytes and size_bytes + len(data) > max_bytes):
            break
        parts.append(data)
        aborts |= dict.fromkeys(fetched.aborted, next_offset - 1)
        offset, size_bytes = next_offset, size_bytes + len(data)
        await asyncio.sleep(0)
    return parts, aborts, offset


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
