"""Writes the records of one request to their partitions, for all produce routes.

Every record has its own outcome. Different partitions are appended to at the same time, and the records of one
partition keep the order of the request (S14). An expected offset is refused if the records go to several partitions,
and a producer's sequence is refused if they need more than one batch.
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
    RETRIABLE,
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
from runtime.background.client_tasks import pause
from wire.partitioner import partitions_for_keys
from wire.record_batch import RecordFields

TIMEOUT_MS_MAX: Final = 120_000
"""The longest `timeout` of a write, which is the default of Kafka's `delivery.timeout.ms`."""


RECORDS_AT_ONCE: Final = 200
"""How many records are converted between two chances for other requests to run.

The number is low because each record may have many headers, which take longer to convert than the rest of it.
"""
LOOP_KEY_BYTES_MAX: Final = 256 * 1024
"""The most bytes of keys that are hashed on the event loop to choose partitions. More are hashed in a thread."""
TIME_WAIT_S: Final = 5.0
TIME_POLL_S: Final = 0.02
READ_ONLY: Final = "the topic is a read-only copy"
PRODUCE_ERRORS: Final = {
    409: f"{READ_ONLY}, the producer's sequence is not the next one, or the records were written too long ago to know "
    "their offset",
    412: "the partition does not end at `expected_offset`",
    413: "a record is above the topic's `max.message.bytes`, or the body above `http.body.max.bytes`",
    422: "the body has no records, or too many; or a key or value does not fit its schema",
}


class ProduceQuery(Query):
    """The parameters of all produce routes."""

    acks: Literal["all", "-1", "0", "1"] = "all"
    """When the write is acknowledged.

    With `all` or `-1`, the response comes when every in-sync replica has fsynced the records. With `1` or `0`, it comes
    when the leader has appended them.
    """
    timeout: Annotated[int, Meta(ge=1, le=TIMEOUT_MS_MAX)] = 30_000
    """How long to wait for the acknowledgement, in ms."""
    expected_offset: OffsetField | None = None
    """Write the records only if this is the partition's next offset. Otherwise the response is 412."""
    redirect: bool = False
    """If another node leads the partition, respond with a redirect (307) to that node instead of forwarding."""


class WriteResult(Struct, frozen=True):
    """The outcome of each record, by its index in the request."""

    partitions: Sequence[int]
    offsets: Sequence[int]
    """The offset of each record, or -1 if the record was not written or its outcome is unknown."""
    append_times_ms: Sequence[int]
    """The timestamp that the leader gave each record, or -1 if the record kept its own timestamp."""
    errors: dict[int, ApiError]
    leaders: dict[int, Broker]
    is_duplicate: bool = False
    """Whether an earlier attempt had already appended all records, at these offsets (S13)."""

    def headers(self, context: Context) -> dict[str, str]:
        """Return the `X-Leader-*` headers if one broker has appended all written records, and otherwise none."""
        return leader_headers(context, *self.leaders.values()) if len(self.leaders) == 1 else {}


class Produce(Struct, frozen=True):
    """One produce request with its topic and options.

    With `wants_redirect`, the client wants a redirect to the leader instead of having its request forwarded.
    """

    context: Context
    request: web.Request
    topic: Topic
    options: ProduceOptions
    wants_redirect: bool
    writes: JoinedWrites


