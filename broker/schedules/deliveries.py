"""Writes the due records of one coordinator to their topics, each exactly once (D1, D2).

Each topic with due schedules has a task that delivers them in rounds. A round holds its schedules, and sends one batch
to each partition in four steps:

1. The partition's leader issues a ticket for one append (`target.py`).
2. The coordinator commits an *intent*, which names the ticket and the schedules.
3. The coordinator sends the batch. If it gets no certain answer, it has the ticket revoked, and so learns the outcome.
4. The coordinator commits the end of the intent, together with each schedule's end or next time.

A successor that finds an intent begins with the revocation. A replaced coordinator can't commit an intent, so it sends
nothing that its successor does not know of. A schedule whose record was not written waits at an obstacle
(`timetable.py`).

All coordinators of a node share one budget for the records that they have read (`due_records.py`).
"""

import asyncio
import itertools
from collections import Counter, defaultdict
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from msgspec.structs import replace

from archive.schedules import TIME_MS_MAX, Schedule
from broker.access.authorizer import Authorizer
from broker.access.identity import Identity
from broker.calls.messages import Answer, BrokerCall
from broker.controller.producer_ids import ProducerIds
from broker.coordination.copy_budget import CopyBudget
from broker.coordination.effects import LogRecord
from broker.errors import OutcomeUnknownError
from broker.schedules.calls import ANSWER_S, AppendDueRecords, IssueTicket, RevokeTicket, Send
from broker.schedules.due_records import Due, DueRecords
from broker.schedules.local_times import by_own_rules, local_time
from broker.schedules.log_reading import RecordReader
from broker.schedules.record_checks import batch_bytes_max, batch_bytes_of, check_size
from broker.schedules.records import (
    RECEIPTS,
    Intent,
    delivered_record,
    encode_value,
    entry_key,
    intent_key,
    schedule_record,
)
from broker.schedules.shard import ScheduleShard, present_at
from broker.schedules.timetable import WHOLE_TOPIC, Cause
from broker.schedules.timing import Occurrence, occurrence
from broker.steps import Pace
from kraft_log.core.partitioner import partition_for_key
from metadata.access.acls import Operation, ResourceType
from metadata.image import Topic
from metadata.topic_configs import MIRROR_SOURCE
from runtime.background.backoff import Backoff, wait_for_event
from wire.errors import ErrorCode, InvalidRecord, RefusedError
from wire.record_batch import build_batch

ROUND_RECORDS: Final = 500
ROUND_BYTES: Final = 1 << 20
ROUND_WAIT_S: Final = 0.5
"""How long the next round waits for a partition of the last round, before it goes on with the other partitions."""
KEEP_S: Final = 0.25
"""How long a delivery keeps its records in memory while it waits for its ticket and its intent."""
POLL_INTERVAL_S: Final = 1.0
"""The longest sleep. Timers follow the monotonic clock, so they would not notice that the wall clock was set."""
PROBE_PAUSE_MS: Final = 5_000
"""The pause between two retries at an obstacle that lasts."""
PROBE_GAPS_MS: Final = {Cause.OUTAGE: 250, Cause.PERMISSION: 500, Cause.RECORD: 1_000}
"""The least time from one retry of a coordinator to its next, on average. With many obstacles, each waits longer."""
_PRODUCER_ERRORS: Final = (
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.INVALID_TXN_STATE,
)
"""The refusals after which the coordinator takes a new producer id, because a client has written with its id."""
_FAILURES: Final = (RefusedError, OutcomeUnknownError)


@dataclass(frozen=True, slots=True)
class Surroundings:
    """What deliveries need of the node besides their shard."""

    send: Send
    authorizer: Authorizer
    producer_ids: ProducerIds
    counts: Counter[str]
    budget: CopyBudget


