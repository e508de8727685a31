"""Encodes and decodes the keys and values of internal topics: a version (int16), then a message of that version."""

import struct
from typing import Final, TypeVar

from wire import codec
from wire.codec import DecodeError
from wire.schema import Message

_VERSION: Final = struct.Struct(">h")


def encode_versioned(message: Message, version: int) -> bytes:
    """Encode a key or value."""
    return b"".join([_VERSION.pack(version), *codec.encode(message, version)])


_MessageType = TypeVar("_MessageType", bound=Message)


def decode_versioned(cls: type[_MessageType], data: bytes) -> _MessageType:
    """Decode a key or value; raises DecodeError."""
    return codec.decode(cls, memoryview(data)[_VERSION.size :], version_of(data))


def version_of(data: bytes) -> int:
    """Return the version with which an encoded key or value begins. Raises DecodeError."""
    if len(data) < _VERSION.size:
        raise DecodeError(f"a record has {len(data)} bytes where its version should be")
    version: int = _VERSION.unpack_from(data)[0]
    if version < 0:
        raise DecodeError(f"a record has the invalid version {version}")
    return version
