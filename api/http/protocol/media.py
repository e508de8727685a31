"""The media types of request bodies and of answers.

An unsupported type is refused with a message that lists the supported types: 415 for Content-Type, and 406 for Accept.
Parameters of a type, such as charset, are ignored.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from api.http.protocol.errors import NOT_ACCEPTABLE, UNSUPPORTED_MEDIA_TYPE, ApiError

if TYPE_CHECKING:
    from aiohttp import web

JSON: Final = "application/json"
MSGPACK: Final = "application/msgpack"
COLUMNS: Final = "application/vnd.kraft.columns+msgpack"
"""MessagePack in which the records of each partition are a `RecordColumns`."""
OCTET_STREAM: Final = "application/octet-stream"
NDJSON: Final = "application/x-ndjson"
EVENT_STREAM: Final = "text/event-stream"
RECORD_BATCH: Final = "application/vnd.kafka.recordbatch"
STORE_FILE: Final = "application/vnd.kraft.archive"
"""The media type of a file in the format of `archive`: an object with batches, or a checkpoint."""
JSON_V2: Final = "application/vnd.kafka.json.v2+json"
BINARY_V2: Final = "application/vnd.kafka.binary.v2+json"
TEXT_V2: Final = "application/vnd.kafka.text.v2+json"
PLAIN_V2: Final = "application/vnd.kafka.v2+json"
PLAIN_V1: Final = "application/vnd.kafka+json"
AVRO_V2: Final = "application/vnd.kafka.avro.v2+json"
JSON_SCHEMA_V2: Final = "application/vnd.kafka.jsonschema.v2+json"
PROTOBUF_V2: Final = "application/vnd.kafka.protobuf.v2+json"
WITH_SCHEMA_V2: Final = (AVRO_V2, JSON_SCHEMA_V2, PROTOBUF_V2)
REGISTRY_V1: Final = "application/vnd.schemaregistry.v1+json"
V2_MEDIA_TYPES: Final = (JSON, PLAIN_V2)
"""The media types of a JSON response of the v2 API. The second is sent on request."""
REGISTRY_MEDIA_TYPES: Final = (JSON, REGISTRY_V1)
"""The media types of a JSON response of the schema registry."""

# Clients set a type by default: `curl -d` sends x-www-form-urlencoded, and aiohttp sends octet-stream. Only curl's
# default is taken as JSON here.
_PLAIN_JSON: Final = frozenset({"", JSON, "application/x-www-form-urlencoded", "application/json-seq"})
_SYNONYMS: Final = {"application/x-msgpack": MSGPACK, "application/vnd.msgpack": MSGPACK, "application/ndjson": NDJSON}


def content_type(request: web.Request) -> str:
    """Return the media type of the request's body, in lower case and without parameters.

    A missing type counts as JSON, and so does the form type that `curl -d` sends by default.
    """
    claimed = request.headers.get("Content-Type", "").partition(";")[0].strip().lower()
    return JSON if claimed in _PLAIN_JSON else _SYNONYMS.get(claimed, claimed)


def media_type_error(claimed: str, *known: str) -> ApiError:
    message = f"Content-Type {claimed[:100]!r} is not supported here: use {', '.join(known)}"
    return ApiError(415, UNSUPPORTED_MEDIA_TYPE, message)


def negotiate(request: web.Request, *known: str) -> str:
    """Choose the answer's media type: the first type in the `Accept` header that is among `known`.

    Return `known[0]` if the client accepts any type or plain JSON. Raises ApiError (406) if no type fits.
    """
    header = request.headers.get("Accept")
    if header is None:
        return known[0]
    for item in header.split(","):
        wanted = item.partition(";")[0].strip().lower()
        wanted = _SYNONYMS.get(wanted, wanted)
        if wanted in known:
            return wanted
        if wanted in ("*/*", "application/*", "", PLAIN_V2, JSON):
            return known[0]
    raise ApiError(
        406, NOT_ACCEPTABLE, f"Accept {header[:100]!r} is not supported: this route returns {', '.join(known)}"
    )


def label_v2(request: web.Request, response: web.StreamResponse) -> None:
    """Change the Content-Type of a JSON answer to the vendor type of v2 or of the schema registry.

    This happens only if the client's `Accept` header names that type, and never for a route under `/v3/`.
    """
    accepted = request.headers.get("Accept")
    if accepted is None or "/vnd." not in accepted or request.path.startswith("/v3/"):
        return
    if PLAIN_V2 in accepted:
        wanted = PLAIN_V2
    elif REGISTRY_V1 in accepted:
        wanted = REGISTRY_V1
    else:
        return
    if response.headers.get("Content-Type") == JSON:
        response.headers["Content-Type"] = wanted
