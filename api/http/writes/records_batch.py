"""`POST .../records:batch`: writes up to 10,000 entries, and answers with 207 and the outcome of each entry.

The client gives each entry an id, by which the answer names the entry.
"""

from __future__ import annotations

from collections import Counter
from copy import copy
from itertools import compress
from typing import TYPE_CHECKING

from aiohttp import web
from msgspec.json import encode

from api.http.access.needs import WRITE_TOPIC
from api.http.access.quotas import WRITES
from api.http.protocol import json_guard
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import BATCH, ApiError, Outcome, SchemaDataError
from api.http.protocol.fields import date_time
from api.http.protocol.replies import body_reply
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import TOPIC
from api.http.routing.paths import ABOUT_LEADER
from api.http.routing.route import SecondCopy
from api.http.writes.batch_entries import BatchEntries
from api.http.writes.idempotence import ABOUT_HEADERS
from api.http.writes.json_rows import join_rows, json_column, text_column
from api.http.writes.records_v3 import (
    A_RECORD,
    STORED,
    ProduceBatchRequest,
    ProduceBatchResponse,
    ProduceBatchResponseFailureEntry,
    batch_decoder,
    failure,
    schema_batch_decoder,
)
from api.http.writes.request_writes import PRODUCE_ERRORS, ProduceQuery, check_count, open_produce, produce_route, write
from api.http.writes.schema_encoding import encode_records, stored_bytes
from metadata.image import Topic

if TYPE_CHECKING:
    from collections.abc import Sequence

    from api.http.writes.json_rows import Column
    from api.http.writes.records_v3 import ReceiptTime
    from api.http.writes.request_writes import Produce, WriteResult


@route(
    "POST",
    TOPIC + "/records:batch",
    "produceRecordsBatch",
    needs=WRITE_TOPIC,
    second_copy=SecondCopy.RECOGNIZED_BY_ID,
    consequences=NO_CONSEQUENCES,
    wrapper=produce_route,
    headers=ABOUT_HEADERS,
    body=ProduceBatchRequest,
    example={"entries": [{"id": "1", **A_RECORD}, {"id": "2", "value": {"type": "STRING", "data": "text"}}]},
    answers={207: ProduceBatchResponse},
    answer_headers=ABOUT_LEADER,
    errors=PRODUCE_ERRORS,
    quota=WRITES,
)
async def post_records_batch(
    request: web.Request, context: Context, topic: Topic, query: ProduceQuery
) -> web.StreamResponse:
    """Write many records, each with its own outcome."""
    produce = open_produce(context, request, topic, query)
    body = await read_body(request, context.settings)
    try:
        batch = await json_guard.decode_unchecked(batch_decoder, body)
    except SchemaDataError:
        return await _write_with_schemas(produce, body)
    # Entries beyond the limit are not converted, because the request is refused below if it has any.
    entries = BatchEntries(batch.entries[: context.settings.batch_entries_max], produce.context.node.clock.wall_ms())
    await json_guard.check_no_repeats(batch, body, stored=STORED, quotes_min=entries.quotes_min)
    _check_count(produce, len(batch.entries))
    _check_ids(entries.ids)
    written = await write(produce, entries.records, entries.named_partitions, body_bytes=len(body))
    return body_reply(_receipts(produce, entries, written), status=207, headers=written.headers(context))


async def _write_with_schemas(produce: Produce, body: bytes) -> web.Response:
    """Write a batch request in which some keys or values must be encoded with a schema.

    An entry that does not fit its schema fails alone. But if the request is idempotent or has an expected offset, that
    entry fails the whole request.
    """
    given = (await json_guard.decode_records(schema_batch_decoder, body, stored=STORED)).entries
    _check_count(produce, len(given))
    _check_ids([entry.id for entry in given])
    errors = await encode_records(produce.context.node.schemas, given, [produce.topic.name] * len(given))
    if errors and (produce.options.producer is not None or produce.options.expected_offset is not None):
        raise errors[min(errors)]
    mismatches = [
        failure(given[at].id, copy(error).with_outcome(Outcome.NOT_WRITTEN)) for at, error in sorted(errors.items())
    ]
    if len(errors) == len(given):
        return body_reply(encode(ProduceBatchResponse([], mismatches)), status=207)
    entries = BatchEntries(
        [entry for index, entry in enumerate(given) if index not in errors], produce.context.node.clock.wall_ms()
    )
    body_bytes = len(body) + stored_bytes(entries.records)
    written = await write(produce, entries.records, entries.named_partitions, body_bytes=body_bytes)
    receipts = _receipts(produce, entries, written, mismatches)
    return body_reply(receipts, status=207, headers=written.headers(produce.context))


def _check_count(produce: Produce, count: int) -> None:
    check_count(produce, count, "entries")
    limit = produce.context.settings.batch_entries_max
    if count > limit:
        raise ApiError(422, BATCH, f"entries has {count} items, at most {limit} are allowed: send fewer")


def _check_ids(ids: list[str]) -> None:
    if len(set(ids)) != len(ids):
        twice, _ = Counter(ids).most_common(1)[0]
        raise ApiError(422, BATCH, f"the id {twice!r} is given to two entries: each needs its own")


def _receipts(
    produce: Produce,
    entries: BatchEntries,
    written: WriteResult,
    mismatches: Sequence[ProduceBatchResponseFailureEntry] = (),
) -> bytes:
    """Return the JSON of a `ProduceBatchResponse`. `mismatches` are the entries that did not fit their schemas."""
    errors = written.errors
    count = len(entries.ids)
    failures = [*mismatches, *(failure(entries.ids[index], error) for index, error in sorted(errors.items()))]
    if len(errors) == count:
        return encode(ProduceBatchResponse([], failures))
    cluster_and_topic = encode(produce.context.node.cluster_id), encode(produce.topic.name)
    columns: list[Column] = [
        *(b'{"id":', json_column(entries.ids)),
        b',"error_code":200,"cluster_id":%b,"topic_name":%b' % cluster_and_topic,
        *(b',"partition_id":', json_column(written.partitions)),
        *(b',"offset":', json_column(written.offsets)),
        *(b',"timestamp":', json_column(_times(produce, entries.timestamps_ms, written.append_times_ms))),
        *(b',"key":', text_column(entries.keys.receipts)),
        *(b',"value":', text_column(entries.values.receipts)),
        b',"duplicate":true}' if written.is_duplicate else b"}",
    ]
    if errors:
        is_written = [index not in errors for index in range(count)]
        columns = [column if isinstance(column, bytes) else list(compress(column, is_written)) for column in columns]
    after = b'],"failures":%b}' % encode(failures)
    return join_rows(columns, count - len(errors), before=b'{"successes":[', after=after)


def _times(produce: Produce, times_ms: list[int], append_times_ms: Sequence[int]) -> Sequence[ReceiptTime]:
    """Return the timestamp for each receipt: the leader's append time if there is one, or else the record's own."""
    if append_times_ms.count(-1) < len(times_ms):
        times_ms = [own if appended < 0 else appended for own, appended in zip(times_ms, append_times_ms, strict=True)]
    if not produce.context.settings.receipts_have_date_times:
        return times_ms
    texts = {time_ms: date_time(time_ms) for time_ms in set(times_ms)}
    return [texts[time_ms] for time_ms in times_ms]
