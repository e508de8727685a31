"""The types of the records that clients write with the v3 API, and of their receipts.

A record is `{"partition_id","headers","key":{"type","data"},"value":{...},"timestamp"}`. The decoder converts base64,
text and raw JSON directly to the bytes of a log record. A value of type JSON is stored as its text, byte for byte.
`data: null` gives a null key or value. Unknown fields are refused, because a misspelt `value` must not become an empty
record.

Requests are parsed into `RecordV3` and `BatchV3`. `ProduceRequest` and `ProduceBatchRequest` describe the same bodies
for the OpenAPI document, under the names that Confluent's document uses.
"""

import datetime as dt
from collections.abc import Sequence
from typing import Annotated, Any, ClassVar, Final, Literal, TypeAlias

import msgspec
from msgspec import UNSET, Meta, Raw, Struct, UnsetType

from api.http.protocol import json_guard
from api.http.protocol.errors import ApiError, SchemaDataError
from api.http.protocol.fields import PartitionField, TimestampField, date_time, timestamp_ms
from api.http.protocol.list_limits import HEADERS_MAX
from api.http.reads.record_rendering import DataType
from api.http.writes.request_writes import Produce, WriteResult
from schemas.model import NUMBER_MAX
from wire.record_batch import RecordFields

SHARED_RECEIPT_SIZE_MAX: Final = 4096
STORED: Final = frozenset({"data"})
"""The fields of a v3 record whose JSON text is stored unchanged."""

_NULL: Final = b"null"
SchemaIdField = Annotated[int, Meta(ge=0, le=NUMBER_MAX)]
VersionField = Annotated[int, Meta(ge=1, le=NUMBER_MAX)] | Literal["compatible"]
A_RECORD: Final = {"key": {"type": "STRING", "data": "k"}, "value": {"type": "JSON", "data": {"n": 1}}}


# The structs that requests are parsed into omit their defaults, and no client can send such a default explicitly. That
# lets `json_guard.py` check quickly for repeated fields.


