"""Decode requests and encode answers that have long lists in small steps.

The functions return generators, which yield wherever the caller may pause to let other work run.
"""

import struct
from collections.abc import Generator
from functools import cache

from wire.codec import DecodeError, decoding_error
from wire.decoding import RequestDecoder, request_decoder
from wire.encoding import Encoder, encoder
from wire.schema import Buffer, Message


def decode_request_in_steps(
    cls: type[Message], body: memoryview, version: int, entries_max: int
) -> Generator[None, None, Message]:
    """Decode a request like `codec.decode_request`, as a generator that yields between elements and returns it."""
    try:
        request: Message = yield from _decoder(cls, version)(body, len(body), entries_max)
    except (DecodeError, struct.error, IndexError) as error:
        raise decoding_error(cls, version, error) from None
    return request


def encode_in_steps(message: Message, version: int) -> Generator[None, None, list[Buffer]]:
    """Return a generator that encodes a message like `codec.encode`, yields between elements, and returns the buffers.

    The caller must have checked that the message has this version.
    """
    steps: Generator[None, None, list[Buffer]] = _encoder(type(message), version)(message)
    return steps


@cache
def _decoder(cls: type[Message], version: int) -> RequestDecoder:
    return request_decoder(cls, version, flexible=cls.wire_versions.is_flexible(version), in_steps=True)


@cache
def _encoder(cls: type[Message], version: int) -> Encoder:
    return encoder(cls, version, flexible=cls.wire_versions.is_flexible(version), in_steps=True)
