"""How a record's key or value names its schema: in a prefix before the payload, or in a header of the record.

The prefix is a byte 0 and the schema id in four bytes. The header has either that same prefix, or a byte 1 and a GUID.
With Protobuf, the indexes of the message type follow the id or the GUID.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple, TypeAlias
from uuid import UUID

from schemas.model import DEPTH_MAX

PREFIX_BYTES: Final = 5
GUID_PREFIX_BYTES: Final = 17
NUMBER_BYTES: Final = 8
KEY_HEADER: Final = "__key_schema_id"
VALUE_HEADER: Final = "__value_schema_id"

SchemaKey: TypeAlias = int | UUID
"""What identifies a schema in a record: its id or its GUID."""


class Frame(NamedTuple):
    """A record's key or value, split into the name of its schema and the payload."""

    schema: SchemaKey
    payload: bytes
    """The encoded data. With Protobuf, it begins with the indexes of the message type."""
    may_be_number: bool = False
    """Whether the bytes may be a number that only resembles a prefix. `eight_bytes.py` decides that."""


def prefix_of(schema_id: int) -> bytes:
    return b"\0" + schema_id.to_bytes(4)


def frame_of(content: bytes, headers: Sequence[tuple[str, bytes | None]], *, is_key: bool) -> Frame | None:
    """Split a record's key or value into its schema and its payload. Return None if it names no schema.

    If the record has a schema header that is not empty, the last such header is used instead of a prefix.
    """
    wanted = KEY_HEADER if is_key else VALUE_HEADER
    may_be_number = len(content) == NUMBER_BYTES
    for name, value in reversed(headers):
        if name == wanted and value:
            if value[0] == 1 and len(value) >= GUID_PREFIX_BYTES:
                return Frame(UUID(bytes=bytes(value[1:GUID_PREFIX_BYTES])), value[GUID_PREFIX_BYTES:] + content)
            # A header with an id has the form of a prefix, so it is put before the content and read below.
            content = value + content if len(value) >= PREFIX_BYTES else b""
            may_be_number = False
            break
    if len(content) < PREFIX_BYTES or content[0] != 0:
        return None
    return Frame(int.from_bytes(content[1:PREFIX_BYTES]), content[PREFIX_BYTES:], may_be_number)


def with_schema_id(
    content: bytes, headers: Sequence[tuple[str, bytes | None]], schema_id: int, *, is_key: bool
) -> tuple[bytes, tuple[tuple[str, bytes | None], ...]]:
    """Return a key or value and its record's headers, with another id in the place where `frame_of` has found one."""
    wanted = KEY_HEADER if is_key else VALUE_HEADER
    for index, (name, value) in reversed(list(enumerate(headers))):
        if name == wanted and value:
            return content, (
                *headers[:index],
                (name, prefix_of(schema_id) + value[PREFIX_BYTES:]),
                *headers[index + 1 :],
            )
    return prefix_of(schema_id) + content[PREFIX_BYTES:], tuple(headers)


def message_indexes(payload: bytes) -> tuple[list[int], int] | None:
    """Return the indexes of a Protobuf payload's message type, and the position after them. None if it lacks them."""
    try:
        count, at = _read_index(payload, 0)
        if not 0 <= count <= DEPTH_MAX:
            return None
        indexes = []
        for _ in range(count):
            index, at = _read_index(payload, at)
            indexes.append(index)
    except ValueError:
        return None
    return indexes or [0], at


def _read_index(payload: bytes, start: int) -> tuple[int, int]:
    """Read the zigzag varint at `start`. Return its value and the position after it, or raise ValueError."""
    value = 0
    for count, byte in enumerate(payload[start : start + 5]):
        value |= (byte & 0x7F) << 7 * count
        if byte < 0x80:
            return (value >> 1) ^ -(value & 1), start + count + 1
    raise ValueError


def name_of(schema: SchemaKey) -> str:
    return f"schema {schema}" if isinstance(schema, int) else f"the schema with the GUID {schema}"
