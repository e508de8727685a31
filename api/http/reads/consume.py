"""`POST .../partitions/-/records:consume`: reads many partitions of a topic in one request.

The read starts at the offsets in the body, or at the start or the end of every partition. With `?timeout=` it waits
until a partition has records. A read of every partition also covers those that are added while it waits. Each request
begins with another partition, so that a busy partition does not use up `max_poll_records` every time.

A client's mistake, such as an unknown partition or an offset out of range, fails the whole request. If a partition
can't be read at the moment, or its next record does not fit `format`, the answer has an error for that partition. The
request then fails only if no partition could be read.
"""

import asyncio
from contextlib import suppress
from typing import Annotated, Any, Final

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import READ_TOPIC
from api.http.access.quotas import READS
from api.http.access.rights import client_rights
from api.http.protocol.errors import ApiError, bad_request, topic_not_found
from api.http.protocol.fields import OffsetField, PartitionField, TimestampField
from api.http.protocol.in_flight import reserve_expanded
from api.http.protocol.media import COLUMNS, JSON, MSGPACK, negotiate
from api.http.protocol.replies import body_reply
from api.http.reads.answer_records import AnswerRecords
from api.http.reads.isolation import IsolationQuery
from api.http.reads.leader_reads import EARLIEST, LATEST, READ_ERRORS, Batches, RecordsLeft
from api.http.reads.many_partitions import Position, ReadLimits, read_available, wait_for_any
from api.http.reads.partition_records import PollTimeoutField
from api.http.reads.record_columns import RecordColumns
from api.http.reads.record_forms import ReadFormat, ValueBytesField, check_fits_columns, form_for
from api.http.reads.record_rendering import FetchedRecord, Form, PackedFetchedRecord
from api.http.reads.record_shapes import JsonShape, PackedShape
from api.http.reads.schema_decoding import RecordDecoder
from api.http.reads.tails import TAILS, Tail
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.overload import reserve_large_read
from api.http.routing.path_templates import PARTITION
from api.http.routing.paths import ABOUT_LOGS, check_partition, find_partition, log_headers
from api.http.routing.route import SecondCopy
from metadata.bounds import MAX_PARTITIONS_PER_TOPIC
from metadata.image import Topic
from metadata.integers import MAX_INT32

CountField = Annotated[int, Meta(ge=1, le=MAX_INT32)]


class ConsumeQuery(IsolationQuery):
    timeout: PollTimeoutField = 0
    """How long to wait, in ms, until any of the partitions has records."""
    format: ReadFormat = "auto"
    """How keys and values are written in the response. `auto` gives text for valid UTF-8, and base64 otherwise.

    `schema` is like `auto`, but decodes keys and values that were written with a schema to JSON. `decoded` is like
    `auto`, but decodes the records of internal topics to JSON. With `json`, a key that is not JSON is written as with
    `auto`.
    """
    max_value_bytes: ValueBytesField | None = None
    """Cut each key and value to this many bytes. If one is cut, its full length is given in `size`."""


class ConsumePosition(Struct, forbid_unknown_fields=True, omit_defaults=True):
    partition_id: PartitionField
    offset: OffsetField


class ConsumeRequest(Struct, forbid_unknown_fields=True, omit_defaults=True):
    """Where to read and how much. Without `offsets`, every partition is read from its start, its end or a time."""

    offsets: Annotated[list[ConsumePosition], Meta(max_length=MAX_PARTITIONS_PER_TOPIC)] | None = None
    """The partitions to read, each with the offset at which to start."""
    from_beginning: bool = False
    """Start each partition at its first record."""
    timestamp: TimestampField | None = None
    """Start each partition at its first record with this timestamp or a later one, in ms since the epoch."""
    max_poll_records: CountField = 500
    """The most records to return, for all partitions together."""
    fetch_max_bytes: CountField = 1024 * 1024
    """The most bytes of records to return, for all partitions together. The first record is returned in any case."""


class ConsumedPartition(Struct, forbid_unknown_fields=True, kw_only=True):
    """The records of one partition, or the error that says why the partition can't be read at the moment."""

    partition_id: int
    next_offset: int | UnsetType = UNSET
    """The offset at which to continue. With an error, it is the first offset after the unreadable records, if any."""
    high_watermark: int | UnsetType = UNSET
    last_stable_offset: int | UnsetType = UNSET
    """The offset up to which readers of committed records can read.

    It is the start of the oldest open transaction, or the high watermark if no transaction is open.
    """
    log_start_offset: int | UnsetType = UNSET
    records: list[FetchedRecord] | UnsetType = UNSET
    error_code: int | UnsetType = UNSET
    message: str | UnsetType = UNSET
    cause: str | UnsetType = UNSET
    """Why an intact batch can't be read (error 50002): it is `too_large` to decompress, or `malformed`."""


