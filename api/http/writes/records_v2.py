"""The records of the v2 API, `{"records":[{"key","value","partition"}]}`, and the answer to writing them.

Keys and values are JSON, base64 or MessagePack. JSON is stored as its text. Unlike in Confluent's v2, a record may have
headers and a timestamp. Unknown fields are refused. The answer is `{"offsets":[{"partition","offset",...}]}`.
"""

import datetime as dt
from collections.abc import Callable, Sequence
from contextlib import suppress
from operator import attrgetter
from typing import Annotated, Any, Final

import msgspec
from msgspec import UNSET, Meta, Raw, Struct, UnsetType

from api.http.protocol import json_guard
from api.http.protocol.errors import bad_request
from api.http.protocol.fields import PartitionField, TimestampField, timestamp_ms
from api.http.protocol.list_limits import RECORDS_AND_HEADERS_MAX
from api.http.writes.batch_entries import plain_fields
from api.http.writes.records_v3 import Headers, SchemaIdField, header_fields
from api.http.writes.request_writes import RECORDS_AT_ONCE
from broker.steps import convert_in_runs
from wire.record_batch import RecordFields

STORED: Final = frozenset({"key", "value"})
"""The fields of a JSON record whose JSON text is stored unchanged."""
PLAIN_RECORDS_MAX: Final = 10_000
PLAIN_HEADERS_MAX: Final = RECORDS_AND_HEADERS_MAX // PLAIN_RECORDS_MAX - 1
PLAIN_BYTES_MAX: Final = 1024 * 1024
"""The limits within which a plain body is decoded without a pause. They cover the requests of Kraft's client."""
_NULL: Final = b"null"


