"""Asks the leaders of partitions for the first record that a group has not read.

A coordinator does not know its consumers' isolation level. So a record counts only if every consumer can read it: it is
no marker, is not aborted, and lies before the first open transaction.

A leader keeps nothing between two questions. Each question brings the previous response along instead.

Invariant (G8): a leader reads its log only if the first unread record may have changed, and never reads remote storage.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Final
from uuid import UUID

from msgspec import Struct, structs

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.groups.lag.standstill import Unread
from broker.node_context import NodeContext
from broker.replication.fetched import Fetched, visible_batches
from broker.replication.replica import Replica
from broker.steps import Pace, gather, in_thread_if, runs
from wire.compression import Compression
from wire.errors import RefusedError
from wire.record_batch import RecordBatch
from wire.record_filter import offsets_and_timestamps

QUESTIONS_AT_ONCE: Final = 500
READING_S: Final = 0.5
"""How long a leader reads for one call. The next call continues the searches that have not ended."""
FIRST_READ_BYTES: Final = 1 << 10
LATER_READ_BYTES: Final = 128 << 10
"""The size of the reads that pass markers and aborted records."""
PARSED_ON_LOOP_MAX: Final = 1_000
"""The most records of a batch that the loop walks itself."""


class Question(Struct, frozen=True, array_like=True, gc=False):
    topic_id: UUID
    partition: int
    position: int | None
    """The offset from which the group reads. None stands for the partition's present end."""
    previous: Unread | None
    client_id: str | None = None
    was_told: bool = False
    told_offset: int | None = None
    """A leader ignores the last three fields. Its predecessors need the first two of them in the array."""


class FindUnread(BrokerCall[list[Unread | None]], frozen=True):
    """Asks a broker for first unread records. The response has None for a partition that it does not lead."""

    questions: list[Question]


OnResponse = Callable[[Unread | None], object]


def end_question(topic_id: UUID, partition: int) -> Question:
    """Return a question whose response has the high watermark as `position`, and `is_at_start` if the log is empty."""
    return Question(topic_id, partition, position=None, previous=None)


class UnreadRecords:
    """Finds first unread records in any partition, and serves `FindUnread` for those that this broker leads."""

    def __init__(self, node: NodeContext, calls: BrokerCalls) -> None:
        self._node = node
        self._calls = calls
        calls.incoming.serve(FindUnread, self._find_own, is_for_client=True)

    async def find(self, questions: Iterable[tuple[Question, OnResponse]]) -> None:
        """Ask the leaders, and pass each response on as it arrives. It is None if the leader does not respond."""
        image = self._node.image
        pace = Pace()
        by_leader = dict[int, list[tuple[Question, OnResponse]]]()
        for question, on_response in questions:
            topic = image.topics.get(question.topic_id)
            leader = None if topic is None else image.leader_of(topic, question.partition)
            if leader is None:
                on_response(None)
            else:
                by_leader.setdefault(leader.broker_id, []).append((question, on_response))
            await pace.pause_if_due()
        await gather(self._ask(broker_id, asked) for broker_id, asked in by_leader.items())

    async def _ask(self, broker_id: int, questions: list[tuple[Question, OnResponse]]) -> None:
        pace = Pace()
        responds = True
        for some in runs(questions, QUESTIONS_AT_ONCE):
            responses = list[Unread | None]([None] * len(some))
            try:
                if responds:
                    responses = await self._calls.call(broker_id, FindUnread([question for question, _ in some]))
            except (RefusedError, OutcomeUnknownError):
                responds = False
            for (_, on_response), unread in zip(some, responses, strict=True):
                on_response(unread)
            await pace.pause_if_due()

    async def _find_own(self, call: FindUnread) -> list[Unread | None]:
        pace = Pace()
        responses = list[Unread | None]([None] * len(call.questions))
        searches = list[tuple[int, Replica, Unread]]()
        for index, question in enumerate(call.questions):
            with suppress(RefusedError):
                replica = self._node.replica(question.topic_id, question.partition)
                if replica.knows_high_watermark and not replica.is_isolated:
                    responses[index] = unread = self._without_reading(replica, question)
                    if unread.waits is None:
                        searches.append((index, replica, unread))
        # A commit that stands still goes first, so that busy partitions on a slow disk can't keep it waiting for ever.
        searches.sort(key=lambda search: call.questions[search[0]].previous is None)
        with suppress(TimeoutError):
            async with asyncio.timeout(READING_S):
                for index, replica, unread in searches:
                    await _search(replica, unread, partial(responses.__setitem__, index), pace)
        return responses

    def _without_reading(self, replica: Replica, question: Question) -> Unread:
        """Return what is known without a read. If `waits` is None, a search must continue at `offset`."""
        position = replica.high_watermark if question.position is None else question.position
        log_version = (replica.leader_epoch, replica.log.compaction.removals_count)
        offset = max(position, replica.earliest_offset)
        waits: bool | None = None
        timestamp_ms = None
        searched_offset = 0
        previous = question.previous
        is_valid = previous is not None and (previous.position, previous.log_version) == (position, log_version)
        if previous is not None and is_valid and previous.offset >= offset:
            offset = previous.offset
            waits = previous.waits or None
            timestamp_ms = previous.timestamp_ms
            searched_offset = previous.searched_offset
        if not waits and offset >= replica.log.readable_end_offset(committed_only=True):
            waits = False
        is_at_start = position <= replica.earliest_offset
        return Unread(
            position,
            waits,
            offset,
            timestamp_ms,
            log_version,
            is_at_start=is_at_start,
            searched_offset=searched_offset,
            high_watermark=replica.high_watermark,
        )


