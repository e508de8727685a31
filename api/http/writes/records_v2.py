"""The v2 record, `{"records":[{"key","value","partition"}]}`, in JSON (stored as its text), base64 or MessagePack.

Also defines the answer, `{"offsets":[{"partition","offset",...}]}`. Records may have headers and timestamps, which the
original v2 lacks. Refuses unknown fields.
"""

import datetime as dt
from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from api.http.protocol.errors import bad_request
from api.http.protocol.fields import PartitionField, TimestampField, timestamp_ms
from api.http.writes.records_v3 import Headers, SchemaIdField, header_fields
from api.http.writes.request_writes import RECORDS_AT_ONCE
from broker.steps import convert_in_runs
from wire.record_batch import RecordFields

STORED: Final = frozenset({"key", "value"})
"""Fields of JSON records whose text is stored unchanged."""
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
    """Records in JSON that schemas encode; by default the latest of the topic's subjects."""

    key_schema: str | UnsetType | None = UNSET
    """The text of a schema, which is registered if the subject lacks it."""
    key_schema_id: SchemaIdField | UnsetType | None = UNSET
    value_schema: str | UnsetType | None = UNSET
    value_schema_id: SchemaIdField | UnsetType | None = UNSET


class BinaryRecords(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    records: list[BinaryRecord]


class PackedRecord(_Record, gc=False, forbid_unknown_fields=True, kw_only=True):
    """A record in MessagePack: bytes are stored unchanged, text as UTF-8. Keys and values have no other types."""

    key: Any = None
    value: Any = None
    partition_id: PartitionField | None = None

    @property
    def named_partition(self) -> int | None:
        """The partition, under v3's name or v2's."""
        return self.partition if self.partition_id is None and self.partition is not UNSET else self.partition_id


class PackedRecords(Struct, gc=False, forbid_unknown_fields=True):
    records: list[PackedRecord]


class OffsetV2(Struct, gc=False, forbid_unknown_fields=True):
    """Where a record is, or why it was not written."""

    partition: int
    offset: int | None
    error_code: int | None = None
    """null if the record was written."""
    error: str | None = None
    outcome: str | None = None
    """Of a failure: `not_written`, or `unknown` (it may be in the log)."""


class OffsetsV2(Struct, gc=False, forbid_unknown_fields=True):
    """The outcome of each record, in the order of the request."""

    offsets: Sequence[OffsetV2]
    key_schema_id: int | None = None
    """Of the schema by which the keys are encoded; null without one."""
    value_schema_id: int | None = None
    duplicate: bool | UnsetType = UNSET
    """True if all records had been appended earlier, at these offsets; otherwise left out."""


json_decoder: Final = msgspec.json.Decoder(JsonRecords)
schema_decoder: Final = msgspec.json.Decoder(SchemaRecords)
binary_decoder: Final = msgspec.json.Decoder(BinaryRecords)
packed_decoder: Final = msgspec.msgpack.Decoder(PackedRecords)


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
    """The `partition` that each names."""
    return [None if (named := record.partition) is UNSET else named for record in records]


async def fields_in_steps(
    records: Sequence[JsonRecord | BinaryRecord | PackedRecord], content: Callable[[Any], bytes | None], now_ms: int
) -> list[RecordFields]:
    """Convert records to the fields of a record batch: key, value, headers and timestamp."""
    return await convert_in_runs(lambda some: _fields_of(some, content, now_ms), records, count=RECORDS_AT_ONCE)


def _fields_of(
    records: Sequence[JsonRecord | BinaryRecord | PackedRecord], content: Callable[[Any], bytes | None], now_ms: int
) -> list[RecordFields]:
    return [
        (
            None if record.key is UNSET else content(record.key),
            content(record.value),
            header_fields(record.headers) if record.headers else (),
            now_ms if record.timestamp is UNSET else timestamp_ms(record.timestamp, now_ms),
        )
        for record in records
    ]
