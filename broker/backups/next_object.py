"""Reads the next object of a backup at a partition's leader: stable batches, with their aborted transactions.

A copy is continued only if the log still has the copy's last batch. After an unclean election, a restored directory or
a compaction the log may lack that batch, and the copy must then begin again (R2).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from archive.objects import ArchiveObject, build_object
from broker.steps import STEP_BYTES
from logstore.log_answers import AwaitedRepairError, DamagedRangeError
from runtime.background.client_threads import in_thread
from wire.record_batch import Buffer, RecordBatch, iterate_batches

if TYPE_CHECKING:
    from broker.replication.replica import Replica

MakeRoom = Callable[[int], Awaitable[None]]
LOOP_BYTES_MAX: Final = 64 << 10
"""The largest object that is built on the loop. A larger object is built in a thread."""


class LastBatch(NamedTuple):
    leader_epoch: int
    crc: int


class NextObject(NamedTuple):
    archived: ArchiveObject
    """The object that continues the copy. It covers no offsets if the copy is up to date."""
    log_start_offset: int
    last_stable_offset: int
    last_crc: int
    """The CRC of the object's last batch, or -1 if the object has no batch."""
    is_cleaned: bool
    """Whether the cleaner has removed a record from the object's range. It may have been a tombstone."""
    high_watermark: int
    open_producer_id: int
    """The producer whose open transaction holds the last stable offset back, or -1 (`oldest_open_producer`)."""
    is_damaged: bool = False
    """Whether the object has only placeholders, because its offsets are damaged in the log (S18)."""


def oldest_open_producer(replica: Replica) -> int:
    """Return the id of the producer whose open transaction holds the last stable offset back, or -1.

    Raise KAFKA_STORAGE_ERROR if the disk can't be read.
    """
    if replica.log.readable_end_offset(committed_only=True) >= replica.high_watermark:
        return -1
    return next((transaction.producer_id for transaction in replica.log.open_transactions()), -1)


async def read_next_object(
    replica: Replica,
    offset: int,
    last: LastBatch | None,
    *,
    max_bytes: int,
    make_room: MakeRoom | None = None,
    skips_damage: bool = False,
) -> NextObject | None:
    """Return the object that continues a copy at `offset`, or at the partition's start if that is later.

    The object has at least one batch if there is any. `last` describes the copy's last batch, if there is a copy.
    Return None if the log does not have that batch just before `offset`, so that the copy can't be continued. Raise as
    `Replica.fetch` and `Replica.latest_offset` do. `make_room` gets the size of a batch above `max_bytes` before that
    batch is read.

    An object ends before a gap. At the gap, `skips_damage` returns placeholders instead of the error.
    """
    log = replica.log
    start_offset = replica.earliest_offset
    end_offset = replica.latest_offset(committed_only=True)
    high_watermark = replica.high_watermark
    producer_id = oldest_open_producer(replica)
    offset = max(offset, start_offset)
    if offset > replica.high_watermark:
        return None
    if last is not None and offset > start_offset and not await _ends_with(replica, offset, last):
        return None
    is_damaged = False
    try:
        parts, aborts, position = await _read(replica, offset, end_offset, max_bytes, make_room)
    except (DamagedRangeError, AwaitedRepairError):
        if not skips_damage or (skipped := _skip_gap(replica, offset, end_offset)) is None:
            raise
        parts, aborts, position = skipped
        is_damaged = True
    was_compacted = log.config.compacts or log.compaction.clean_end_offset > 0
    later_end_offset = max(end_offset, log.readable_end_offset(committed_only=True)) if was_compacted else end_offset

    def build() -> NextObject:
        batch, records_count = _survey(parts, offset, aborts)
        built = build_object(
            parts,
            topic_id=log.topic_id,
            partition=log.partition,
            base_offset=offset,
            end_offset=position if batch is None or position >= end_offset else batch.next_offset,
            aborts=[(*abort, marker_offset) for abort, marker_offset in aborts.items()],
        )
        is_cleaned = was_compacted and not is_damaged and records_count < position - offset
        last_crc = -1 if batch is None else batch.crc
        # The cleaner may have run during the read, and replaced a record by one that came after `end_offset`.
        stable_offset = later_end_offset if is_cleaned else end_offset
        return NextObject(
            built, start_offset, stable_offset, last_crc, is_cleaned, high_watermark, producer_id, is_damaged
        )

    return await in_thread(build) if sum(map(len, parts)) > LOOP_BYTES_MAX else build()