async def _search(replica: Replica, unread: Unread, on_progress: OnResponse, pace: Pace) -> None:
    """Read the local log from `unread.offset` on, until it is known whether a record waits.

    The result stays unknown if the log can't be read there. Health reports that by other conditions.
    """
    log = replica.log
    first_offset = unread.offset
    remote_count = log.log_start_offset - first_offset
    if remote_count > 1 and not log.producers.has_transactions:
        # A single offset may be the marker behind a group that has read everything, even if the log has forgotten it.
        on_progress(structs.replace(unread, waits=True))
        return
    offset = max(first_offset, log.log_start_offset, unread.searched_offset)
    max_bytes = FIRST_READ_BYTES
    with suppress(RefusedError):
        while replica.is_leader and offset < log.readable_end_offset(committed_only=True):
            record, next_offset = await _read_first(replica, offset, max_bytes)
            if record is not None and remote_count > 0:  # the first record that waits may be in remote storage
                on_progress(structs.replace(unread, waits=True))
            elif record is not None:
                record_offset, timestamp_ms = record
                known_ms = timestamp_ms if timestamp_ms >= 0 else None
                on_progress(structs.replace(unread, waits=True, offset=record_offset, timestamp_ms=known_ms))
            elif remote_count > 0:
                on_progress(structs.replace(unread, searched_offset=next_offset))
            else:
                is_at_end = next_offset >= log.readable_end_offset(committed_only=True)
                on_progress(structs.replace(unread, waits=False if is_at_end else None, offset=next_offset))
            await pace.pause_if_due()
            if record is not None or next_offset <= offset:
                return
            offset = next_offset
            max_bytes = LATER_READ_BYTES


async def _read_first(replica: Replica, offset: int, max_bytes: int) -> tuple[tuple[int, int] | None, int]:
    """Read once, and return the offset and timestamp of the first readable record, if any, and where the read ended."""
    log = replica.log
    end_offset = log.readable_end_offset(committed_only=True)
    # Read the log directly, because `Replica.fetch` would count in the metrics, and would download records.
    read = await replica.read_when_cached(partial(log.read, offset, max_bytes=max_bytes, upper_offset=end_offset))
    aborted = log.aborted_transactions(offset, read.next_offset)
    for batch in visible_batches(Fetched(read, end_offset, log.log_start_offset, end_offset, aborted=aborted)):
        is_long = batch.compression is not Compression.NONE or batch.record_count > PARSED_ON_LOOP_MAX
        if (record := await in_thread_if(is_long, partial(_first_in_batch, batch, offset))) is not None:
            return record, read.next_offset
    return None, read.next_offset


def _first_in_batch(batch: RecordBatch, offset: int) -> tuple[int, int] | None:
    """Return the offset and timestamp of the batch's first record from `offset` on, or None if it has none."""
    try:
        return next((record for record in offsets_and_timestamps(batch) if record[0] >= offset), None)
    except RefusedError:  # a malformed batch is just what makes consumers stuck
        return max(offset, batch.base_offset), batch.max_timestamp
