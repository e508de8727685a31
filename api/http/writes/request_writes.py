"""Write the records of one request to their partitions; all produce routes use this.

Every record has its own outcome. Partitions are appended at the same time, the records of one partition in the order of
the request (S14). Refuses an expected offset for several partitions, and a producer's sequence for more than one batch.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Annotated, Final, Literal

from aiohttp import web
from msgspec import Meta, Struct

from api.http.protocol.errors import (
    BATCH,
    RECORD_ERRORS,
    ApiError,
    Outcome,
    bad_request,
    from_refusal,
    invalid_records,
    partition_not_found,
)
from api.http.protocol.fields import OffsetField
from api.http.protocol.query import Query
from api.http.routing.context import Context
from api.http.routing.partition_choice import are_unkeyed, indexes_by_partition
from api.http.routing.paths import check_partition, is_forwarded, leader_headers, redirect_to_leader
from api.http.writes.idempotence import one_named_partition, producer_stamp
from api.http.writes.joined_writes import JOINED_WRITES, JoinedWrites
from api.http.writes.leader_appends import (
    ACKS,
    AppendedRecords,
    ProduceOptions,
    append_batches,
    build_batches,
    build_idempotent_batch,
)
from broker.errors import read_only_error
from broker.steps import Pace, gather, in_thread_if
from metadata.image import Broker, Topic
from metadata.topic_configs import MIRROR_SOURCE
from metadata.topic_names import check_not_internal
from wire.partitioner import partitions_for_keys
from wire.record_batch import RecordFields

TIMEOUT_MS_MAX: Final = 120_000
"""Kafka's delivery.timeout.ms."""


RECORDS_AT_ONCE: Final = 2_000
"""What one step converts."""
LOOP_KEY_BYTES_MAX: Final = 256 * 1024
"""More bytes of keys are hashed in a thread."""


class ProduceQuery(Query):
    """The parameters of all produce routes."""

    acks: Literal["all", "-1", "0", "1"] = "all"
    """When to answer.

    `all` or `-1`: when every in-sync replica has the records on disk; `1` or `0`: when the leader has appended them."""
    timeout: Annotated[int, Meta(ge=1, le=TIMEOUT_MS_MAX)] = 30_000
    """How long to wait for that, in ms."""
    expected_offset: OffsetField | None = None
    """Write only if this is the partition's next offset; otherwise the answer is 412."""
    redirect: bool = False
    """Answer 307 with the leader's address if another node leads the partition."""


class WriteResult(Struct, frozen=True):
    """The outcome of each record, by its index in the request."""

    partitions: Sequence[int]
    offsets: Sequence[int]
    """-1 if the record was not written, or its outcome is unknown."""
    append_times_ms: Sequence[int]
    """-1 if the record kept its own timestamp."""
    errors: dict[int, ApiError]
    leaders: dict[int, Broker]
    is_duplicate: bool = False
    """All records had been appended earlier, at these offsets (S13)."""

    def headers(self, context: Context) -> dict[str, str]:
        """Return `X-Leader-*` if one broker has appended all records."""
        return leader_headers(context, *self.leaders.values()) if len(self.leaders) == 1 else {}


class Produce(Struct, frozen=True):
    """One request to write; `wants_redirect`: the client prefers a redirect to the leader."""

    context: Context
    request: web.Request
    topic: Topic
    options: ProduceOptions
    wants_redirect: bool
    writes: JoinedWrites


def open_produce(context: Context, request: web.Request, topic: Topic, query: ProduceQuery) -> Produce:
    """Parse what all produce routes share; call it before the body is read.

    Raises RefusedError(INVALID_TOPIC_EXCEPTION) for an internal topic: only coordinators may write there.
    Raises ApiError (409) for a topic that is being restored.
    """
    check_not_internal(topic.name, "write to", topic.topic_id)
    if MIRROR_SOURCE in topic.configs:
        raise from_refusal(read_only_error(topic.name))
    producer = producer_stamp(request)
    options = ProduceOptions(
        ACKS[query.acks], query.timeout, query.expected_offset, not is_forwarded(request), producer
    )
    return Produce(context, request, topic, options, query.redirect, request.app[JOINED_WRITES])


