"""What a dialect changes in a write of v2: the accepted bodies, the bytes of JSON keys, and the keys' partitions."""

import re
from collections.abc import Callable, Sequence
from typing import Annotated, Final, NamedTuple, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType, field
from msgspec.json import Decoder

from api.http.dialects.json_keys import JsonStyle
from api.http.dialects.table import Extension, advice_for
from api.http.protocol import json_guard
from api.http.protocol.errors import ApiError, bad_request
from api.http.protocol.list_limits import HEADERS_MAX
from api.http.writes.records_v2 import (
    BinaryRecord,
    BinaryRecords,
    JsonRecord,
    JsonRecords,
    SchemaRecords,
    binary_decoder,
    json_decoder,
    schema_decoder,
)
from broker.steps import collect, in_thread_if
from wire.record_batch import RecordFields

JSON_KEY_BYTES_MAX: Final = 16 * 1024
"""The size limit of a JSON key under a dialect, because one key is rewritten without a pause."""
LOOP_KEY_BYTES_MAX: Final = 16 * 1024
"""The most bytes of keys that are hashed one by one on the event loop. More are hashed in a thread."""
_UNKNOWN_HEADER_KEY: Final = re.compile(r"records\[\d+\]\.headers\[\d+\]\.key is not a field")


class ProxyHeader(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    """A header of a record, with its name in either `key` or `name`. Its value is given in base64."""

    key: str | UnsetType = UNSET
    given_name: str | UnsetType = field(default=UNSET, name="name")
    value: bytes | UnsetType | None = UNSET

    def __post_init__(self) -> None:
        if (self.key is UNSET) == (self.given_name is UNSET):
            raise ValueError("a header needs either key or name")

    @property
    def name(self) -> str:
        return str(self.given_name if self.key is UNSET else self.key)


ProxyHeaders: TypeAlias = Annotated[list[ProxyHeader], Meta(max_length=HEADERS_MAX)]


# These types replace fields of the usual bodies, so that those bodies need no call for each header.


class _JsonRecord(JsonRecord, gc=False, kw_only=True):
    headers: ProxyHeaders | UnsetType | None = UNSET  # type: ignore[assignment]  # see above


class _BinaryRecord(BinaryRecord, gc=False, kw_only=True):
    headers: ProxyHeaders | UnsetType | None = UNSET  # type: ignore[assignment]  # see above


class TextRecord(_BinaryRecord, gc=False, kw_only=True):
    """A record whose key and value are stored as UTF-8, without quotes. It needs `http.proxy.dialect=strimzi`."""

    key: str | UnsetType | None = UNSET  # type: ignore[assignment]  # see above
    value: str | UnsetType | None = UNSET  # type: ignore[assignment]  # see above


class _JsonRecords(JsonRecords, gc=False):
    records: list[_JsonRecord]  # type: ignore[assignment]  # see above


class _SchemaRecords(SchemaRecords, gc=False):
    records: list[_JsonRecord]  # type: ignore[assignment]  # see above


class _BinaryRecords(BinaryRecords, gc=False):
    records: list[_BinaryRecord]  # type: ignore[assignment]  # see above


class TextRecords(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    records: list[TextRecord]


class Decoders(NamedTuple):
    """The decoders for the JSON bodies of v2."""

    json: json_guard.Decoder[JsonRecords]
    schema: json_guard.Decoder[SchemaRecords]
    binary: json_guard.Decoder[BinaryRecords]


USUAL_DECODERS: Final = Decoders(json_decoder, schema_decoder, binary_decoder)
HEADER_KEY_DECODERS: Final = Decoders(Decoder(_JsonRecords), Decoder(_SchemaRecords), Decoder(_BinaryRecords))
text_decoder: Final = Decoder(TextRecords)


def text_content(text: str | UnsetType | None) -> bytes | None:
    return text.encode() if isinstance(text, str) else None


def with_dialect_advice(error: ApiError) -> ApiError:
    """Return the error of a decoder, and name the setting in it if another dialect would accept the field."""
    if _UNKNOWN_HEADER_KEY.match(error.message):
        return bad_request(f"{error.message}; {advice_for(Extension.HEADER_KEY)}")
    return error


async def rewrite_keys(records: Sequence[RecordFields], style: JsonStyle) -> list[RecordFields]:
    """Return the records with their JSON keys in this style. Raises ApiError (400) if a key is too long."""

    def rewrite(index: int, record: RecordFields) -> RecordFields:
        key, value, headers, timestamp_ms = record
        if key is None:
            return record
        if len(key) > JSON_KEY_BYTES_MAX:
            raise bad_request(
                f"records[{index}].key has {len(key)} bytes, and with http.proxy.dialect a JSON key may have "
                f"{JSON_KEY_BYTES_MAX}: shorten it, or use the format binary"
            )
        return style.rewrite(key), value, headers, timestamp_ms

    return await collect(rewrite(index, record) for index, record in enumerate(records))


async def partitions_by_hash(
    records: Sequence[RecordFields], named: Sequence[int | None], key_hash: Callable[[bytes], int], count: int
) -> list[int | None]:
    """Return a copy of `named` in which each record with a key and no partition has one of `count` partitions."""
    keys = [record[0] for record in records]

    def choose() -> list[int | None]:
        return [
            key_hash(key) % count if key and partition is None else partition
            for key, partition in zip(keys, named, strict=True)
        ]

    return await in_thread_if(sum(len(key) for key in keys if key) > LOOP_KEY_BYTES_MAX, choose)
