"""Writes the records of one request to their partitions, for all produce routes.

Every record has its own outcome. Different partitions are appended to at the same time, and the records of one
partition keep the order of the request (S14). An expected offset is refused if the records go to several partitions,
and a producer's sequence is refused if they need more than one batch.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import chain
from typing import Annotated, Final, Literal

from aiohttp import web
from msgspec import Meta, Struct

from api.http.protocol.errors import (
    BATCH,
    RECORD_ERRORS,
    RETRIABLE,
    TOO_LARGE,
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
from api.http.writes.batch_building import build_idempotent_batch
from api.http.writes.idempotence import one_named_partition, producer_stamp
from api.http.writes.joined_writes import JOINED_WRITES, JoinedWrites
from api.http.writes.leader_appends import (
    ACKS,
    AppendedRecords,
    ProduceOptions,
    append_batches,
)
from broker.errors import read_only_error
from broker.steps import gather, in_thread_if
from kraft_log.core.partitioner import partitions_for_keys
from metadata.image import Broker, Topic
from metadata.topic_configs import MIRROR_SOURCE
from metadata.topic_names import check_not_internal
from runtime.background.client_tasks import pause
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


def check_writable(topic: Topic) -> None:
    """Refuse a request to a topic that takes no client's records, before any part of that request is stored.

    Raises RefusedError(INVALID_TOPIC_EXCEPTION) for an internal topic, because only coordinators may write there.
    Raises ApiError (409) for a topic that is a mirror or is being restored.
    """
    check_not_internal(topic.name, "write to", topic.topic_id)
    if MIRROR_SOURCE in topic.configs:
        raise from_refusal(read_only_error(topic.name))


def open_produce(context: Context, request: web.Request, topic: Topic, query: ProduceQuery) -> Produce:
    """Call `check_writable`, and parse the options that all produce routes share. Call it before the body is read."""
    check_writable(topic)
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
        if count == 1 or produce.options.expected_offset is not None or not _may_spare_others(error):
            raise
        return await _write_many(produce, [partition] * count, records, body_bytes)
    return _all_written(partition, appended, count)


def _may_spare_others(error: ApiError) -> bool:
    """Return whether the error names its records or is about the size of a batch, so that others may be written."""
    return error.outcome is not Outcome.UNKNOWN and (RECORD_ERRORS in error.details or error.error_code == TOO_LARGE)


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

    If single records are refused, the append is repeated without them. Any other failure ends all further appends.
    """
    topic = produce.topic
    partition = written.partitions[group[0]]
    parts = deque([group])
    try:
        if partition >= len(topic.partitions):
            raise partition_not_found(topic.name, partition, len(topic.partitions))
        while parts:
            own = [records[index] for index in parts[0]]
            try:
                appended = await produce.writes.append(topic, partition, own, produce.options, body_bytes)
            except ApiError as error:
                if not _may_spare_others(error):
                    raise
                parts.extendleft(reversed(_parts_to_retry(parts.popleft(), error, written.errors)))
            else:
                _store_result(written, parts.popleft(), appended)
    except ApiError as error:
        written.errors.update(dict.fromkeys(parts.popleft(), error.with_outcome(Outcome.NOT_WRITTEN)))
        unsent = ApiError(error.status, error.error_code, error.message, outcome=Outcome.NOT_WRITTEN)
        written.errors.update(dict.fromkeys(chain.from_iterable(parts), unsent))


def _parts_to_retry(part: list[int], refused: ApiError, errors: dict[int, ApiError]) -> list[list[int]]:
    """Give each finally refused record of `part` its error, and return the other records as parts, in their order."""
    invalid = invalid_records(refused)
    if not invalid and len(part) > 1:
        # The leader's max.message.bytes is lower than the one for which this request has joined its records.
        middle = len(part) // 2
        return [part[:middle], part[middle:]]
    invalid = invalid or {0: refused}
    for position, error in invalid.items():
        errors[part[position]] = error.with_outcome(Outcome.NOT_WRITTEN)
    others = [index for position, index in enumerate(part) if position not in invalid]
    return [others] if others else []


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