def open_produce(context: Context, request: web.Request, topic: Topic, query: ProduceQuery) -> Produce:
    """Check that the topic is writable, and parse the options that all produce routes share.

    Call it before the body is read. Raises RefusedError(INVALID_TOPIC_EXCEPTION) for an internal topic, because only
    coordinators may write there. Raises ApiError (409) for a topic that is a mirror or is being restored.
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
    """Append the records of a request to their partitions, and return the outcome of each record.

    `named` has the partition that the client named for each record, or None. `body_bytes` is the size of the request's
    body, which serves as an upper bound for the size of the records. A failure of the request as a whole raises
    ApiError.
    """
    context = produce.context
    topic = produce.topic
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
    """Return a copy of `named` in which the records that have a key and no partition get their key's partition.

    Many bytes of keys are hashed in a thread, so that the event loop is not blocked.
    """
    keys = {index: key for index, record in enumerate(records) if (key := record[0]) and named[index] is None}
    is_long = sum(map(len, keys.values())) > LOOP_KEY_BYTES_MAX
    await pause()
    by_key = await in_thread_if(is_long, partial(partitions_for_keys, list(keys.values()), partitions_count))
    found = list(named)
    for index, partition in zip(keys, by_key, strict=True):
        found[index] = partition
    await pause()
    return found


async def _write_one(produce: Produce, partition: int, records: Sequence[RecordFields], body_bytes: int) -> WriteResult:
    """Append all records to one partition. If only some are refused, write the others without them."""
    count = len(records)
    try:
        appended = await produce.writes.append(produce.topic, partition, records, produce.options, body_bytes)
    except ApiError as error:
        if count == 1 or produce.options.expected_offset is not None or not _concerns_single_records(error):
            raise
        return await _write_many(produce, [partition] * count, records, body_bytes)
    return _all_written(partition, appended, count)


def _concerns_single_records(error: ApiError) -> bool:
    """Return whether the error is caused by single records, so that the other records may still be written.

    An error without an outcome comes from before the append, and means that a record is too large for a batch.
    Otherwise the leader must have listed the invalid records.
    """
    return error.outcome is None or RECORD_ERRORS in error.details


async def _write_idempotent(
    produce: Produce, records: Sequence[RecordFields], partition: int, body_bytes: int
) -> WriteResult:
    """Append the records of an idempotent request as one batch, so that either all are written or none."""
    context = produce.context
    topic = produce.topic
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
    """Append each record to its partition in `assigned`. A record that is refused does not affect the others."""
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
    """Append the records of one partition, whose indexes are in `group`, and store their outcomes in `written`.

    If single records are refused, the append is repeated without them.
    """
    context = produce.context
    topic = produce.topic
    partition = written.partitions[group[0]]
    try:
        if partition >= len(topic.partitions):
            raise partition_not_found(topic.name, partition, len(topic.partitions))
        try:
            own = [records[index] for index in group]
            appended = await produce.writes.append(topic, partition, own, produce.options, body_bytes)
        except ApiError as error:
            if error.outcome is None:
                # An error without an outcome comes from before the append: a record is too large for a batch.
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
    """Give each record that is too large for a batch its error. Return the indexes and the batches of the others."""
    kept: list[int] = []
    pace = Pace()
    for index in group:
        await pace.pause_if_due()
        try:
            # The huge bound makes `build_batches` measure the record, instead of assuming that it fits.
            await build_batches(produce.context, produce.topic, [records[index]], records_bytes_max=2**62)
        except ApiError as error:
            errors[index] = error.with_outcome(Outcome.NOT_WRITTEN)
        else:
            kept.append(index)
    return kept, await _batches_of(produce, kept, records)


async def _without_invalid(
    produce: Produce, group: list[int], records: Sequence[RecordFields], errors: dict[int, ApiError], refused: ApiError
) -> tuple[list[int], bytearray]:
    """Give each record that the leader has listed as invalid its error. Return the indexes and batches of the others.

    Raises `refused` if it lists no single records.
    """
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
    offsets = written.offsets
    times = written.append_times_ms
    assert isinstance(offsets, list)
    assert isinstance(times, list)
    for offset, index in enumerate(group, appended.base_offset):
        offsets[index] = offset
    if appended.timestamp_ms >= 0:
        for index in group:
            times[index] = appended.timestamp_ms
    written.leaders[appended.leader.broker_id] = appended.leader


async def _await_time(context: Context) -> None:
    """Wait until a starting node may stamp records, because retention would delete backdated ones (S20).

    Raises ApiError (503) if that takes too long. Only the image shows whether clocks are compared, so the wait includes
    the arrival of the image.
    """
    node = context.node
    now_s = asyncio.get_running_loop().time
    deadline_s = now_s() + TIME_WAIT_S
    while not node.image.brokers or node.clock_check.is_awaited():
        if context.is_draining or now_s() >= deadline_s:
            reason = f"node {node.broker_id} is starting, and has not reached the controller yet: ask another node"
            raise ApiError(503, RETRIABLE, reason)
        await asyncio.sleep(TIME_POLL_S)


def produce_route(
    handler: Callable[[web.Request], Awaitable[web.StreamResponse]],
) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
    """Wrap a produce handler so that its errors get the outcome `not_written`, unless they have an outcome already.

    On a node that is starting, the handler runs only when the node knows the time.
    """

    async def route(request: web.Request) -> web.StreamResponse:
        try:
            context: Context = request.context  # type: ignore[attr-defined]  # as `context_of`, without the call
            if context.node.clock_check.is_new:
                await _await_time(context)
            return await handler(request)
        except ApiError as error:
            if error.status != 307:
                error.with_outcome(Outcome.NOT_WRITTEN)
            raise

    return route