class _Record(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    partition: PartitionField | UnsetType | None = UNSET
    headers: Headers | UnsetType | None = UNSET
    timestamp: TimestampField | dt.datetime | UnsetType | None = UNSET


class JsonRecord(_Record, gc=False, forbid_unknown_fields=True, kw_only=True):
    """A record whose key and value are any JSON."""

    key: Raw | UnsetType = UNSET
    value: Raw | UnsetType = UNSET


class BinaryRecord(_Record, gc=False, forbid_unknown_fields=True, kw_only=True):
    """A record whose key and value are bytes in base64."""

    key: bytes | UnsetType | None = UNSET
    value: bytes | UnsetType | None = UNSET


class JsonRecords(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    records: list[JsonRecord]


class SchemaRecords(JsonRecords, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    """JSON records that the node encodes with schemas.

    By default it uses the latest schemas of the topic's subjects.
    """

    key_schema: str | UnsetType | None = UNSET
    """The text of the schema for the keys. It is registered if the subject does not have it yet."""
    key_schema_id: SchemaIdField | UnsetType | None = UNSET
    value_schema: str | UnsetType | None = UNSET
    value_schema_id: SchemaIdField | UnsetType | None = UNSET


class BinaryRecords(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    records: list[BinaryRecord]


class PackedRecord(_Record, gc=False, forbid_unknown_fields=True, kw_only=True):
    """A record in MessagePack. A key or value is bytes, which are stored unchanged, text, stored as UTF-8, or nil."""

    key: Any = None
    value: Any = None
    partition_id: PartitionField | None = None

    @property
    def named_partition(self) -> int | None:
        """The partition that the record names in v3's `partition_id` or else in v2's `partition`, or None."""
        return self.partition if self.partition_id is None and self.partition is not UNSET else self.partition_id


class PackedRecords(Struct, gc=False, forbid_unknown_fields=True):
    records: list[PackedRecord]


class _PlainHeader(Struct, gc=False, forbid_unknown_fields=True):
    name: str
    value: bytes | None = None


class PlainRecord(Struct, gc=False, forbid_unknown_fields=True):
    key: bytes | None = None
    value: bytes | None = None
    headers: Annotated[tuple[_PlainHeader, ...], Meta(max_length=PLAIN_HEADERS_MAX)] = ()
    timestamp: TimestampField | None = None


class _PlainRecords(Struct, gc=False, forbid_unknown_fields=True):
    records: Annotated[list[PlainRecord], Meta(max_length=PLAIN_RECORDS_MAX)]


class PlainBody(Struct, gc=False):
    """The usual MessagePack body, whose records have only keys and values of bytes, a few headers, and times in ms."""

    records: list[PlainRecord]
    size_bytes: int
    headers_count: int

    async def fields(self, now_ms: int) -> list[RecordFields]:
        if not self.headers_count:
            return [
                (record.key, record.value, (), now_ms if record.timestamp is None else record.timestamp)
                for record in self.records
            ]
        return await convert_in_runs(lambda some: plain_fields(some, now_ms), self.records, count=RECORDS_AT_ONCE)


class DetailedBody(Struct, gc=False):
    """Any other MessagePack body."""

    records: list[PackedRecord]
    size_bytes: int

    @property
    def headers_count(self) -> int:
        return sum(len(record.headers) for record in self.records if record.headers)


PackedBody = PlainBody | DetailedBody


class OffsetV2(Struct, gc=False, forbid_unknown_fields=True):
    """The partition and offset of a written record, or the error that says why the write has failed."""

    partition: int
    offset: int | None
    error_code: int | None = None
    """The code of the error, or null if the record was written."""
    error: str | None = None
    outcome: str | None = None
    """What became of a record that failed: `not_written`, or `unknown` if it may be in the log."""


class OffsetsV2(Struct, gc=False, forbid_unknown_fields=True):
    """The outcome of each record, in the order of the request."""

    offsets: Sequence[OffsetV2]
    key_schema_id: int | None = None
    """The id of the schema with which the keys were encoded, or null if no schema was used."""
    value_schema_id: int | None = None
    duplicate: bool | UnsetType = UNSET
    """True if an earlier request had already appended all records, at these offsets. Otherwise it is left out."""


json_decoder: Final = msgspec.json.Decoder(JsonRecords)
schema_decoder: Final = msgspec.json.Decoder(SchemaRecords)
binary_decoder: Final = msgspec.json.Decoder(BinaryRecords)
packed_decoder: Final = msgspec.msgpack.Decoder(PackedRecords)
_decode_plain: Final = msgspec.msgpack.Decoder(_PlainRecords).decode


async def decode_packed(body: bytes) -> PackedBody:
    """Decode a MessagePack body. Raises ApiError if it is invalid, or has too many records and headers.

    The types of a plain body limit what its decoding costs. So it is decoded once, without a count beforehand.
    """
    if len(body) <= PLAIN_BYTES_MAX:
        with suppress(msgspec.DecodeError, ValueError):
            records = _decode_plain(body).records
            return PlainBody(records, len(body), sum(map(len, map(attrgetter("headers"), records))))
    return DetailedBody((await json_guard.decode_msgpack(packed_decoder, body)).records, len(body))


def json_content(raw: Raw | UnsetType) -> bytes | None:
    """Return the JSON text of a key or value; None if it is null or absent."""
    if raw is UNSET:
        return None
    text = bytes(raw)
    return None if text == _NULL else text


def binary_content(data: bytes | UnsetType | None) -> bytes | None:
    return None if data is UNSET else data


def packed_content(data: Any) -> bytes | None:
    if data is None or isinstance(data, bytes):
        return data
    if isinstance(data, str):
        return data.encode()
    raise bad_request(f"key and value must be bytes, a string or nil, not {type(data).__name__}")


def named_partitions(records: Sequence[JsonRecord | BinaryRecord | PackedRecord]) -> list[int | None]:
    """Return the partition that each record names, with None for a record that names none."""
    return [None if (named := record.partition) is UNSET else named for record in records]


async def fields_in_steps(
    records: Sequence[JsonRecord | BinaryRecord | PackedRecord], content: Callable[[Any], bytes | None], now_ms: int
) -> list[RecordFields]:
    """Convert v2 records to (key, value, headers, timestamp) tuples, with pauses for other requests.

    `content` converts one key or value to its bytes. A record without a timestamp gets `now_ms`.
    """
    return await convert_in_runs(lambda some: _fields_of(some, content, now_ms), records, count=RECORDS_AT_ONCE)


def _fields_of(
    records: Sequence[JsonRecord | BinaryRecord | PackedRecord], content: Callable[[Any], bytes | None], now_ms: int
) -> list[RecordFields]:
    # A missing key and a value of bytes need no conversion. They are the usual case, and a call costs more than a test.
    return [
        (
            None if (key := record.key) is UNSET or key is None else content(key),
            value if type(value := record.value) is bytes else content(value),
            header_fields(record.headers) if record.headers else (),
            now_ms if record.timestamp is UNSET else timestamp_ms(record.timestamp, now_ms),
        )
        for record in records
    ]
