"""`POST .../records:bundle`: carries the idempotent writes to several partitions of a topic in one request.

Each part is the body of a write to one partition. It is written by the same functions, and has its own outcome.

Invariants:
- A request that is malformed, is above a limit or names a partition twice is refused before any part is written.
- A slow partition delays the response for the others only briefly. Its outcome is then unknown (S15).
"""

import asyncio
from typing import Annotated, Final, Literal

import msgspec
from aiohttp import web
from msgspec import Meta, Struct, structs

from api.http.access.needs import WRITE_TOPIC
from api.http.access.quotas import WRITES
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import ApiError, Outcome, bad_request, from_refusal
from api.http.protocol.fields import PartitionField
from api.http.protocol.json_guard import explain
from api.http.protocol.list_limits import RECORDS_AND_HEADERS_MAX, too_many_records_error
from api.http.protocol.media import MSGPACK, content_type, media_type_error
from api.http.protocol.query import Query
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import TOPIC
from api.http.routing.paths import check_partition
from api.http.routing.route import SecondCopy
from api.http.writes.idempotence import MAX_EPOCH, PRODUCER_SEQ, ProducerStamp
from api.http.writes.records import write_batches, write_packed
from api.http.writes.records_v2 import PackedBody, decode_packed
from api.http.writes.request_writes import (
    READ_ONLY,
    TIMEOUT_MS_MAX,
    Produce,
    ProduceQuery,
    check_count,
    open_produce,
    produce_route,
)
from broker.steps import Pace
from metadata.image import Topic
from metadata.integers import MAX_INT32, MAX_INT64
from runtime.background.client_tasks import adopt, current_request, pause
from wire.errors import RefusedError
from wire.record_batch import read_header

PARTS_MAX: Final = 500
"""Each part is one batch, so this is also the limit on the request's batches."""
STEP_BYTES: Final = 128 * 1024
"""The parts that begin together have about this size, so that other requests run in between."""
PART_WORK_BYTES: Final = 4096
"""What a part costs without its records, as a number of bytes."""
STRAGGLER_WAIT_S: Final = 0.25
"""How long the response waits for the next part after a part has ended, unless the first part took longer than this."""


class BundleQuery(Query):
    timeout: Annotated[int, Meta(ge=1, le=TIMEOUT_MS_MAX)] = 30_000
    """How long to wait for the acknowledgements, in ms."""


class BundleProducer(Struct, gc=False, forbid_unknown_fields=True):
    """The values of the headers `Producer-Id`, `Producer-Epoch` and `Producer-Seq` for one part."""

    producer_id: Annotated[int, Meta(ge=0, le=MAX_INT64)]
    producer_epoch: Annotated[int, Meta(ge=0, le=MAX_EPOCH)]
    base_sequence: Annotated[int, Meta(ge=0, le=MAX_INT32)]


class BundlePart(Struct, gc=False, forbid_unknown_fields=True):
    partition_id: PartitionField
    body: bytes
    """With `producer`, the MessagePack body of a write. Without it, one Kafka record batch that has a producer id."""
    producer: BundleProducer | None = None


class Bundle(Struct, gc=False, forbid_unknown_fields=True):
    parts: Annotated[list[BundlePart], Meta(min_length=1, max_length=PARTS_MAX)]


