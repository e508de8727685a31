"""Keeps the meaning of schema ids when `kraft consume --format ndjson` and `kraft produce` copy records.

An id in a record means a schema only in its own registry. So the export labels each key and value that has an id with
a fingerprint of that schema's types, and the import compares the label with the schema that has this id in the target.
A GUID needs no label, because it is a hash of its schema.

Invariant (C5): an exported record is written only with an id whose schema has the same types, unless the user says so.
So the ids in exports without labels, such as those of the console, of a stream or of kcat, are refused.
"""

import hashlib
from collections.abc import Sequence
from typing import Final

import msgspec

from schemas.framing import frame_of
from schemas.model import NUMBER_MAX
from schemas.value_types import SchemaTypes

PARTS: Final = ("key", "value")


class SchemaLabel(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The field `key_schema` or `value_schema` of an exported record."""

    id: int
    name: str | None = None
    fingerprint: str | None = None
    """None if the export could not look the schema up."""
    may_be_number: bool = False
    """Whether the bytes may be a number of 64 bits instead, and the schema is not registered for their topic."""


def label_of(schema_id: int, types: SchemaTypes) -> SchemaLabel:
    """Return the label of a schema. Exported files keep its fingerprint, so that must not change for a schema."""
    fingerprint = hashlib.sha256(msgspec.json.encode(types, order="sorted")).hexdigest()[:16]
    return SchemaLabel(schema_id, types.types[types.root].name, fingerprint)


def schema_id_of(content: bytes | None, headers: Sequence[tuple[str, bytes | None]], part: str) -> int | None:
    """Return the id that a record's "key" or "value" names, or None."""
    frame = None if content is None else frame_of(content, headers, is_key=part == "key")
    return frame.schema if frame and isinstance(frame.schema, int) and 0 < frame.schema <= NUMBER_MAX else None
