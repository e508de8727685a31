"""Converts records to the structs that are sent as JSON or MessagePack.

Keys and values have one of these formats: `auto`, `string`, `json` or `binary`. `auto` gives text for valid UTF-8, and
base64 otherwise. `string` is refused for bytes that are not UTF-8, and `json` for a value that is not JSON. In v3, a
key that is not JSON is returned as with `auto`. The v2 API refuses such a key, because its keys have no `type`.

The refusal is a 422 that names the record and its key or value, and has the `next_offset` at which to continue. It is
raised only for the first record of a response. At a later record, the response just ends before it.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final, Literal, TypeAlias, TypeVar

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from api.http.protocol.errors import SERIALIZATION, ApiError
from api.http.reads.batch_records import RecordRuns, TimestampType
from schemas.model import SchemaType
from wire.record_batch import Record

SchemaDataType: TypeAlias = Literal["AVRO", "JSONSCHEMA", "PROTOBUF"]
DataType: TypeAlias = Literal["STRING", "JSON", "BINARY", "AVRO", "JSONSCHEMA", "PROTOBUF"]
DATA_TYPES: Final[dict[SchemaType, SchemaDataType]] = {"AVRO": "AVRO", "JSON": "JSONSCHEMA", "PROTOBUF": "PROTOBUF"}
"""Maps each of the registry's schema types to the `type` that a key or value has in JSON records."""


class FramedBytes(bytes):
    """A key or value that was written with a schema, after `RecordDecoder` has tried to decode it.

    The bytes are the decoded JSON. If decoding has failed, they are the stored bytes, and `error` says why.
    """

    data_type: SchemaDataType | None = None
    schema_id: int | None = None
    error: str | None = None


# An answer has thousands of the structs below. They can't be part of a reference cycle, so `gc=False` lets the garbage
# collector skip them.


class FetchedData(Struct, gc=False, forbid_unknown_fields=True):
    """A key or value."""

    type: DataType
    """How `data` is written: `STRING` as text, `JSON` as JSON, and `BINARY` as base64.

    With one of the other types, `data` is the JSON that a schema of that type has decoded.
    """
    data: Any
    size: int | UnsetType = UNSET
    """The full length of the key or value in bytes. It is present only if `max_value_bytes` has cut `data`."""
    schema_id: int | UnsetType = UNSET
    """With `format=schema`: the id of the schema with which the key or value was written."""
    error: str | UnsetType = UNSET
    """With `format=schema`: why the key or value could not be decoded, although it was written with a schema."""


class FetchedHeader(Struct, gc=False, forbid_unknown_fields=True):
    name: str
    value: bytes | None


class FetchedRecord(Struct, gc=False, forbid_unknown_fields=True):
    """A record in the log."""

    partition_id: int
    offset: int
    timestamp: int
    """The record's time, in milliseconds since the epoch."""
    timestamp_type: TimestampType
    """Who set the timestamp: the producer (`CREATE_TIME`) or the partition's leader (`LOG_APPEND_TIME`)."""
    headers: list[FetchedHeader]
    key: FetchedData | None
    value: FetchedData | None


class PackedFetchedRecord(Struct, gc=False, forbid_unknown_fields=True):
    """A record in MessagePack: keys, values and header values are bytes."""

    partition_id: int
    offset: int
    timestamp: int
    """The record's time, in milliseconds since the epoch."""
    timestamp_type: TimestampType
    headers: list[FetchedHeader]
    key: bytes | None
    value: bytes | None


class PolledPackedRecord(PackedFetchedRecord, gc=False, forbid_unknown_fields=True):
    topic: str


class JsonFetchedRecordV2(Struct, gc=False, forbid_unknown_fields=True):
    """A record of the v2 API whose key and value are returned as JSON."""

    topic: str
    key: Any
    value: Any
    partition: int
    offset: int


class BinaryFetchedRecordV2(Struct, gc=False, forbid_unknown_fields=True):
    """A record of the v2 API whose key and value are returned as bytes in base64."""

    topic: str
    key: bytes | None
    value: bytes | None
    partition: int
    offset: int


FetchedRecordV2: TypeAlias = JsonFetchedRecordV2 | BinaryFetchedRecordV2


class FetchedRecords(Struct, gc=False, forbid_unknown_fields=True):
    records: list[FetchedRecord]
    next_offset: int
    """The offset at which to continue reading."""
    high_watermark: int
    """The offset below which all in-sync replicas have the records."""
    last_stable_offset: int
    """The offset up to which readers of committed records can read.

    It is the start of the oldest open transaction, or the high watermark if no transaction is open.
    """
    log_start_offset: int


class PackedFetchedRecords(Struct, gc=False, forbid_unknown_fields=True):
    records: list[PackedFetchedRecord]
    next_offset: int
    high_watermark: int
    last_stable_offset: int
    log_start_offset: int


