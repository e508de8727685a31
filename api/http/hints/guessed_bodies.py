"""Turns a guessed body into the body that a route takes.

A guess is never accepted in place of the right body. A plain object could have the fields of a record by chance, and
would then be stored differently from its neighbours.
"""

import asyncio
import re
from typing import Final

import msgspec
from aiohttp import web

from api.http.hints.curl import BODY_BYTES_MAX, FROM_FILE, curl, data_option, with_query
from api.http.protocol.errors import ApiError
from api.http.protocol.media import MSGPACK, OCTET_STREAM, content_type

BODY_WAIT_S: Final = 1.0
"""How long a hint waits for the request's body. It is short, because the client need not have logged in."""
_RECORD_FIELD: Final = re.compile(rb'"(key|value|headers|partition_id|timestamp|records|entries)"\s*:')
_RECORD_FIELDS: Final = frozenset({"key", "value", "headers", "topic", "partition", "partition_id", "timestamp"})
_TYPED_DATA: Final = re.compile(
    rb'"(key|value)"\s*:\s*\{\s*"(type|data|schema|subject)|"type"\s*:\s*"(STRING|JSON|BINARY)"'
)
_TOPIC_FIELDS: Final = {
    "name": "topic_name",
    "topic": "topic_name",
    "partitions": "partitions_count",
    "num_partitions": "partitions_count",
    "replicas": "replication_factor",
}


def add_write_hint(error: ApiError, request: web.Request, body: bytes) -> ApiError:
    """Return the error about the body of a write to a topic or a partition, with `write_hint` in its message."""
    if content_type(request).startswith(("application/vnd.kafka", MSGPACK)):  # this client has chosen a format
        return error
    if error.status in (400, 415) and (hint := write_hint(request, _records_path(request), body)):
        error.message += f". {hint}"
    return error


def _records_path(request: web.Request) -> str:
    path = request.rel_url.raw_path
    return path if path.startswith("/v3/") else f"/v3/clusters/-{path}/records"


def write_hint(request: web.Request, path: str, body: bytes) -> str:
    """Return a sentence with the request that writes a plain body, or an untyped key and value, to the v3 `path`.

    Return "" if the body is meant to be in one of the API's formats, because storing it as it is would hide a mistake.
    """
    beginning = body[:BODY_BYTES_MAX]
    fields = fields_in(body)
    target = with_query(request, path)
    if beginning.lstrip().startswith(b"[") and _TYPED_DATA.search(beginning):
        command = curl(request, target, data_option(b" ".join(_elements_in(body))))
        return f"To write several records, one after another without an array, run: {command}"
    if _TYPED_DATA.search(beginning) or fields.keys() & {"records", "entries"}:
        return ""
    if "value" in fields and fields.keys() <= {"key", "value"}:
        record = {name: _typed(data) for name, data in fields.items()}
        option = data_option(msgspec.json.encode(record))
        # The user's own file would fail again, because it lacks the types.
        return "" if option == FROM_FILE else f"To write this record, run: {curl(request, target, option)}"
    if fields.keys() <= _RECORD_FIELDS and _RECORD_FIELD.search(beginning):
        return ""
    command = curl(request, target, f"-H 'Content-Type: {OCTET_STREAM}'", data_option(body))
    return f"To store the body as it is, as the value of one record, run: {command}"


def _typed(data: msgspec.Raw) -> dict[str, object] | None:
    text = bytes(data)
    if text == b"null":
        return None
    return {"type": "STRING" if text.startswith(b'"') else "JSON", "data": data}


def new_topic_body(name: str, body: bytes) -> bytes:
    """Return the body that creates the guessed topic, which is called `name` unless the guessed body names it."""
    fields = {_TOPIC_FIELDS.get(field, field): value for field, value in fields_in(body).items()}
    return msgspec.json.encode({"topic_name": name, **fields})


def settings_body(body: bytes) -> bytes:
    """Return the body for `configs:alter` that means a guess such as `{"retention.ms": 1000}`, or else `body`."""
    settings = fields_in(body)
    if not settings or not all("." in name for name in settings):
        return body
    return msgspec.json.encode({"data": [{"name": name, "value": value} for name, value in settings.items()]})


def fields_in(body: bytes) -> dict[str, msgspec.Raw]:
    """Return the fields of a small JSON object with their unchanged text. Any other body has no fields."""
    if len(body) > BODY_BYTES_MAX:
        return {}
    try:
        return msgspec.json.decode(body, type=dict[str, msgspec.Raw])
    except (msgspec.DecodeError, ValueError, RecursionError):
        return {}


def _elements_in(body: bytes) -> list[bytes]:
    """Return the text of each element of a small JSON array. Any other body has no elements."""
    if len(body) > BODY_BYTES_MAX:
        return []
    try:
        return [bytes(element) for element in msgspec.json.decode(body, type=list[msgspec.Raw])]
    except (msgspec.DecodeError, ValueError, RecursionError):
        return []


async def small_body(request: web.Request) -> bytes:
    """Return the request's body, or nothing if it is large, late or broken."""
    if not 0 < (request.content_length or 0) <= BODY_BYTES_MAX:
        return b""
    try:
        async with asyncio.timeout(BODY_WAIT_S):
            return await request.content.read()
    except (TimeoutError, web.RequestPayloadError):
        return b""
