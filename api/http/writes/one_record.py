"""Write a single record, and answer with its receipt or with the status of its failure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.protocol.errors import bad_request
from api.http.protocol.replies import json_reply
from api.http.routing.context import now_ms
from api.http.writes.records_v3 import fields_of, receipt_of
from api.http.writes.request_writes import write

if TYPE_CHECKING:
    from aiohttp import web

    from api.http.writes.records_v3 import RecordV3
    from api.http.writes.request_writes import Produce
    from wire.record_batch import RecordFields


def named_partition(of_path: int | None, of_record: int | None) -> int | None:
    """Return the explicit partition of a record, from path or record; refuses a contradiction."""
    if of_path is not None and of_record not in (None, of_path):
        raise bad_request(f"partition_id is {of_record}, but the path says {of_path}: leave it out of the record")
    return of_record if of_path is None else of_path


async def write_one(produce: Produce, partition: int | None, record: RecordV3, *, body_bytes: int) -> web.Response:
    wanted = named_partition(partition, record.named_partition)
    (fields,) = fields_of([record], now_ms())
    return await write_fields(produce, wanted, fields, body_bytes=body_bytes, record=record)


async def write_fields(
    produce: Produce, partition: int | None, fields: RecordFields, *, body_bytes: int, record: RecordV3 | None = None
) -> web.Response:
    """Write one record; `record` is its JSON form, if it has one."""
    written = await write(produce, [fields], [partition], body_bytes=body_bytes)
    if written.errors:
        raise written.errors[0]
    receipt = receipt_of(produce, written, 0, record, fields)
    return json_reply(receipt, headers=written.headers(produce.context))