Form: TypeAlias = Callable[[bytes, int], FetchedData]
"""A function that writes one key or value in a format. It takes the bytes, and the record's offset for errors."""
Output = TypeVar("Output")
_raw_decoder: Final = msgspec.json.Decoder(Raw)


def as_auto(content: bytes, _offset: int) -> FetchedData:
    try:
        return FetchedData("STRING", content.decode())
    except UnicodeDecodeError:
        return FetchedData("BINARY", content)


def as_binary(content: bytes, _offset: int) -> FetchedData:
    return FetchedData("BINARY", content)


def as_string(content: bytes, offset: int) -> FetchedData:
    try:
        return FetchedData("STRING", content.decode())
    except UnicodeDecodeError:
        raise FormatMismatchError(offset, "valid UTF-8", "format=auto or format=binary") from None


def as_json(content: bytes, offset: int) -> FetchedData:
    """Return a key or value as embedded JSON. Raises FormatMismatchError if it is not JSON.

    Line breaks become spaces, because they would end a line of NDJSON or a server-sent event.
    """
    json = json_text(content, offset, fix="format=auto or format=binary")
    if b"\n" in content or b"\r" in content:
        json = Raw(bytes(json).replace(b"\n", b" ").replace(b"\r", b" "))
    return FetchedData("JSON", json)


def _as_json_or_auto(content: bytes, offset: int) -> FetchedData:
    try:
        return as_json(content, offset)
    except FormatMismatchError:
        return as_auto(content, offset)


def form_of_keys(form: Form) -> Form:
    """Return the form for keys that goes with this form for values. Most JSON values have a key of plain text."""
    return _as_json_or_auto if form is as_json else form


def as_schema(content: bytes, offset: int) -> FetchedData:
    """Write a key or value that has passed through a `RecordDecoder`: as decoded JSON, or else as with `auto`."""
    if not isinstance(content, FramedBytes):
        return as_auto(content, offset)
    found = (
        as_auto(bytes(content), offset) if content.data_type is None else FetchedData(content.data_type, Raw(content))
    )
    return with_schema_of(content, found)


def with_schema_of(content: FramedBytes, found: FetchedData) -> FetchedData:
    found.schema_id = UNSET if content.schema_id is None else content.schema_id
    found.error = content.error or UNSET
    return found


@dataclass(frozen=True, slots=True)
class DecodedForm:
    """The `Form` for reading an internal topic with `format=decoded`.

    `decode` first converts a record's key and value to JSON, and leaves a record of an unknown kind unchanged. The form
    then writes JSON objects as JSON, and anything else as with `auto`.
    """

    decode: Callable[[Record], Record]

    def __call__(self, content: bytes, offset: int) -> FetchedData:
        return FetchedData("JSON", Raw(content)) if content.startswith(b"{") else as_auto(content, offset)


def json_text(content: bytes, offset: int, *, fix: str) -> Raw:
    """Return the bytes in a form that can be embedded in a JSON answer.

    Raises FormatMismatchError unless they are JSON. `fix` names a format that would work, for the error's message.
    """
    try:
        if not content.isascii():
            # The result is not used. This checks the UTF-8, which the decoder of `Raw` does not do.
            content.decode()
        return _raw_decoder.decode(content)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise FormatMismatchError(offset, "JSON", fix) from None


class FormatMismatchError(Exception):
    """The record at `offset` does not fit the requested format.

    `form` says what the record should have been, and `fix` names a format with which it can be read.
    """

    def __init__(self, offset: int, form: str, fix: str) -> None:
        super().__init__(offset, form, fix)
        self.offset = offset
        self.form = form
        self.fix = fix


def convert_records(
    runs: RecordRuns, next_offset: int, where: tuple[str, int], convert: Callable[[RecordRuns], list[Output]]
) -> tuple[list[Output], int]:
    """Convert the records with `convert`. Return them, and the offset at which the reader continues.

    The result ends before the first record that does not fit the format. Raises ApiError (422) if that is the very
    first record. `where` is the topic's name and the partition, for the error's message.
    """
    try:
        return convert(runs), next_offset
    except FormatMismatchError as refused:
        offset = refused.offset
        before = [(kind, [record for record in records if record.offset < offset]) for kind, records in runs]
        if before[0][1]:
            return convert(before), offset
        topic, partition = where
        message = (
            f"the {_mismatched_part(runs, convert)} of the record at offset {offset} of partition {partition} of topic"
            f" {topic!r} is not {refused.form}: read it with {refused.fix}, or continue at offset {offset + 1}"
        )
        details = {"offset": offset, "next_offset": offset + 1}
        raise ApiError(422, SERIALIZATION, message, details=details) from None


