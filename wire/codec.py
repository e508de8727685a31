"""Encode and decode Kafka's messages.

wire/decoding.py and wire/encoding.py generate a function for each message and version on first use, from the
declarations in wire/messages/. Malformed bytes raise DecodeError and no other exception. Decoding never recurses, and
allocates at most a small multiple of the input's size.
"""

import struct
from typing import Final, TypeVar

from wire.decoding import DecodeError, Decoder, RequestDecoder, TooManyEntriesError, decoder, request_decoder
from wire.encoding import Encoder, encoder
from wire.schema import Buffer, Message

__all__ = [
    "DecodeError",
    "EncodeError",
    "TooManyEntriesError",
    "decode",
    "decode_from",
    "decode_request",
    "decoding_error",
    "encode",
]

_MessageType = TypeVar("_MessageType", bound=Message)

_DECODERS: Final[dict[tuple[type[Message], int], Decoder]] = {}
_ENCODERS: Final[dict[tuple[type[Message], int], Encoder]] = {}
_REQUEST_DECODERS: Final[dict[tuple[type[Message], int], RequestDecoder]] = {}


class EncodeError(ValueError):
    """A value does not fit its field or version. This is a bug in the code that made the message."""


def encode(message: Message, version: int) -> list[Buffer]:
    """Encode a message into one or more buffers, without copying its record batches.

    Fields that the version does not have are left out. Raise EncodeError if a value does not fit its field.
    """
    compiled = _ENCODERS.get((type(message), version)) or _compiled_encoder(type(message), version)
    try:
        buffers: list[Buffer] = compiled(message)
    except (struct.error, TypeError, AttributeError, UnicodeEncodeError) as error:
        raise EncodeError(f"{type(message).__name__} v{version}: {error}") from error
    return buffers


def decode(cls: type[_MessageType], buffer: Buffer, version: int, *, exact: bool = False) -> _MessageType:
    """Decode the message at the start of `buffer`. Raise DecodeError if the bytes are malformed.

    The record batches in the message are views into `buffer`. Bytes after the message are an error only if `exact` is
    set, because librdkafka sends such bytes, and Kafka ignores them.
    """
    message, end = decode_from(cls, buffer, 0, version)
    if exact and end != len(buffer):
        raise DecodeError(f"{cls.__name__} v{version}: {len(buffer) - end} bytes too many")
    return message


def decode_from(cls: type[_MessageType], buffer: Buffer, position: int, version: int) -> tuple[_MessageType, int]:
    """Decode the message that starts at `position`. Return the message and the position after it."""
    compiled = _DECODERS.get((cls, version)) or _compiled_decoder(cls, version)
    try:
        return compiled(memoryview(buffer), position, len(buffer))
    except (DecodeError, struct.error, IndexError) as error:
        raise decoding_error(cls, version, error) from None


def decode_request(cls: type[Message], body: memoryview, version: int, entries_max: int) -> Message:
    """Decode a request's body like `decode`, but with a limit on its entries. The caller must have checked `version`.

    Raise TooManyEntriesError before more than `entries_max` entries are decoded. Array elements and tagged fields count
    as entries, and a long string counts as several.
    """
    compiled = _REQUEST_DECODERS.get((cls, version))
    if compiled is None:
        is_flexible = cls.wire_versions.is_flexible(version)
        compiled = _REQUEST_DECODERS[cls, version] = request_decoder(cls, version, flexible=is_flexible, in_steps=False)
    try:
        request: Message = compiled(body, len(body), entries_max)
    except (DecodeError, struct.error, IndexError) as error:
        raise decoding_error(cls, version, error) from None
    return request


def decoding_error(cls: type[Message], version: int, error: Exception) -> DecodeError:
    """Turn an exception of a generated decoder into a DecodeError that names the message and its version."""
    if isinstance(error, DecodeError):
        return type(error)(f"{cls.__name__} v{version}: {error}")
    return DecodeError(f"{cls.__name__} v{version}: ends before its fields do")


def _compiled_encoder(cls: type[Message], version: int) -> Encoder:
    versions = cls.wire_versions
    if not versions.first <= version <= versions.last:
        raise EncodeError(f"{cls.__name__} has no version {version}")
    made = _ENCODERS[cls, version] = encoder(cls, version, flexible=versions.is_flexible(version))
    return made


def _compiled_decoder(cls: type[Message], version: int) -> Decoder:
    versions = cls.wire_versions
    if not versions.first <= version <= versions.last:
        raise DecodeError(f"{cls.__name__} has no version {version}")
    made = _DECODERS[cls, version] = decoder(cls, version, flexible=versions.is_flexible(version))
    return made
