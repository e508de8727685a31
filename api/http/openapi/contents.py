"""Builds the OpenAPI `content` of request bodies and answers, which has a schema for each media type."""

from __future__ import annotations

from types import UnionType
from typing import TYPE_CHECKING, Any, Final, get_args

from api.http.protocol.media import EVENT_STREAM, JSON, NDJSON
from api.http.routing.route import by_media_type

if TYPE_CHECKING:
    from api.http.openapi.schemas import Schema, Schemas
    from api.http.routing.route import Content

OCTETS: Final[Schema] = {"type": "string", "format": "binary"}


def content_of(declared: Content | None, schemas: Schemas, *, example: Any = None) -> dict[str, Any]:
    """Return `{"content": ...}` for a request body or an answer, or an empty dict if there is no body.

    `example` is added to the first JSON media type, not counting NDJSON.
    """
    content = {}
    for media_type, kind in by_media_type(declared).items():
        schema = _schema_of(kind, schemas)
        content[media_type] = {"schema": _event_with(schema) if media_type == EVENT_STREAM else schema}
        if example is not None and media_type.endswith("json") and media_type != NDJSON:
            content[media_type]["example"] = example
            example = None
    return {"content": content} if content else {}


def alternatives_of(kind: Any) -> tuple[Any, ...]:
    """Return the members of a union type, or else the type alone. msgspec takes such members only one at a time."""
    return get_args(kind) if isinstance(kind, UnionType) else (kind,)


def _schema_of(kind: Any, schemas: Schemas) -> Schema:
    if kind is bytes:
        return OCTETS
    alternatives = [schemas[alternative] for alternative in alternatives_of(kind)]
    return alternatives[0] if len(alternatives) == 1 else {"anyOf": alternatives}


def _event_with(data: Schema) -> Schema:
    """Return the schema of one Server-Sent Event whose `data` field holds JSON of this schema, as in OpenAPI 3.2."""
    return {
        "type": "object",
        "properties": {
            "id": {"type": "string"},
            "event": {"type": "string"},
            "retry": {"type": "integer", "format": "int32"},
            "data": {"type": "string", "contentMediaType": JSON, "contentSchema": data},
        },
        "required": [],
        "additionalProperties": True,
    }