def check_count(produce: Produce, count: int, what: str) -> None:
    if count == 0:
        raise ApiError(422, BATCH, f"{what} is empty: send at least one record")
    limit = produce.context.settings.batch_records_max
    if count > limit:
        raise ApiError(422, BATCH, f"{what} has too many records, at most {limit} are allowed: send smaller batches")


async def write(
    produce: Produce,
    records: Sequence[RecordFields],
    named: Sequence[int | None],
    *,
    body_bytes: int,
) -> WriteResult:
    """Append all records. `named`: the partition that each names; `body_bytes`: the size of the request's body."""
    context, topic = produce.context, produce.topic
    if produce.options.producer is not None:
        return await _write_idempotent(produce, records, one_named_partition(named), body_bytes)
    if named.count(None) == len(named) and are_unkeyed(records):
        partition = produce.writes.unkeyed_partition(topic, produce.options, body_bytes)
        return await _write_one(produce, partition, records, body_bytes)
    if body_bytes > LOOP_KEY_BYTES_MAX:
        named = await _with_partitions_of_keys(records, named, len(topic.partitions))
    assigned = context.partition_choice.assign(context.node.image, topic, records, named)
    first = assigned[0]
    if assigned.count(first) == len(assigned) and first < len(topic.partitions):
        if produce.wants_redirect:
            redirect_to_leader(context, produce.request, topic, first)
        return await _write_one(produce, first, records, body_bytes)
    if produce.options.expected_offset is not None:
        raise bad_request("expected_offset needs records of one partition: name the partition, or leave it out")
    return await _write_many(produce, assigned, records, body_bytes)


async def _with_partitions_of_keys(
    records: Sequence[RecordFields], named: Sequence[int | None], partitions_count: int
) -> list[int | None]:
    """Return `named` with a partition for each record that has a key, without blocking the event loop."""
    keys = {index: key for index, record in enumerate(records) if (key := record[0]) and named[index] is None}
    is_long = sum(map(len, keys.values())) > LOOP_KEY_BYTES_MAX
    await asyncio.sleep(0)
    by_key = await in_thread_if(is_long, partial(partitions_for_keys, list(keys.values()), partitions_count))
    found = list(named)
    for index, partition in zip(keys, by_key, strict=True):
        found[index] = partition
    await asyncio.sleep(0)
    return found


async def _write_one(produce: Produce, partition: int, records: Sequence[RecordFields], body_bytes: int) -> WriteResult:
    count = len(records)
    try:
        appended = await produce.writes.append(produce.topic, partition, records, produce.options, body_bytes)
    except ApiError as error:
        if count == 1 or produce.options.expected_offset is not None or not _concerns_single_records(error):
            raise
        return await _write_many(produce, [partition] * count, records, body_bytes)
    return _all_written(partition, appended, count)


def _concerns_single_records(error: ApiError) -> bool:
    """Return whether a record fits into no batch, which shows before the append, or the leader has named records."""
    return error.outcome is None or RECORD_ERRORS in error.details


async def _write_idempotent(
    produce: Produce, records: Sequence[RecordFields], partition: int, body_bytes: int
) -> WriteResult:
    """Append the records as one batch, so all or none."""
    context, topic = produce.context, produce.topic
    check_partition(topic, partition)
    if produce.wants_redirect:
        redirect_to_leader(context, produce.request, topic, partition)
    producer = produce.options.producer
    assert producer is not None
    batch = await build_idempotent_batch(context, topic, records, producer, records_bytes_max=body_bytes)
    appended = await append_batches(context, topic, partition, batch, produce.options)
    return _all_written(partition, appended, len(records))


def _all_written(partition: int, appended: AppendedRecords, count: int) -> WriteResult:
    offsets = range(appended.base_offset, appended.base_offset + count)
    times = [appended.timestamp_ms] * count
    return WriteResult(
        [partition] * count, offsets, times, {}, {appended.leader.broker_id: appended.leader}, appended.is_duplicate
    )