def _mismatched_part(runs: RecordRuns, convert: Callable[[RecordRuns], object]) -> str:
    """Return whether the "key" or the "value" has made `convert` refuse the first record. It converts keys first."""
    timestamp_type, record = next(_flatten(runs))
    try:
        convert([(timestamp_type, [record._replace(value=None)])])
    except FormatMismatchError:
        return "key"
    return "value"


FormatName: TypeAlias = Literal["auto", "string", "json", "binary", "schema"]
FORMATS: Final[dict[str, Form]] = {
    "auto": as_auto,
    "string": as_string,
    "json": as_json,
    "binary": as_binary,
    "schema": as_schema,
}


_NO_HEADERS: Final[list[FetchedHeader]] = []


def _headers(record: Record) -> list[FetchedHeader]:
    return [FetchedHeader(name, value) for name, value in record.headers] if record.headers else _NO_HEADERS


def records_v3(runs: RecordRuns, partition: int, form: Form) -> list[FetchedRecord]:
    """Convert records to the structs of the v3 API, with their keys and values written by `form`."""
    if form is as_auto or form is as_string:
        try:
            return _records_as_text(runs, partition)
        except UnicodeDecodeError:
            # Some key or value is not text, so `form` decides for each of them below.
            pass
    elif isinstance(form, DecodedForm):
        runs = [(kind, [form.decode(record) for record in records]) for kind, records in runs]
    key_form = form_of_keys(form)
    return [
        FetchedRecord(
            partition,
            offset,
            timestamp,
            timestamp_type,
            [FetchedHeader(name, content) for name, content in headers] if headers else _NO_HEADERS,
            None if key is None else key_form(key, offset),
            None if value is None else form(value, offset),
        )
        for timestamp_type, records in runs
        for offset, timestamp, key, value, headers in records
    ]


def _records_as_text(runs: RecordRuns, partition: int) -> list[FetchedRecord]:
    """Convert records whose keys and values are all UTF-8, and raise UnicodeDecodeError otherwise.

    This is the fast path of `records_v3`, because it calls no `Form` for each key and value.
    """
    return [
        FetchedRecord(
            partition,
            offset,
            timestamp,
            timestamp_type,
            [FetchedHeader(name, content) for name, content in headers] if headers else _NO_HEADERS,
            None if key is None else FetchedData("STRING", key.decode()),
            None if value is None else FetchedData("STRING", value.decode()),
        )
        for timestamp_type, records in runs
        for offset, timestamp, key, value, headers in records
    ]


def records_packed(runs: RecordRuns, partition: int) -> list[PackedFetchedRecord]:
    return [
        PackedFetchedRecord(
            partition, record.offset, record.timestamp_ms, timestamp_type, _headers(record), record.key, record.value
        )
        for timestamp_type, record in _flatten(runs)
    ]


def records_polled(runs: RecordRuns, topic: str, partition: int) -> list[PolledPackedRecord]:
    return [
        PolledPackedRecord(partition, r.offset, r.timestamp_ms, timestamp_type, _headers(r), r.key, r.value, topic)
        for timestamp_type, records in runs
        for r in records
    ]


def _flatten(runs: RecordRuns) -> Iterator[tuple[TimestampType, Record]]:
    return ((timestamp_type, record) for timestamp_type, records in runs for record in records)


V2_FIX: Final = "Accept: application/vnd.kafka.binary.v2+json"


def records_v2(runs: RecordRuns, topic: str, partition: int, *, as_base64: bool) -> list[FetchedRecordV2]:
    if as_base64:
        return [BinaryFetchedRecordV2(topic, r.key, r.value, partition, r.offset) for _, r in _flatten(runs)]
    return [
        JsonFetchedRecordV2(
            topic,
            None if record.key is None else json_text(record.key, record.offset, fix=V2_FIX),
            None if record.value is None else json_text(record.value, record.offset, fix=V2_FIX),
            partition,
            record.offset,
        )
        for _, record in _flatten(runs)
    ]


def decoded_records_v2(runs: RecordRuns, topic: str, partition: int) -> list[FetchedRecordV2]:
    """Convert records that have passed through a `RecordDecoder` to the structs of the v2 API.

    A key without a schema is returned as text if it is UTF-8. Any other key or value that was not decoded raises
    FormatMismatchError.
    """
    return [
        JsonFetchedRecordV2(
            topic,
            _decoded(record.key, record.offset, may_be_text=True),
            _decoded(record.value, record.offset, may_be_text=False),
            partition,
            record.offset,
        )
        for _, record in _flatten(runs)
    ]


def _decoded(content: bytes | None, offset: int, *, may_be_text: bool) -> Raw | str | None:
    if content is None:
        return None
    if isinstance(content, FramedBytes):
        if content.error is None:
            return Raw(content)
        raise FormatMismatchError(offset, f"readable by its schema ({content.error})", V2_FIX)
    if may_be_text and (text := as_auto(content, offset)).type == "STRING":
        return str(text.data)
    raise FormatMismatchError(offset, "written with a schema", V2_FIX)
