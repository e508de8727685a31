"""Writes a single record, and answers with its receipt or with the HTTP status of its failure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.protocol.errors import bad_request
from api.http.protocol.replies import json_reply
from api.http.routing.paths import leader_headers
from api.http.writes.records_v3 import SchemaRecordV3, fields_of, receipt_of
from api.http.writes.request_writes import LOOP_KEY_BYTES_MAX, WriteResult, write
from api.http.writes.schema_encoding import encode_records, stored_bytes
from kraft_log.core.partitioner import partitions_for_keys

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from aiohttp import web

    from api.http.writes.records_v3 import RecordV3
    from api.http.writes.request_writes import Produce
    from wire.record_batch import RecordFields


def named_partition(of_path: int | None, of_record: int | None) -> int | None:
    """Return the partition that the path or the record names, or None. Raises ApiError (400) if the two differ."""
    if of_path is not None and of_record not in (None, of_path):
        raise bad_request(f"partition_id is {of_record}, but the path says {of_path}: leave it out of the record")
    return of_record if of_path is None else of_path


def write_one(produce: Produce, partition: int | None, record: RecordV3, *, body_bytes: int) -> Awaitable[web.Response]:
    wanted = named_partition(partition, record.named_partition)
    if type(record) is SchemaRecordV3:
        return _encode_and_write(produce, wanted, record, body_bytes)
    return write_fields(
        produce,
        wanted,
        fields_of((record,), produce.context.node.clock.wall_ms())[0],
        body_bytes=body_bytes,
        record=record,
    )


async def _encode_and_write(produce: Produce, partition: int | None, record: RecordV3, body_bytes: int) -> web.Response:
    if errors := await encode_records(produce.context.node.schemas, [record], [produce.topic.name]):
        raise errors[0]
    fields = fields_of((record,), produce.context.node.clock.wall_ms())
    return await write_fields(
        produce, partition, fields[0], body_bytes=body_bytes + stored_bytes(fields), record=record
    )


async def write_fields(
    produce: Produce, partition: int | None, fields: RecordFields, *, body_bytes: int, record: RecordV3 | None = None
) -> web.Response:
    """Write one record and answer with its receipt. `record` is the parsed JSON record, or None for a raw body.

    This is the most frequent request, so the usual case goes straight to its partition. Idempotent writes, redirects,
    large bodies and unknown partitions are left to `write`.
    """
    context = produce.context
    topic = produce.topic
    options = produce.options
    is_plain = options.producer is None and not produce.wants_redirect and body_bytes <= LOOP_KEY_BYTES_MAX
    if not is_plain or (partition is not None and partition >= len(topic.partitions)):
        written = await write(produce, [fields], [partition], body_bytes=body_bytes)
        if written.errors:
            raise written.errors[0]
        return json_reply(receipt_of(produce, written, 0, record, fields), headers=written.headers(context))
    if partition is None and (key := fields[0]) is not None:
        (partition,) = partitions_for_keys([key], len(topic.partitions))
    elif partition is None:
        partition = produce.writes.unkeyed_partition(topic, options, body_bytes)
    appended = await produce.writes.append(topic, partition, (fields,), options, body_bytes)
    written = WriteResult((partition,), (appended.base_offset,), (appended.timestamp_ms,), {}, {})
    return json_reply(receipt_of(produce, written, 0, record, fields), headers=leader_headers(context, appended.leader))
