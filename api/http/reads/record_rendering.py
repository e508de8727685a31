"""The structs that are sent as JSON or MessagePack, and the forms in which keys and values are written.

Keys and values have one of these formats: `auto`, `string`, `json` or `binary`. `auto` gives text for valid UTF-8, and
base64 otherwise. `string` is refused for bytes that are not UTF-8, and `json` for a value that is not JSON. In v3, a
key that is not JSON is returned as with `auto`. The v2 API refuses such a key, because its keys have no `type`.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Literal, TypeAlias

import msgspec
from msgspec import UNSET, Raw, Struct, UnsetType

from api.http.reads.batch_records import TimestampType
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


FormatName: TypeAlias = Literal["auto", "string", "json", "binary", "schema"]
FORMATS: Final[dict[str, Form]] = {
    "auto": as_auto,
    "string": as_string,
    "json": as_json,
    "binary": as_binary,
    "schema": as_schema,
}


V2_FIX: Final = "Accept: application/vnd.kafka.binary.v2+json"


def json_v2(content: bytes, offset: int) -> Raw:
    return json_text(content, offset, fix=V2_FIX)


def decoded_value_v2(content: bytes, offset: int) -> Raw:
    """Write a value that has passed through a `RecordDecoder`. Raises FormatMismatchError unless it was decoded."""
    if not isinstance(content, FramedBytes):
        raise FormatMismatchError(offset, "written with a schema", V2_FIX)
    if content.error is not None:
        raise FormatMismatchError(offset, f"readable by its schema ({content.error})", V2_FIX)
    return Raw(content)


def decoded_key_v2(content: bytes, offset: int) -> Raw | str:
    """Write a key as `decoded_value_v2` does, but as text if it has no schema and is UTF-8."""
    if not isinstance(content, FramedBytes) and (text := as_auto(content, offset)).type == "STRING":
        return str(text.data)
    return decoded_value_v2(content, offset)