class ProduceRequestHeader(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    """A header of a record. Its value is given in base64."""

    name: str
    value: bytes | UnsetType | None = UNSET


Headers: TypeAlias = Annotated[list[ProduceRequestHeader], Meta(max_length=HEADERS_MAX)]


class ProduceResponseData(Struct, gc=False, frozen=True, forbid_unknown_fields=True):
    """The type of a key or value, and its size in bytes as stored."""

    type: DataType
    size: int
    schema_id: int | UnsetType = UNSET
    """The id of the schema with which the key or value was encoded, if a schema was used."""
    subject: str | UnsetType = UNSET
    schema_version: int | UnsetType = UNSET


class DataReceipts(dict[int, ProduceResponseData]):
    """Maps a size to the receipt for a key or value of one type, and creates missing receipts.

    Receipts for small sizes are cached, because those sizes recur.
    """

    def __init__(self, kind: Literal["STRING", "JSON", "BINARY"]) -> None:
        super().__init__()
        self._kind = kind

    def __missing__(self, size: int) -> ProduceResponseData:
        receipt = ProduceResponseData(self._kind, size)
        if size < SHARED_RECEIPT_SIZE_MAX:
            self[size] = receipt
        return receipt


class BinaryData(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True, tag_field="type", tag="BINARY"):
    receipts: ClassVar[DataReceipts]
    data: bytes | None

    def content(self) -> bytes | None:
        return self.data


class StringData(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True, tag_field="type", tag="STRING"):
    receipts: ClassVar[DataReceipts]
    data: str | None

    def content(self) -> bytes | None:
        return None if self.data is None else self.data.encode()


class JsonData(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True, tag_field="type", tag="JSON"):
    receipts: ClassVar[DataReceipts]
    data: Raw

    def content(self) -> bytes | None:
        text = bytes(self.data)
        return None if text == _NULL else text


BinaryData.receipts = DataReceipts("BINARY")
StringData.receipts = DataReceipts("STRING")
JsonData.receipts = DataReceipts("JSON")

Data: TypeAlias = BinaryData | StringData | JsonData


class SchemaData(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    """A key or value as parsed from a request that uses schemas, whether or not this one needs a schema.

    `schema_encoding.py` replaces it with an `EncodedData` or a plain `Data` before the record is written.
    """

    data: Raw
    type: DataType | UnsetType | None = UNSET
    schema_id: SchemaIdField | UnsetType | None = UNSET
    subject: str | UnsetType | None = UNSET
    schema_version: VersionField | UnsetType | None = UNSET
    schema: str | UnsetType | None = UNSET
    subject_name_strategy: str | UnsetType | None = UNSET


class EncodedData(Struct, gc=False):
    """A key or value that the node has encoded with its schema, together with its receipt."""

    data: bytes | None
    receipt: ProduceResponseData

    @property
    def receipts(self) -> dict[int, ProduceResponseData]:
        return {self.receipt.size: self.receipt}

    def content(self) -> bytes | None:
        return self.data


class RecordV3(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    partition_id: PartitionField | UnsetType | None = UNSET
    headers: Headers | UnsetType | None = UNSET
    key: Data | UnsetType | None = UNSET
    value: Data | UnsetType | None = UNSET
    timestamp: TimestampField | dt.datetime | UnsetType | None = UNSET

    @property
    def named_partition(self) -> int | None:
        return None if self.partition_id is UNSET else self.partition_id


EntryId = Annotated[str, Meta(min_length=1, max_length=80)]


class EntryV3(RecordV3, gc=False, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    """One record of a `records:batch` request, with the id that the client gave it."""

    id: EntryId


class BatchV3(Struct, forbid_unknown_fields=True, omit_defaults=True):
    entries: list[EntryV3]


class SchemaRecordV3(RecordV3, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    key: SchemaData | UnsetType | None = UNSET  # type: ignore[assignment]  # until it is encoded
    value: SchemaData | UnsetType | None = UNSET  # type: ignore[assignment]  # as above


class SchemaEntryV3(SchemaRecordV3, gc=False, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    id: EntryId


class SchemaBatchV3(Struct, forbid_unknown_fields=True, omit_defaults=True):
    entries: list[SchemaEntryV3]


class ProduceRequestData(Struct, forbid_unknown_fields=True, kw_only=True):
    """A key or value."""

    type: DataType | UnsetType = UNSET
    """How `data` is given: `STRING` as text, `JSON` as any JSON, and `BINARY` as base64.

    With one of the other types, `data` is JSON that the node encodes with a schema of that type. A schema is also used
    if `type` is left out. The default is the latest schema of the subject `TOPIC-key` or `TOPIC-value`.
    """
    data: Any
    """The content of the key or value. With null, the record has a null key or value."""
    schema_id: SchemaIdField | None = None
    subject: str | None = None
    """The subject from which to take the schema, instead of `TOPIC-key` or `TOPIC-value`."""
    schema_version: VersionField | None = None
    """The version of the subject to use, instead of the latest version.

    With `compatible`, data that does not fit the latest version gets the newest older version that it fits, and whose
    records the latest version can read.
    """
    schema: str | None = None
    """The text of the schema to use, which is registered if the subject does not have it yet. It needs `type`."""


class ProduceRequest(Struct, forbid_unknown_fields=True, kw_only=True):
    """A record to write."""

    partition_id: PartitionField | None = None
    """The partition to write to. If it is left out, the key chooses the partition, as in Kafka's Java client."""
    headers: Headers | None = None
    key: ProduceRequestData | None = None
    value: ProduceRequestData | None = None
    timestamp: TimestampField | dt.datetime | None = None
    """The record's time, in ms since the epoch or as RFC 3339 text.

    Without it, or with `0001-01-01T00:00:00Z`, the record gets the time of the request.
    """


class ProduceBatchRequestEntry(ProduceRequest, forbid_unknown_fields=True, kw_only=True):
    id: EntryId
    """The client's id for the record, by which the response names it. It must be unique in the request."""


class ProduceBatchRequest(Struct, forbid_unknown_fields=True):
    entries: list[ProduceBatchRequestEntry]


ReceiptTime: TypeAlias = int | str | None
"""A receipt's timestamp: ms since the epoch or RFC 3339 text, as `http.receipt.timestamp.format` says."""


class ProduceResponse(Struct, gc=False, forbid_unknown_fields=True):
    """The receipt of a written record, with its partition and offset."""

    error_code: int
    """Always 200."""
    cluster_id: str
    topic_name: str
    partition_id: int
    offset: int
    timestamp: ReceiptTime
    key: ProduceResponseData | None
    value: ProduceResponseData | None
    duplicate: bool | UnsetType = UNSET
    """True if an earlier request had already appended the record, at this offset. Otherwise the field is left out."""


class ProduceBatchResponseSuccessEntry(Struct, gc=False, forbid_unknown_fields=True):
    """The receipt of an entry that was written, with its partition and offset."""

    id: str
    error_code: int
    """Always 200."""
    cluster_id: str
    topic_name: str
    partition_id: int
    offset: int
    timestamp: ReceiptTime
    key: ProduceResponseData | None
    value: ProduceResponseData | None
    duplicate: bool | UnsetType = UNSET


record_decoder: Final = msgspec.json.Decoder(RecordV3)
batch_decoder: Final = msgspec.json.Decoder(BatchV3)
schema_record_decoder: Final = msgspec.json.Decoder(SchemaRecordV3)
schema_batch_decoder: Final = msgspec.json.Decoder(SchemaBatchV3)


async def decode_record(body: bytes) -> RecordV3:
    """Parse one v3 record from JSON. The result is a `SchemaRecordV3` if it must still be encoded with a schema."""
    try:
        return await json_guard.decode_records(record_decoder, body, stored=STORED)
    except SchemaDataError:
        return await json_guard.decode_records(schema_record_decoder, body, stored=STORED)


def named_partitions(records: Sequence[RecordV3]) -> list[int | None]:
    """Return the partition that each record names, with None for a record that names none."""
    return [None if (named := record.partition_id) is UNSET else named for record in records]


def fields_of(records: Sequence[RecordV3], now_ms: int) -> list[RecordFields]:
    """Convert v3 records to (key, value, headers, timestamp) tuples. A record without a timestamp gets `now_ms`."""
    return [
        (
            record.key.content() if record.key else None,
            record.value.content() if record.value else None,
            header_fields(record.headers) if record.headers else (),
            now_ms if record.timestamp is UNSET else timestamp_ms(record.timestamp, now_ms),
        )
        for record in records
    ]


def header_fields(headers: list[ProduceRequestHeader]) -> list[tuple[str, bytes | None]]:
    return [(header.name, None if header.value is UNSET else header.value) for header in headers]


def data_receipt(data: Data | UnsetType | None, content: bytes | None) -> ProduceResponseData | None:
    return data.receipts[0 if content is None else len(content)] if data else None


def receipt_of(
    produce: Produce, written: WriteResult, index: int, record: RecordV3 | None, fields: RecordFields
) -> ProduceResponse:
    """Return the receipt of the record at `index` in `written`.

    `record` is the parsed JSON record, or None if the key and value came as raw bytes.
    """
    key, value, _, timestamp = fields
    appended_ms = written.append_times_ms[index]
    written_ms = timestamp if appended_ms < 0 else appended_ms
    return ProduceResponse(
        200,
        produce.context.node.cluster_id,
        produce.topic.name,
        written.partitions[index],
        written.offsets[index],
        date_time(written_ms) if produce.context.settings.receipts_have_date_times else written_ms,
        _bytes_receipt(key) if record is None else data_receipt(record.key, key),
        _bytes_receipt(value) if record is None else data_receipt(record.value, value),
        written.is_duplicate or UNSET,
    )


def _bytes_receipt(content: bytes | None) -> ProduceResponseData | None:
    return None if content is None else ProduceResponseData("BINARY", len(content))


class ProduceBatchResponseFailureEntry(Struct, forbid_unknown_fields=True):
    """An entry that was not written, or whose outcome is unknown."""

    id: str
    error_code: int
    message: str
    outcome: str | UnsetType = UNSET
    """What became of the entry: `not_written`, or `unknown` if it may be in the log."""


class ProduceBatchResponse(Struct, forbid_unknown_fields=True):
    successes: list[ProduceBatchResponseSuccessEntry]
    failures: list[ProduceBatchResponseFailureEntry]


def failure(entry_id: str, error: ApiError) -> ProduceBatchResponseFailureEntry:
    outcome = UNSET if error.outcome is None else error.outcome.value
    return ProduceBatchResponseFailureEntry(entry_id, error.error_code, error.message, outcome)