async def _ends_with(replica: Replica, end_offset: int, last: LastBatch) -> bool:
    # `kraft backup` and `kraft restore` import this module for its types, and would load all of `logstore` with it.
    from broker.replication.tiered_records import CopyEnd, is_same_batch  # noqa: PLC0415 - see above

    try:
        batch = next(iterate_batches((await replica.fetch(end_offset - 1, max_bytes=1)).slice.data), None)
    except (DamagedRangeError, AwaitedRepairError):
        # The copy may have the only intact version of this batch, so it must not begin again.
        return replica.log.leader_epochs.epoch_for(end_offset - 1) == last.leader_epoch
    return batch is not None and is_same_batch(batch, CopyEnd(end_offset, *last))


def _skip_gap(
    replica: Replica, offset: int, end_offset: int
) -> tuple[list[Buffer], dict[tuple[int, int], int], int] | None:
    """Return what `_read` would if the loss of the gap at `offset` were accepted, or None if no stable gap is there."""
    from logstore.damage_repair import placeholders, plan_loss  # noqa: PLC0415 - as in `_ends_with`

    log = replica.log
    gap = next((gap for gap in log.gaps if gap.offset <= offset < gap.next_offset <= end_offset), None)
    if gap is None:
        return None
    parts: list[Buffer] = list(placeholders(log, plan_loss(log, gap), offset, gap.next_offset))
    return parts, dict.fromkeys(log.aborted_transactions(offset, gap.next_offset), gap.next_offset - 1), gap.next_offset


async def _read(
    replica: Replica, offset: int, end_offset: int, max_bytes: int, make_room: MakeRoom | None
) -> tuple[list[Buffer], dict[tuple[int, int], int], int]:
    """Read about `max_bytes` of stable batches, from `offset` up to `end_offset` at most.

    Return the data of each read, the aborted transactions in the form that `_survey` takes, and the offset after the
    last batch.
    """
    parts: list[Buffer] = []
    aborts: dict[tuple[int, int], int] = {}
    size_bytes = 0
    leader_epoch = replica.leader_epoch
    while offset < end_offset and size_bytes < max_bytes and replica.leader_epoch == leader_epoch:
        try:
            fetched = await replica.fetch(
                offset,
                max_bytes=min(STEP_BYTES, max_bytes - size_bytes),
                committed_only=True,
                batch_bytes_max=max_bytes,
            )
        except (DamagedRangeError, AwaitedRepairError):
            if parts:
                break
            raise
        if fetched.slice.withheld_bytes and not parts:
            if make_room is not None:
                await make_room(fetched.slice.withheld_bytes)
            if replica.leader_epoch != leader_epoch:
                break
            fetched = await replica.fetch(offset, max_bytes=1, committed_only=True)
        data = fetched.slice.data
        next_offset = fetched.slice.next_offset
        if next_offset == offset or fetched.slice.withheld_bytes or (size_bytes and size_bytes + len(data) > max_bytes):
            break
        parts.append(data)
        aborts |= dict.fromkeys(fetched.aborted, next_offset - 1)
        offset = next_offset
        size_bytes = size_bytes + len(data)
        await asyncio.sleep(0)
    return parts, aborts, offset


def _survey(parts: list[Buffer], offset: int, aborts: dict[tuple[int, int], int]) -> tuple[RecordBatch | None, int]:
    """Return the last batch of `parts`, and the number of records from `offset` on. Also correct `aborts`.

    `aborts` maps a producer id and a first offset to the end of that aborted transaction. At first the end is the last
    offset of the last fetch that named the transaction. If the transaction's marker is in `parts`, this function moves
    the end there.
    """
    waiting: dict[int, list[int]] = {}
    for producer_id, first_offset in sorted(aborts, reverse=True):
        waiting.setdefault(producer_id, []).append(first_offset)
    batch = None
    records_count = 0
    for part in parts:
        for batch in iterate_batches(part):
            records_count += batch.records_at_least(offset)
            while batch.is_control and (firsts := waiting.get(batch.producer_id)) and firsts[-1] <= batch.base_offset:
                abort = batch.producer_id, firsts.pop()
                aborts[abort] = min(aborts[abort], batch.base_offset)
    return batch, records_count