class Deliveries:
    """The deliveries of one coordinator. They end with its shard's tasks."""

    def __init__(self, shard: ScheduleShard, surroundings: Surroundings) -> None:
        self._shard = shard
        self._core = shard.core
        self._node = shard.node
        self._around = surroundings
        self._producer_id: int | None = None
        self._served: set[UUID] = set()
        self._busy: set[tuple[UUID, int]] = set()
        """The partitions with a delivery under way. Each has only one at a time, as its intents share a key."""
        self._rotation = itertools.count(shard.replica.partition)
        self._counted_obstacles = (-POLL_INTERVAL_S, 0)
        """When the obstacles of all topics were counted last, and their number."""

    def start(self) -> None:
        """Hold the schedules of inherited intents before any request can change them, and begin to deliver."""
        for intent, batch_ms in self._shard.inherited:
            # After damage to the log, an intent may have outlived some of its schedules.
            pending = [
                (digest, when)
                for digest, when in intent.occurrences
                if self._core.entry(intent.topic_id, digest) and not self._core.is_any_held(intent.topic_id, [digest])
            ]
            self._core.hold(intent.topic_id, [digest for digest, _ in pending])
            self._busy.add((intent.topic_id, intent.partition))
            some = DueRecords(self._shard, self._around.budget, intent.topic_id)
            some.due = [Due(digest, when) for digest, when in pending]
            task = self._shard.tasks.start(self._resume(intent, some, batch_ms), "inherited delivery")
            task.add_done_callback(some.drop)
        self._shard.inherited.clear()
        for topic_id in self._core.timetables:
            self._core.wake_times.set(topic_id, 0)
        self._shard.tasks.start(self._run(), "deliveries")

    async def _run(self) -> None:
        shard = self._shard
        wake_times = self._core.wake_times
        while shard.leads:
            pause_s = POLL_INTERVAL_S
            if (present := present_at(self._node)) is not None:
                while (topic_id := wake_times.pop_due(present.earliest_ms)) is not None:
                    if topic_id not in self._served:
                        self._served.add(topic_id)
                        shard.tasks.start(self._serve(topic_id), "deliveries to a topic")
                if (next_ms := wake_times.next_ms) is not None:
                    pause_s = min(pause_s, (next_ms - present.earliest_ms) / 1000)
            await wait_for_event(shard.has_work, pause_s if self._core.timetables else None)
        shard.resign()

    async def _serve(self, topic_id: UUID) -> None:
        """Deliver a topic's due schedules, or remove those of a deleted topic, or remove the expired receipts."""
        while self._shard.leads:
            present = present_at(self._node)
            if present is None:
                break
            topic = self._node.image.topics.get(topic_id)
            timetable = self._core.timetable(topic_id)
            is_deleted = topic is None and topic_id != RECEIPTS
            timetable.stalls.pop(WHOLE_TOPIC, None)
            if is_deleted:
                timetable.retry_all()
            timetable.begin_retries(present.earliest_ms, ROUND_RECORDS, self._probe_pause_ms)
            until_ms = present.earliest_ms
            if is_deleted:
                until_ms = TIME_MS_MAX * 2  # all schedules of a deleted topic count as due
            if not timetable.due(until_ms, 1):
                break
            if topic is None:  # a deleted topic, or the receipts
                digests = [entry.digest for entry in timetable.due(until_ms, ROUND_RECORDS)]
                await self._remove(topic_id, digests)
            elif topic.configs.get(MIRROR_SOURCE):
                timetable.stalls[WHOLE_TOPIC] = (
                    "the topic is a read-only copy: `kraft mirror promote` or the end of `kraft restore` opens it"
                )
                # A change of the topic ends the wait. It grows with the number of topics, so that all cost little.
                changed = self._shard.topic_changes[topic_id] = asyncio.Event()
                await wait_for_event(changed, POLL_INTERVAL_S * len(self._served))
                del self._shard.topic_changes[topic_id]
            else:
                async with self._around.budget.reading(topic_id):
                    tasks = await self._begin_round(topic_id)
                await (asyncio.wait(tasks, timeout=ROUND_WAIT_S) if tasks else asyncio.sleep(0))
        self._served.remove(topic_id)
        self._shard.release(topic_id, ())

    async def _remove(self, topic_id: UUID, digests: list[bytes]) -> None:
        self._core.hold(topic_id, digests)
        tombstones = [LogRecord(entry_key(topic_id, digest), None) for digest in digests]
        await self._write_surely(tombstones)
        self._shard.release(topic_id, digests)

    # ---- rounds

    async def _begin_round(self, topic_id: UUID) -> list[asyncio.Task[None]]:
        """Begin to deliver as many due schedules as fit into one batch, and postpone those that can't be written."""
        topic = self._node.image.topics.get(topic_id)
        present = present_at(self._node)
        if topic is None or present is None:  # that has changed during the wait for memory
            return []
        digests = [entry.digest for entry in self._core.timetable(topic_id).due(present.earliest_ms, ROUND_RECORDS)]
        self._core.hold(topic_id, digests)
        tasks = []
        left = set(digests)
        for partition, some in (await self._read_round(topic, digests, present.earliest_ms)).items():
            if (topic_id, partition) in self._busy:
                stall = self._core.timetable(topic_id).stalls.get(partition)
                await self._postpone(topic_id, some.due, stall or f"writes to {topic.name}-{partition} are slow")
            else:
                self._busy.add((topic_id, partition))
                left.difference_update(some.schedules)
                tasks.append(self._shard.tasks.start(self._deliver(topic_id, partition, some), "delivery"))
                some.claim()
                tasks[-1].add_done_callback(some.drop)  # also if the task is cancelled before it starts
        self._shard.release(topic_id, left)
        return tasks

    async def _read_round(self, topic: Topic, digests: list[bytes], now_ms: int) -> dict[int, DueRecords]:
        """Read the first of these held schedules, up to the size of a batch, and return them by their partitions."""
        reader = RecordReader(self._shard.replica)
        pace = Pace()
        limit_bytes = batch_bytes_max(self._node, topic)
        size_bytes = 0
        found = defaultdict[int, DueRecords](lambda: DueRecords(self._shard, self._around.budget, topic.topic_id))
        unkeyed_partition = self._next_partition(topic)
        for digest in digests:
            await pace.pause_if_due()
            if (prepared := self._prepare(topic, digest, reader, now_ms, limit_bytes)) is None:
                continue
            schedule, when = prepared
            size_bytes += batch_bytes_of(schedule)
            if found and size_bytes > min(limit_bytes, ROUND_BYTES):
                break
            key = schedule.key
            partition = schedule.partition
            if partition is None:
                partition = unkeyed_partition if key is None else partition_for_key(key, len(topic.partitions))
            found[partition].due.append(Due(digest, when, may_move=key is None and schedule.partition is None))
            found[partition].schedules[digest] = schedule
        return found

    def _prepare(
        self, topic: Topic, digest: bytes, reader: RecordReader, now_ms: int, limit_bytes: int
    ) -> tuple[Schedule, Occurrence] | None:
        """Read a due schedule and check its record. If the record is refused, postpone the schedule and return None."""
        entry = self._core.entry(topic.topic_id, digest)
        assert entry is not None, "the schedule is held"
        try:
            schedule = by_own_rules(reader.read(entry.offset, Schedule))
            if schedule.due_ms > now_ms:  # D1: the node has got the schedule's time zone only after it read the log
                self._postpone_one(topic.topic_id, digest, "new time zone rules have moved their time", Cause.RECORD)
                return None
            owner = Identity(*schedule.owner)
            if not self._around.authorizer.may(owner, Operation.WRITE, ResourceType.TOPIC, topic.name):
                reason = (
                    f"their owner {owner.principal} needs WRITE on the topic: `kraft acl grant` gives that permission"
                )
                self._postpone_one(topic.topic_id, digest, reason, Cause.PERMISSION)
                return None
            check_size(schedule, limit_bytes)
            return schedule, occurrence(schedule.timing, schedule.due_ms, now_ms)
        except RefusedError as refused:
            self._postpone_one(topic.topic_id, digest, refused.message, Cause.RECORD)
            return None

    def _next_partition(self, topic: Topic) -> int:
        """Return the partition for a round's records without keys: the next one that can take them at once."""
        image = self._node.image
        count = len(topic.partitions)
        first = next(self._rotation)
        partitions = (step % count for step in range(first, first + count))
        free = (
            partition
            for partition in partitions
            if (topic.topic_id, partition) not in self._busy and image.leader_of(topic, partition)
        )
        return next(free, first % count)

    async def _postpone(self, topic_id: UUID, some: Iterable[Due], reason: str) -> None:
        """Postpone held schedules whose partition takes no writes.

        Those that may go to any partition get their own obstacle, because they need not wait for this partition.
        """
        topic = self._node.image.topics.get(topic_id)
        pace = Pace()
        has_others = topic is not None and len(topic.partitions) > 1
        for due in some:
            own_reason = f"{reason} (another partition is tried next)" if has_others and due.may_move else reason
            self._postpone_one(topic_id, due.digest, own_reason, Cause.OUTAGE)
            await pace.pause_if_due()

    def _postpone_one(self, topic_id: UUID, digest: bytes, reason: str, cause: Cause) -> None:
        present = present_at(self._node)
        self._core.timetable(topic_id).postpone(digest, reason, cause, 0 if present is None else present.earliest_ms)

    def _probe_pause_ms(self, cause: Cause) -> int:
        """Return the longest pause between retries at one obstacle, so that all obstacles together cost little."""
        counted_s, count = self._counted_obstacles
        if (now_s := self._node.loop.time()) >= counted_s + POLL_INTERVAL_S:
            count = sum(timetable.obstacles_count for timetable in self._core.timetables.values())
            self._counted_obstacles = now_s, count
        return max(PROBE_PAUSE_MS, count * PROBE_GAPS_MS[cause])

    # ---- one batch

    async def _deliver(self, topic_id: UUID, partition: int, some: DueRecords) -> None:
        try:
            intent, now_ms = await self._commit_intent(topic_id, partition, some)
        except _FAILURES as error:
            await self._postpone(topic_id, some.due, error.message)
        else:
            await self._append(intent, some, now_ms)
        self._end(topic_id, partition, some)

    async def _commit_intent(self, topic_id: UUID, partition: int, some: DueRecords) -> tuple[Intent, int]:
        """Get a ticket and commit its intent. Return that intent and the time of its batch."""
        timings = {digest: schedule.timing for digest, schedule in some.schedules.items()}
        dropping = self._node.loop.call_later(KEEP_S, some.drop)
        try:
            if self._producer_id is None:
                self._producer_id = (await self._around.producer_ids.allocate(timeout_s=ANSWER_S)).producer_id
            ticket = await self._ask_leader(topic_id, partition, IssueTicket(topic_id, partition, self._producer_id))
            now_ms = max(self._shard.present().earliest_ms, *(due.when.due_ms for due in some.due))
            intent = Intent(topic_id, partition, ticket, [(due.digest, due.when) for due in some.due])
            times = ((due.digest, local_time(timings[due.digest], due.when.next_ms)) for due in some.due)
            intent = replace(intent, next_local_times={digest: local for digest, local in times if local})
            await self._shard.write([LogRecord(intent_key(intent), encode_value(now_ms, intent))])
        finally:
            dropping.cancel()
        return intent, now_ms

    async def _send(self, intent: Intent, some: DueRecords, now_ms: int) -> list[InvalidRecord]:
        topic_id = intent.topic_id
        partition = intent.partition
        ticket = intent.ticket
        await some.load()
        if len(some.schedules) < len(some.due):  # D2: a successor takes the batch to have all records of its intent
            raise RefusedError(
                ErrorCode.CORRUPT_MESSAGE, f"{self._shard.replica.name} can't be read: see `kraft status`"
            )
        records = [delivered_record(some.schedules[due.digest], due.when, now_ms) for due in some.due]
        batch = build_batch(records, producer_id=ticket.producer_id, producer_epoch=0, base_sequence=ticket.sequence)
        call = AppendDueRecords(topic_id, partition, ticket, batch, is_draining=not _repeating(some.due))
        return await self._ask_leader(topic_id, partition, call)

    async def _append(self, intent: Intent, some: DueRecords, now_ms: int) -> None:
        """Send the batch of a committed intent, and commit its outcome."""
        topic_id = intent.topic_id
        invalid = list[InvalidRecord]()
        failure = None
        failed = some.due
        is_unknown = False
        try:
            invalid = await self._send(intent, some, now_ms)
        except RefusedError as refused:
            failure = refused.message
            if refused.code in _PRODUCER_ERRORS:
                self._producer_id = None
            if refused.code is ErrorCode.KAFKA_STORAGE_ERROR:
                # The single schedules of a mixed batch stay due, because a full disk may take them alone (L12).
                failed = _repeating(some.due) or some.due
        except OutcomeUnknownError as unknown:
            failure = unknown.message
            is_unknown = True
        if is_unknown:  # this waits outside the handler, whose traceback has the batch
            some.drop()
            failure = None if await self._was_written(intent) else failure
        await self._settle(intent, some, [] if invalid or failure is not None else some.due, now_ms)
        if failure is not None:
            await self._postpone(topic_id, failed, failure)
        # The valid records of a refused batch stay due, so the next round writes them without the invalid ones.
        pace = Pace()
        for index, message in invalid:
            self._postpone_one(topic_id, some.due[index].digest, message, Cause.RECORD)
            await pace.pause_if_due()

    async def _resume(self, intent: Intent, some: DueRecords, batch_ms: int) -> None:
        """Finish a delivery that an earlier coordinator has begun."""
        await self._settle(intent, some, some.due if await self._was_written(intent) else [], batch_ms)
        self._end(intent.topic_id, intent.partition, some)

    async def _was_written(self, intent: Intent) -> bool:
        """Have the intent's ticket revoked, and return whether its batch is committed. This waits for a leader."""
        topic_id = intent.topic_id
        partition = intent.partition
        backoff = Backoff(0.02, POLL_INTERVAL_S, alarm=self._node.leader_changes)
        offset = intent.ticket.end_offset
        while topic_id in self._node.image.topics:
            try:
                use = await self._ask_leader(
                    topic_id, partition, RevokeTicket(topic_id, partition, intent.ticket, offset)
                )
            except _FAILURES as error:
                self._core.timetable(topic_id).stalls[partition] = error.message
                await backoff.pause()
                continue
            if use.search_offset is None:
                return use.is_written
            offset = use.search_offset
        return False

    async def _settle(self, intent: Intent, some: DueRecords, written: list[Due], batch_ms: int) -> None:
        """Commit the end of an intent, and the end or the next time of each schedule whose record was written."""
        if any(due.when.next_ms is not None for due in written):
            await some.load_repaired()  # D2: a schedule that stayed due would be written again after its repair
            written = [due for due in written if due.when.next_ms is None or due.digest in some.schedules]
        else:
            some.drop()
        self._core.timetable(intent.topic_id).on_written(due.digest for due in written)
        records = []
        for digest, when, _ in written:
            if when.next_ms is None:
                records.append(LogRecord(entry_key(intent.topic_id, digest), None))
            else:
                schedule = some.schedules[digest]
                local = intent.next_local_times.get(digest)
                missed_count = schedule.missed_count + when.missed_count
                moved = replace(
                    schedule, due_ms=when.next_ms, due_local=local, missed_count=missed_count, last_run_ms=batch_ms
                )
                records.append(schedule_record(intent.topic_id, digest, moved))
        await self._write_surely([*records, LogRecord(intent_key(intent), None)])
        self._around.counts["delivered"] += len(written)
        self._around.counts["missed"] += sum(due.when.missed_count for due in written)

    def _end(self, topic_id: UUID, partition: int, some: DueRecords) -> None:
        self._busy.remove((topic_id, partition))
        self._core.timetable(topic_id).stalls.pop(partition, None)
        self._shard.release(topic_id, [due.digest for due in some.due])

    async def _write_surely(self, records: list[LogRecord]) -> None:
        """Write the records, and try again until they are committed or the end of this coordinator cancels the task."""
        backoff = Backoff(0.02, POLL_INTERVAL_S)
        while True:
            with suppress(*_FAILURES):
                return await self._shard.write(records)
            await backoff.pause()

    async def _ask_leader(self, topic_id: UUID, partition: int, call: BrokerCall[Answer]) -> Answer:
        image = self._node.image
        if (topic := image.topics.get(topic_id)) is None or partition >= len(topic.partitions):
            raise RefusedError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"the topic has no partition {partition}")
        if (leader := image.leader_of(topic, partition)) is None:
            reason = f"{topic.name}-{partition} has no leader: start its brokers"
            raise RefusedError(ErrorCode.LEADER_NOT_AVAILABLE, reason)
        return await self._around.send(leader, call)


def _repeating(some: list[Due]) -> list[Due]:
    """Return the schedules that stay after their delivery. Their runs are new work, which frees no space."""
    return [due for due in some if due.when.next_ms is not None]