class ConsumeResponse(Struct, forbid_unknown_fields=True):
    cluster_id: str
    topic_name: str
    partition_data_list: list[ConsumedPartition]


class PackedConsumedPartition(ConsumedPartition, forbid_unknown_fields=True, kw_only=True):
    """A partition in MessagePack, where keys, values and header values are bytes."""

    records: list[PackedFetchedRecord] | UnsetType = UNSET  # type: ignore[assignment]  # only for the OpenAPI document


class PackedConsumeResponse(Struct, forbid_unknown_fields=True):
    cluster_id: str
    topic_name: str
    partition_data_list: list[PackedConsumedPartition]


class ConsumedColumns(ConsumedPartition, forbid_unknown_fields=True, kw_only=True):
    """A partition whose records are columns."""

    records: RecordColumns | UnsetType = UNSET  # type: ignore[assignment]  # only for the OpenAPI document


class ColumnsConsumeResponse(Struct, forbid_unknown_fields=True):
    cluster_id: str
    topic_name: str
    partition_data_list: list[ConsumedColumns]


_encode: Final = msgspec.json.Encoder().encode
_encode_msgpack: Final = msgspec.msgpack.Encoder().encode

FetchResults = dict[int, Batches | ApiError]


@route(
    "POST",
    PARTITION + "/records:consume",
    "consumeRecords",
    needs=READ_TOPIC,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    only_reads=True,
    body_is_optional=True,
    example={"from_beginning": True},
    path_values={"partition": "-"},
    answers={200: {JSON: ConsumeResponse, MSGPACK: PackedConsumeResponse, COLUMNS: ColumnsConsumeResponse}},
    answer_headers=ABOUT_LOGS,
    errors=READ_ERRORS,
    quota=READS,
)
async def post_consume(
    request: web.Request, context: Context, topic: Topic, query: ConsumeQuery, body: ConsumeRequest
) -> web.StreamResponse:
    """Read records of several partitions.

    The partition `-` means all partitions. Without a start, reading begins at their ends.
    """
    only = None if request.match_info["partition"] == "-" else find_partition(request, topic)
    positions = _positions(topic, body, only)
    whole = topic if only is None and not body.offsets else None
    media_type = _media_type(request, query)
    form = form_for(topic.name, query.format, query.max_value_bytes)
    max_bytes = min(body.fetch_max_bytes, context.settings.fetch_bytes_max)
    limits = ReadLimits(max_bytes, body.max_poll_records, query.isolation)
    # The first pass stops fetching once it has `max_records` records. Some of these may fail to convert, and have then
    # taken the place of other partitions' records. In that case a second pass fetches without that limit.
    for left in RecordsLeft(limits.max_records), RecordsLeft(MAX_INT32):
        with context.interruptions.interruptible(client_rights()):
            fetched = await _fetch_all(context, positions, limits, left, timeout_ms=query.timeout, whole=whole)
        _raise_client_error(fetched)
        reserve_large_read(request, sum(len(b.data) for b in fetched.values() if isinstance(b, Batches)))
        decoder = RecordDecoder(context.node.schemas) if query.format == "schema" else None
        taken = AnswerRecords(
            context.in_flight,
            max_records=limits.max_records,
            max_bytes=limits.max_bytes,
            decoder=decoder,
            sends_columns=media_type == COLUMNS,
        )
        listed = await _list_partitions(topic.name, fetched, media_type, form, taken)
        if taken.is_full or left.count:
            # The answer is full, or the limit has kept no partition from being read.
            break
    answer = ConsumeResponse(context.node.cluster_id, topic.name, [listed[partition] for partition in positions])
    encode = _encode if media_type == JSON else _encode_msgpack
    return body_reply(reserve_expanded(encode(answer)), content_type=media_type, headers=log_headers(context, topic))


def _media_type(request: web.Request, query: ConsumeQuery) -> str:
    """Return the response's media type. An unknown type gives JSON, as does MessagePack with a `format`."""
    media_type = JSON
    with suppress(ApiError):
        media_type = negotiate(request, JSON, MSGPACK, COLUMNS)
    if media_type == COLUMNS:
        check_fits_columns(query.format, query.max_value_bytes)
    elif query.format != "auto" or query.max_value_bytes is not None:
        return JSON
    return media_type


