"""How a key or value names its schema: a byte 0 and the id before the payload, or a header of the record.

The header has a byte 1 and a GUID, or a byte 0 and the id. With Protobuf the indexes of the message follow either.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple, TypeAlias
from uuid import UUID

PREFIX_BYTES: Final = 5
GUID_PREFIX_BYTES: Final = 17
KEY_HEADER: Final = "__key_schema_id"
VALUE_HEADER: Final = "__value_schema_id"

SchemaKey: TypeAlias = int | UUID
"""An id or a GUID."""


class Frame(NamedTuple):
    schema: SchemaKey
    payload: bytes
    """With the indexes of a Protobuf message before it."""


def prefix_of(schema_id: int) -> bytes:
    return b"\0" + schema_id.to_bytes(4)


def frame_of(content: bytes, headers: Sequence[tuple[str, bytes | None]], *, is_key: bool) -> Frame | None:
    """Return the schema and the payload of a key or value; None if it names no schema."""
    wanted = KEY_HEADER if is_key else VALUE_HEADER
    for name, value in reversed(headers):
        if name == wanted and value:
            if value[0] == 1 and len(value) >= GUID_PREFIX_BYTES:
                return Frame(UUID(bytes=bytes(value[1:GUID_PREFIX_BYTES])), value[GUID_PREFIX_BYTES:] + content)
            content = value + content if len(value) >= PREFIX_BYTES else b""
            break
    if len(content) < PREFIX_BYTES or content[0] != 0:
        return None
    return Frame(int.from_bytes(content[1:PREFIX_BYTES]), content[PREFIX_BYTES:])


def name_of(schema: SchemaKey) -> str:
    return f"schema {schema}" if isinstance(schema, int) else f"the schema with the GUID {schema}"