async def _write_many(
    produce: Produce, assigned: list[int], records: Sequence[RecordFields], body_bytes: int
) -> WriteResult:
    """Append the records by partition; a record that cannot be written does not affect the others."""
    errors: dict[int, ApiError] = {}
    groups = indexes_by_partition(assigned)
    written = WriteResult(assigned, [-1] * len(records), [-1] * len(records), errors, {})
    await gather(_write_group(produce, group, records, body_bytes, written) for group in groups.values())
    return written


async def _write_group(
    produce: Produce,
    group: list[int],
    records: Sequence[RecordFields],
    body_bytes: int,
    written: WriteResult,
) -> None:
    context, topic = produce.context, produce.topic
    partition = written.partitions[group[0]]
    try:
        if partition >= len(topic.partitions):
            raise partition_not_found(topic.name, partition, len(topic.partitions))
        try:
            own = [records[index] for index in group]
            appended = await produce.writes.append(topic, partition, own, produce.options, body_bytes)
        except ApiError as error:
            if error.outcome is None:  # a record fits into no batch
                group, batches = await _without_too_large(produce, group, records, written.errors)
            else:
                group, batches = await _without_invalid(produce, group, records, written.errors, error)
        else:
            _store_result(written, group, appended)
            return
        while group:
            try:
                appended = await append_batches(context, topic, partition, batches, produce.options)
            except ApiError as error:
                group, batches = await _without_invalid(produce, group, records, written.errors, error)
            else:
                _store_result(written, group, appended)
                return
    except ApiError as error:
        written.errors.update(dict.fromkeys(group, error.with_outcome(Outcome.NOT_WRITTEN)))


async def _without_too_large(
    produce: Produce, group: list[int], records: Sequence[RecordFields], errors: dict[int, ApiError]
) -> tuple[list[int], bytearray]:
    """Drop the records that fit into no batch."""
    kept: list[int] = []
    pace = Pace()
    for index in group:
        await pace.pause_if_due()
        try:
            await build_batches(produce.context, produce.topic, [records[index]], records_bytes_max=2**62)
        except ApiError as error:
            errors[index] = error.with_outcome(Outcome.NOT_WRITTEN)
        else:
            kept.append(index)
    return kept, await _batches_of(produce, kept, records)


async def _without_invalid(
    produce: Produce, group: list[int], records: Sequence[RecordFields], errors: dict[int, ApiError], refused: ApiError
) -> tuple[list[int], bytearray]:
    """Drop the records that the leader refused individually; raises `refused` if there are none."""
    invalid = invalid_records(refused)
    if not invalid:
        raise refused
    for position, error in invalid.items():
        errors[group[position]] = error.with_outcome(Outcome.NOT_WRITTEN)
    kept = [index for position, index in enumerate(group) if position not in invalid]
    return kept, await _batches_of(produce, kept, records)


async def _batches_of(produce: Produce, indexes: list[int], records: Sequence[RecordFields]) -> bytearray:
    if not indexes:
        return bytearray()
    wanted = [records[index] for index in indexes]
    return await build_batches(produce.context, produce.topic, wanted, records_bytes_max=2**62)


def _store_result(written: WriteResult, group: list[int], appended: AppendedRecords) -> None:
    offsets, times = written.offsets, written.append_times_ms
    assert isinstance(offsets, list)
    assert isinstance(times, list)
    for offset, index in enumerate(group, appended.base_offset):
        offsets[index] = offset
    if appended.timestamp_ms >= 0:
        for index in group:
            times[index] = appended.timestamp_ms
    written.leaders[appended.leader.broker_id] = appended.leader


def produce_route(
    handler: Callable[[web.Request], Awaitable[web.StreamResponse]],
) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
    """Wrap a handler that writes: its errors have the outcome `not_written`, unless the append has set another."""

    async def route(request: web.Request) -> web.StreamResponse:
        try:
            return await handler(request)
        except ApiError as error:
            if error.status != 307:
                error.with_outcome(Outcome.NOT_WRITTEN)
            raise

    return route
