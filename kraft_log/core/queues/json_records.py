"""Parses records in JSON, which is the form in which a node sends jobs."""

from typing import Final

import msgspec
from msgspec import Raw, Struct

from kraft_log.records import Header


class Data(Struct, gc=False):
    """A key or value in a JSON answer. `type` says how `data` represents it, such as STRING or BINARY."""

    type: str
    data: Raw


class JsonRecord(Struct, gc=False):
    """A record as a node sends it in a JSON answer."""

    partition_id: int
    offset: int
    timestamp: int
    headers: tuple[Header, ...]
    key: Data | None
    value: Data | None


_decode_text: Final = msgspec.json.Decoder(str).decode
_decode_base64: Final = msgspec.json.Decoder(bytes).decode


def content_of(data: Data | None) -> bytes | None:
    """Return a key or value as bytes: the stored bytes, or the JSON text if the node has decoded it with a schema."""
    if data is None:
        return None
    if data.type == "STRING":
        return _decode_text(data.data).encode()
    return _decode_base64(data.data) if data.type == "BINARY" else bytes(data.data)