async def _list_partitions(
    name: str, fetched: FetchResults, media_type: str, form: Form, taken: AnswerRecords
) -> dict[int, ConsumedPartition]:
    """Build the answer's entry for each partition. Raises the first error if all partitions have failed.

    If only some of a partition's records fit into the answer, `next_offset` is the offset of the first that does not.
    Only JSON uses the `form`.
    """
    listed: dict[int, ConsumedPartition] = {}
    errors: list[ApiError] = []
    for partition, batches in fetched.items():
        try:
            if isinstance(batches, ApiError):
                raise batches
            records: Any
            if media_type == COLUMNS:
                records, following = await taken.take_columns(batches, name)
            else:
                shape = JsonShape(name, partition, form) if media_type == JSON else PackedShape(name, partition)
                records, following = await taken.take(batches, shape)
        except ApiError as error:
            errors.append(error)
            listed[partition] = _failure(partition, error)
            continue
        listed[partition] = ConsumedPartition(
            partition_id=partition,
            next_offset=following,
            high_watermark=batches.high_watermark,
            last_stable_offset=batches.last_stable_offset,
            log_start_offset=batches.log_start_offset,
            records=records,
        )
    if len(errors) == len(fetched):
        raise errors[0]
    return listed


def _failure(partition: int, error: ApiError) -> ConsumedPartition:
    error.details.setdefault("partition_id", partition)
    return ConsumedPartition(
        partition_id=partition,
        error_code=error.error_code,
        message=error.message,
        next_offset=error.details.get("next_offset", UNSET),
        cause=error.details.get("cause", UNSET),
    )


def _positions(topic: Topic, wanted: ConsumeRequest, only: int | None) -> dict[int, Position]:
    ways = [bool(wanted.offsets), wanted.from_beginning, wanted.timestamp is not None]
    if sum(ways) > 1:
        raise bad_request("offsets, from_beginning and timestamp exclude each other: give one")
    where: dict[int, int | str | None] = {}
    for position in wanted.offsets or ():
        check_partition(topic, position.partition_id)
        if position.partition_id in where:
            raise bad_request(f"offsets names partition_id {position.partition_id} twice: name it once")
        if only not in (None, position.partition_id):
            raise bad_request(f"offsets names partition_id {position.partition_id}, but the path says {only}")
        where[position.partition_id] = position.offset
    if not where:
        everywhere: str | None
        if wanted.timestamp is not None:
            everywhere = None
        elif wanted.from_beginning:
            everywhere = EARLIEST
        else:
            everywhere = LATEST
        where = dict.fromkeys(range(len(topic.partitions)) if only is None else (only,), everywhere)
    return {partition: Position(topic, partition, offset, wanted.timestamp) for partition, offset in where.items()}


async def _fetch_all(
    context: Context,
    positions: dict[int, Position],
    limits: ReadLimits,
    left: RecordsLeft,
    *,
    timeout_ms: int,
    whole: Topic | None,
) -> FetchResults:
    """Fetch all partitions. If none has records or an error, wait up to `timeout_ms` for new records in any of them.

    `whole` is the topic if the client reads all of it. The partitions that it gets meanwhile are added to `positions`.
    """
    now_s = asyncio.get_running_loop().time
    until_s = now_s() + timeout_ms / 1000
    answer_by_s = until_s + context.settings.fetch_timeout_s
    starts = positions
    while True:
        fetched = await read_available(context, starts, limits, left, lists_all=True, answer_by_s=answer_by_s)
        if timeout_ms == 0 or not _is_empty(fetched):
            return fetched
        ends = {p: starts[p]._replace(offset=b.next_offset) for p, b in fetched.items() if isinstance(b, Batches)}
        left_ms = max(0, int((until_s - now_s()) * 1000) + 1)
        if whole is None:
            return fetched | await wait_for_any(context, ends, limits, timeout_ms=left_ms)
        with context.app[TAILS].watching(whole, Tail.beyond(whole)) as has_changed:
            fetched |= await wait_for_any(context, ends, limits, timeout_ms=left_ms, until=has_changed)
        if not (has_changed.is_set() and _is_empty(fetched)):
            return fetched
        name = whole.name
        if (whole := context.node.image.topics.get(whole.topic_id)) is None:
            raise topic_not_found(name)
        added = {p: Position(whole, p, EARLIEST) for p in range(len(positions), len(whole.partitions))}
        positions.update(added)
        starts = {p: end._replace(timestamp_ms=None) for p, end in ends.items()} | added


def _is_empty(fetched: FetchResults) -> bool:
    return all(isinstance(batches, Batches) and not batches.data for batches in fetched.values())


def _raise_client_error(found: FetchResults) -> None:
    """Raise the first error that is the client's mistake (a status below 500), with its partition in the details."""
    for partition, outcome in found.items():
        if isinstance(outcome, ApiError) and outcome.status < 500:
            outcome.details.setdefault("partition_id", partition)
            raise outcome
