"""`POST .../partitions/-/records:consume`: read many partitions in one request.

Reads from the offsets in the body, or from the start or end of every partition, and waits (`?timeout=`) until one has
records. The first partition changes with each request, so that a busy one does not use up `max_poll_records` every
time. A client's mistake (unknown partition, offset out of range) fails the request. A partition that cannot be read
now, or whose next record does not fit `format`, has an error in its place; the request fails only if no partition could
be read.
"""

import asyncio
from functools import partial
from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.rights import client_rights
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import ApiError, bad_request
from api.http.protocol.fields import OffsetField, PartitionField, TimestampField
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.replies import body_reply
from api.http.reads.isolation import IsolationQuery
from api.http.reads.leader_reads import EARLIEST, LATEST, Batches, RecordsLeft
from api.http.reads.many_partitions import AnswerRecords, Position, ReadLimits, read_available, wait_for_any
from api.http.reads.partition_records import PollTimeoutField
from api.http.reads.record_forms import ReadFormat, ValueBytesField, form_for
from api.http.reads.record_rendering import FetchedRecord, Form, records_v3
from api.http.reads.schema_decoding import RecordDecoder
from api.http.routing.context import Context, context_of
from api.http.routing.declared_input import parse_json_body, query_of
from api.http.routing.paths import check_partition, find_partition, find_topic
from metadata.bounds import MAX_PARTITIONS_PER_TOPIC
from metadata.image import Topic
from metadata.integers import MAX_INT32

CountField = Annotated[int, Meta(ge=1, le=MAX_INT32)]


class ConsumeQuery(IsolationQuery):
    timeout: PollTimeoutField = 0
    """Wait for so many ms until a partition has records."""
    format: ReadFormat = "auto"
    """How keys and values are written; `auto` is text if they are UTF-8, else base64.

    `schema` is the same, but what names a schema is decoded to JSON; so are records of internal topics with
    `decoded`."""
    max_value_bytes: ValueBytesField | None = None
    """Return only so many bytes of each key and value; those that are longer have their `size`."""


class ConsumePosition(Struct, forbid_unknown_fields=True, omit_defaults=True):
    partition_id: PartitionField
    offset: OffsetField


class ConsumeRequest(Struct, forbid_unknown_fields=True, omit_defaults=True):
    """Positions by partition; without them, every partition is read from its start, its end or a time."""

    offsets: Annotated[list[ConsumePosition], Meta(max_length=MAX_PARTITIONS_PER_TOPIC)] | None = None
    from_beginning: bool = False
    timestamp: TimestampField | None = None
    """Start at the first records with this time or a later one, in ms since the epoch."""
    max_poll_records: CountField = 500
    """Of all partitions together."""
    fetch_max_bytes: CountField = 1024 * 1024
    """Of all partitions together."""


class ConsumedPartition(Struct, forbid_unknown_fields=True, kw_only=True):
    """The records of a partition, or the error why it cannot be read now."""

    partition_id: int
    next_offset: int | UnsetType = UNSET
    """Where to continue; of an error the first offset after what cannot be read, if that helps."""
    high_watermark: int | UnsetType = UNSET
    last_stable_offset: int | UnsetType = UNSET
    """The end for readers of committed records: the start of the oldest open transaction, or the high watermark."""
    log_start_offset: int | UnsetType = UNSET
    records: list[FetchedRecord] | UnsetType = UNSET
    error_code: int | UnsetType = UNSET
    message: str | UnsetType = UNSET
    cause: str | UnsetType = UNSET
    """With error 50002 if the disk is not at fault: the batch is `too_large` to decompress, or `malformed`."""


class ConsumeResponse(Struct, forbid_unknown_fields=True):
    cluster_id: str
    topic_name: str
    partition_data_list: list[ConsumedPartition]


_encode: Final = msgspec.json.Encoder().encode

FetchResults = dict[int, Batches | ApiError]


async def post_consume(request: web.Request) -> web.StreamResponse:
    context = context_of(request)
    topic = await find_topic(context, request)
    only = None if request.match_info["partition"] == "-" else find_partition(request, topic)
    query = query_of(request, ConsumeQuery)
    wanted = await parse_json_body(request, ConsumeRequest, await read_body(request, context.settings) or b"{}")
    positions = _positions(topic, wanted, only)
    form = form_for(topic.name, query.format, query.max_value_bytes)
    max_bytes = min(wanted.fetch_max_bytes, context.settings.fetch_bytes_max)
    limits = ReadLimits(max_bytes, wanted.max_poll_records, query.isolation)
    for left in RecordsLeft(limits.max_records), RecordsLeft(MAX_INT32):
        with context.interruptions.interruptible(client_rights()):
            fetched = await _fetch_all(context, positions, limits, left, timeout_ms=query.timeout)
        _raise_client_error(fetched)
        request_bytes().reserve_answer(sum(len(b.data) for b in fetched.values() if isinstance(b, Batches)))
        taken = AnswerRecords(limits, RecordDecoder(context.node.schemas) if query.format == "schema" else None)
        listed = await _list_partitions(topic.name, fetched, form, taken)
        if taken.is_full or left.count:
            break  # else records that cannot be converted have taken the place of those of other partitions
    answer = ConsumeResponse(context.node.cluster_id, topic.name, [listed[partition] for partition in positions])
    return body_reply(_encode(answer))


async def _list_partitions(
    name: str, fetched: FetchResults, form: Form, taken: AnswerRecords
) -> dict[int, ConsumedPartition]:
    """Make the answer's entry for each partition. Where records are cut off, `next_offset` points to the first."""
    listed: dict[int, ConsumedPartition] = {}
    errors: list[ApiError] = []
    for partition, batches in fetched.items():
        try:
            if isinstance(batches, ApiError):
                raise batches
            convert = partial(records_v3, partition=partition, form=form)
            records, following = await taken.take((name, partition), batches, convert)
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
        everywhere = None if wanted.timestamp is not None else EARLIEST if wanted.from_beginning else LATEST
        where = dict.fromkeys(range(len(topic.partitions)) if only is None else (only,), everywhere)
    return {partition: Position(topic, partition, offset, wanted.timestamp) for partition, offset in where.items()}


async def _fetch_all(
    context: Context, positions: dict[int, Position], limits: ReadLimits, left: RecordsLeft, *, timeout_ms: int
) -> FetchResults:
    """Read all partitions. If none of them has records or an error, wait at their ends for up to the timeout."""
    now_s = asyncio.get_running_loop().time
    until_s = now_s() + timeout_ms / 1000
    answer_by_s = until_s + context.settings.fetch_timeout_s
    fetched = await read_available(context, positions, limits, left, lists_all=True, answer_by_s=answer_by_s)
    if timeout_ms == 0 or not all(isinstance(b, Batches) and not b.data for b in fetched.values()):
        return fetched
    ends = {p: positions[p]._replace(offset=b.next_offset) for p, b in fetched.items() if isinstance(b, Batches)}
    left_ms = max(0, int((until_s - now_s()) * 1000) + 1)
    return fetched | await wait_for_any(context, ends, limits, timeout_ms=left_ms)


def _raise_client_error(found: FetchResults) -> None:
    """Raise an error that the client must correct, in whichever partition it occurred."""
    for partition, outcome in found.items():
        if isinstance(outcome, ApiError) and outcome.status < 500:
            outcome.details.setdefault("partition_id", partition)
            raise outcome