class BundleResult(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    """The outcome of one part. Send a part without `offset` again to its partition, with the same numbers."""

    outcome: Literal["written", "not_written", "unknown"]
    offset: int | None = None
    """The offset of the part's first record."""
    leader_id: int | None = None
    error_code: int | None = None
    """The code with which a write of this part alone would have failed."""


class BundleResponse(Struct, gc=False, forbid_unknown_fields=True):
    results: list[BundleResult]
    """The outcome of each part, in the order of the request."""


_Content = PackedBody | bytearray
"""A part's decoded records, or its record batch."""
_decode_bundle: Final = msgspec.msgpack.Decoder(Bundle).decode
_UNFINISHED: Final = BundleResult("unknown")


@route(
    "POST",
    TOPIC + "/records:bundle",
    "produceKraftBundle",
    needs=WRITE_TOPIC,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    wrapper=produce_route,
    body={MSGPACK: Bundle},
    example={"timeout": 5000},
    errors={
        409: READ_ONLY,
        413: "the body is above `http.body.max.bytes`",
        422: "a part has no records, or all parts together have too many",
    },
    quota=WRITES,
)
async def post_bundle(request: web.Request, context: Context, topic: Topic, query: BundleQuery) -> BundleResponse:
    """Write one idempotent batch to each of several partitions.

    Each part has its own outcome. The response does not wait for a partition that is much slower than the others.
    """
    produce = open_produce(context, request, topic, ProduceQuery(timeout=query.timeout))
    if content_type(request) != MSGPACK:
        raise media_type_error(content_type(request), MSGPACK)
    if produce.options.producer is not None:
        raise bad_request(f"{PRODUCER_SEQ} can't be combined with a bundle: give each part its own producer")
    parts = _parts_in(await read_body(request, context.settings))
    return BundleResponse(await _write_all(produce, parts, await _contents_of(produce, parts)))


def _parts_in(body: bytes) -> list[BundlePart]:
    try:
        parts = _decode_bundle(body).parts
    except msgspec.ValidationError as error:
        raise bad_request(explain(str(error), Bundle)) from None
    except (msgspec.DecodeError, ValueError) as error:
        raise bad_request(f"the body is not valid MessagePack: {error}") from None
    if len({part.partition_id for part in parts}) < len(parts):
        raise bad_request("two parts name the same partition: join them, or send them one after the other")
    return parts


async def _contents_of(produce: Produce, parts: list[BundlePart]) -> list[_Content]:
    """Decode all parts. Raises ApiError if one is malformed, or as soon as they exceed a limit together."""
    contents: list[_Content] = []
    records_count = 0
    headers_count = 0
    pace = Pace()
    for index, part in enumerate(parts):
        await pace.pause_if_due()
        try:
            if part.producer is None:
                own_count = _records_count_of_batch(part.body)
                contents.append(bytearray(part.body))
            else:
                packed = await decode_packed(part.body)
                own_count = len(packed.records)
                headers_count += packed.headers_count
                contents.append(packed)
        except ApiError as error:
            raise ApiError(error.status, error.error_code, f"parts[{index}].body: {error.message}") from None
        check_count(produce, own_count, f"parts[{index}].body")
        records_count += own_count
        check_count(produce, records_count, "the bundle")
        if records_count + headers_count > RECORDS_AND_HEADERS_MAX:
            raise too_many_records_error()
    return contents


def _records_count_of_batch(body: bytes) -> int:
    """Return how many records a part's batch claims to have, which its leader checks. Raises ApiError (400)."""
    try:
        batch = read_header(body)
    except RefusedError as refused:
        raise bad_request(refused.message) from None
    if batch is None or batch.size_bytes != len(body) or batch.producer_id < 0:
        raise bad_request("a part without producer must be exactly one record batch, and that must have a producer id")
    return max(0, batch.record_count)


async def _write_all(produce: Produce, parts: list[BundlePart], contents: list[_Content]) -> list[BundleResult]:
    """Write the parts at the same time, and return their results when all have ended or the rest are stragglers."""
    client = current_request()
    tasks: list[asyncio.Task[BundleResult]] = []
    try:
        step_bytes = 0
        for part, content in zip(parts, contents, strict=True):
            if step_bytes >= STEP_BYTES:
                step_bytes = 0
                await pause()
            step_bytes += PART_WORK_BYTES + len(part.body)
            task = asyncio.create_task(_write(produce, part, content))
            tasks.append(task if client is None else adopt(task, client))
        await _wait_while_they_end(tasks)
        return [task.result() if task.done() else _UNFINISHED for task in tasks]
    finally:
        # The tasks count their batches as bytes of this request, so they must end before the request does.
        await _cancel(tasks)


async def _wait_while_they_end(tasks: list[asyncio.Task[BundleResult]]) -> None:
    """Wait until one task has ended, and then for the others as long as they keep ending."""
    now_s = asyncio.get_running_loop().time
    began_s = now_s()
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    wait_s = max(STRAGGLER_WAIT_S, now_s() - began_s)
    last_end_s = now_s()

    def note_end(_: object) -> None:
        nonlocal last_end_s
        last_end_s = now_s()

    running = {task for task in tasks if not task.done()}
    for task in running:
        task.add_done_callback(note_end)
    while running and (left_s := last_end_s + wait_s - now_s()) > 0:
        _, running = await asyncio.wait(running, timeout=left_s)


async def _cancel(tasks: list[asyncio.Task[BundleResult]]) -> None:
    """Cancel the tasks and wait for their end, even if the request itself is cancelled meanwhile."""
    cancellation = None
    while running := [task for task in tasks if task.cancel()]:
        try:
            await asyncio.wait(running)
        except asyncio.CancelledError as error:
            cancellation = error
    if cancellation is not None:
        raise cancellation


async def _write(produce: Produce, part: BundlePart, content: _Content) -> BundleResult:
    try:
        check_partition(produce.topic, part.partition_id)
        if isinstance(content, bytearray):
            appended, _ = await write_batches(produce, part.partition_id, content)
            return BundleResult("written", appended.base_offset, appended.leader.broker_id)
        assert part.producer is not None
        options = structs.replace(produce.options, producer=ProducerStamp(*structs.astuple(part.producer)))
        written = await write_packed(structs.replace(produce, options=options), part.partition_id, content)
    except RefusedError as refused:  # a record can't be encoded; the errors of an append are all ApiErrors
        return _failure(from_refusal(refused))
    except ApiError as error:
        return _failure(error)
    (leader_id,) = written.leaders
    return BundleResult("written", written.offsets[0], leader_id)


def _failure(error: ApiError) -> BundleResult:
    if error.outcome is Outcome.WRITTEN:  # so long ago that the leader has forgotten the offset
        return BundleResult("written", error_code=error.error_code)
    return BundleResult("unknown" if error.outcome is Outcome.UNKNOWN else "not_written", error_code=error.error_code)
