"""Creates, replaces, cancels, restores and transfers schedules at their coordinator.

Each request of a client is stored with a *receipt*, in the same batch. A retry finds the receipt and gets the first
answer, even if the schedule has been delivered, cancelled or replaced since (D4). Every answer rests on a committed
record, so a coordinator that was replaced without knowing it confirms nothing (S23).
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, TypeVar
from uuid import UUID

from msgspec.structs import replace

from archive.schedules import Schedule
from broker.coordination.effects import LogRecord
from broker.coordination.shard import not_coordinator
from broker.errors import OutcomeUnknownError
from broker.schedules import core
from broker.schedules.calls import ANSWER_S, CancelSchedule, RestoreSchedules, Stored, StoreSchedules, TransferSchedules
from broker.schedules.local_times import by_own_rules, local_time, stores_local_times
from broker.schedules.log_reading import RecordReader
from broker.schedules.records import RECEIPTS, digest_of, encode_value, entry_key, schedule_record
from broker.schedules.shard import ScheduleShard
from broker.schedules.timing import declared_time
from broker.steps import Pace
from wire.errors import ErrorCode, RefusedError

RECEIPT_MS: Final = 600_000
"""How long a receipt is kept at least, and so how long a client may repeat a request."""
EXPIRY_STEP_MS: Final = 10_000
"""Receipts expire at multiples of this time, so that one write removes many of them."""

T = TypeVar("T")
Decision = Callable[[], Awaitable[tuple[list[LogRecord], T]]]
"""Returns the records to write and the answer. It is called while the schedules are held."""


async def store(shard: ScheduleShard, call: StoreSchedules) -> list[Stored]:
    digests = [digest_of(schedule.schedule_id) for schedule in call.schedules]

    async def decide() -> tuple[list[LogRecord], list[Stored]]:
        records, answers, reader, pace = [], [], RecordReader(shard.replica), Pace()
        now_ms = shard.present().latest_ms
        for digest, schedule in zip(digests, call.schedules, strict=True):
            entry, before = shard.core.entry(call.topic_id, digest), None
            if entry is not None and schedule.timing.repeats:
                with suppress(RefusedError):  # a schedule whose record is damaged can still be replaced
                    before = by_own_rules(reader.read(entry.offset, Schedule))
            stored = replace(schedule, due_ms=declared_time(schedule.timing, before, now_ms))
            if before is not None and before.due_ms == stored.due_ms:
                stored = replace(stored, missed_count=before.missed_count)
            if stores_local_times(shard.node.image):
                kept = before.due_local if before is not None and before.timing == stored.timing else None
                stored = replace(stored, due_local=kept or local_time(stored.timing, stored.due_ms))
            records.append(schedule_record(call.topic_id, digest, stored))
            answers.append(Stored(stored.due_ms, entry is not None, stored.missed_count))
            await pace.pause_if_due()
        _check_space(shard, sum(not answer.is_replacement for answer in answers))
        return records, answers

    return await _change_once(shard, call, digests, decide, list[Stored])


async def cancel(shard: ScheduleShard, call: CancelSchedule) -> bool:
    digest = digest_of(call.schedule_id)

    async def decide() -> tuple[list[LogRecord], bool]:
        is_pending = shard.core.entry(call.topic_id, digest) is not None
        return [LogRecord(entry_key(call.topic_id, digest), None)] if is_pending else [], is_pending

    return await _change_once(shard, call, [digest], decide, bool)


async def restore(shard: ScheduleShard, call: RestoreSchedules) -> int:
    by_digest = {digest_of(schedule.schedule_id): schedule for schedule in call.schedules}

    async def decide() -> tuple[list[LogRecord], int]:
        records = await Pace().collect(
            schedule_record(call.topic_id, digest, schedule)
            for digest, schedule in by_digest.items()
            if shard.core.entry(call.topic_id, digest) is None
        )
        _check_space(shard, len(records))
        if not records:
            await shard.confirm()
        return records, len(records)

    await _wait_until_free(shard, call.topic_id, list(by_digest))
    return await _change(shard, call.topic_id, list(by_digest), decide)


async def transfer(shard: ScheduleShard, call: TransferSchedules) -> int:
    digests = [*map(digest_of, call.schedule_ids)]

    async def decide() -> tuple[list[LogRecord], int]:
        records, reader, pace = [], RecordReader(shard.replica), Pace()
        for digest in digests:
            # Since the caller has seen it, the schedule may have been delivered, cancelled or replaced (D3).
            entry = shard.core.entry(call.topic_id, digest)
            if entry is not None and (schedule := reader.read(entry.offset, Schedule)).owner[0] == call.owner:
                transferred = replace(schedule, owner=(call.new_owner, schedule.owner[1]))
                records.append(schedule_record(call.topic_id, digest, transferred))
            await pace.pause_if_due()
        if not records:
            await shard.confirm()
        return records, len(records)

    await _wait_until_free(shard, call.topic_id, digests)
    return await _change(shard, call.topic_id, digests, decide)


def _check_space(shard: ScheduleShard, added_count: int) -> None:
    if added_count and shard.core.count + added_count > core.SCHEDULES_MAX:
        reason = (
            f"{shard.replica.name} has reached its limit of {core.SCHEDULES_MAX:,} pending schedules: "
            "cancel some, or wait until they are due"
        )
        raise RefusedError(ErrorCode.POLICY_VIOLATION, reason)


async def _change_once(
    shard: ScheduleShard,
    call: StoreSchedules | CancelSchedule,
    digests: list[bytes],
    decide: Decision[T],
    answer_type: type[T],
) -> T:
    """Make a change and store its receipt, or return the answer in the receipt if the request is a repetition."""
    # A first attempt that is still under way holds the same schedules, so its receipt is there after the wait.
    if shard.core.entry(RECEIPTS, call.request) is None:
        await _wait_until_free(shard, call.topic_id, digests)
    if (receipt := shard.core.entry(RECEIPTS, call.request)) is not None:
        return RecordReader(shard.replica).read(receipt.offset, answer_type)

    async def decide_with_receipt() -> tuple[list[LogRecord], T]:
        records, answer = await decide()
        expiry_ms = ((shard.present().latest_ms + RECEIPT_MS) // EXPIRY_STEP_MS + 1) * EXPIRY_STEP_MS
        return [*records, LogRecord(entry_key(RECEIPTS, call.request), encode_value(expiry_ms, answer))], answer

    return await _change(shard, call.topic_id, digests, decide_with_receipt)


async def _wait_until_free(shard: ScheduleShard, topic_id: UUID, digests: list[bytes]) -> None:
    """Return when no schedule is being changed or delivered (D3). Raises a RefusedError that clients retry."""
    loop = shard.node.loop
    deadline_s = loop.time() + ANSWER_S / 2
    while shard.leads and shard.core.is_any_held(topic_id, digests):
        if loop.time() >= deadline_s:
            reason = shard.core.timetable(topic_id).stall or f"writes to {shard.replica.name} are slow"
            raise RefusedError(
                ErrorCode.COORDINATOR_NOT_AVAILABLE, f"the schedule is being delivered or changed, and {reason}"
            )
        await shard.releases.sleep(deadline_s - loop.time())
    if not shard.leads:
        raise not_coordinator()
    # `Deliveries` takes an unknown topic for a deleted one, so the image must have the topic of a new schedule.
    if topic_id not in shard.node.image.topics:
        reason = f"broker {shard.node.broker_id} does not know the topic yet, or it was deleted"
        raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, reason)


async def _change(shard: ScheduleShard, topic_id: UUID, digests: list[bytes], decide: Decision[T]) -> T:
    """Hold the schedules, decide, and write. The work goes on in its own task if the caller gives up."""

    async def work() -> T:
        try:
            records, answer = await decide()
            if records:
                await shard.write(records)
            return answer
        finally:
            shard.core.plan(RECEIPTS)
            shard.release(topic_id, digests)

    shard.core.hold(topic_id, digests)
    task = shard.tasks.start(work(), "change of schedules", may_raise=(RefusedError, OutcomeUnknownError))
    await asyncio.wait([task], timeout=ANSWER_S / 2)
    if task.cancelled() or not task.done():
        reason = f"the change is not committed, but may still be: {shard.replica.name} lacks replicas, or is moving"
        raise OutcomeUnknownError(ErrorCode.COORDINATOR_NOT_AVAILABLE, reason)
    return task.result()
