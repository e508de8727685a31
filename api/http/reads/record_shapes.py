"""Builds the records of a response from the columns of one partition: JSON of v3 or v2, or MessagePack.

A record that does not fit the format is refused with a 422 that names the record and its key or value, and has the
`next_offset` at which to continue. That is raised only for the first record. At a later one, the records just end.
"""

from bisect import bisect_left
from collections.abc import Callable
from itertools import repeat
from typing import Any, Final

from msgspec import structs

from api.http.protocol.errors import SERIALIZATION, ApiError
from api.http.reads.batch_records import CREATE_TIME, LOG_APPEND_TIME
from api.http.reads.proxy_rendering import PolledHeader, text_v2, with_time_and_headers
from api.http.reads.record_columns import RecordColumns
from api.http.reads.record_rendering import (
    BinaryFetchedRecordV2,
    DecodedForm,
    FetchedData,
    FetchedHeader,
    FetchedRecord,
    Form,
    FormatMismatchError,
    JsonFetchedRecordV2,
    PackedFetchedRecord,
    PolledPackedRecord,
    as_auto,
    as_binary,
    as_string,
    decoded_key_v2,
    decoded_value_v2,
    form_of_keys,
    json_v2,
)
from wire.records import Header, Record

# Compiled code reaches a constant directly, but would look up an imported name for each record.
_new_data: Final[Callable[..., object]] = FetchedData
_ALL_CREATE_TIMES: Final = repeat(CREATE_TIME)
_NO_HEADERS: Final[list[object]] = []


class Shape:
    """Builds the records of one partition for one response."""

    def __init__(self, topic: str, partition: int) -> None:
        self.topic = topic
        self.partition = partition

    def build(self, columns: RecordColumns) -> list[Any]:
        """Return the records before the first that does not fit the format. Raises ApiError if there are none."""
        if columns.decodings:
            columns = columns.marked()
        while True:
            try:
                return self.convert(columns)
            except FormatMismatchError as refused:
                # An earlier record may still be refused for its key, because the values are written first.
                count = bisect_left(columns.all_offsets(), refused.offset)
                if count == 0:
                    raise self._mismatch_error(columns.part(0, 1), refused) from None
                columns = columns.part(0, count)

    def convert(self, columns: RecordColumns) -> list[Any]:
        """Return all records, or raise FormatMismatchError."""
        raise NotImplementedError

    def _mismatch_error(self, record: RecordColumns, refused: FormatMismatchError) -> ApiError:
        part = "value"
        try:
            self.convert(structs.replace(record, values=[None]))
        except FormatMismatchError as refused_key:
            part = "key"
            refused = refused_key
        offset = refused.offset
        message = (
            f"the {part} of the record at offset {offset} of partition {self.partition} of topic {self.topic!r} is not"
            f" {refused.form}: read it with {refused.fix}, or continue at offset {offset + 1}"
        )
        return ApiError(422, SERIALIZATION, message, details={"offset": offset, "next_offset": offset + 1})


def _written(form: Callable[[bytes, int], object], contents: list[bytes | None], columns: RecordColumns) -> list[Any]:
    """Write keys or values as the form does. The usual forms are not called, because a call costs more than they do."""
    if form is as_binary:
        return [None if content is None else _new_data("BINARY", content) for content in contents]
    if form is as_auto or form is as_string:
        try:
            return [None if content is None else _new_data("STRING", content.decode()) for content in contents]
        except UnicodeDecodeError:
            pass  # the form decides for each of them
    offsets = columns.all_offsets()
    return [None if content is None else form(content, at) for content, at in zip(contents, offsets, strict=True)]


def _fields_v3(partition: int, columns: RecordColumns) -> list[Any]:
    """Return the columns for the fields that a record of v3 has before its key."""
    timestamp_types: object = _ALL_CREATE_TIMES
    if columns.are_log_append_times:
        timestamp_types = [LOG_APPEND_TIME if is_set else CREATE_TIME for is_set in columns.are_log_append_times]
    headers = headers_of(columns, FetchedHeader)
    return [repeat(partition), columns.all_offsets(), columns.timestamps, timestamp_types, headers]


def headers_of(columns: RecordColumns, new_header: Callable[[str, bytes | None], object]) -> list[Any]:
    """Return a list of headers for each record. The caller must not change these lists."""
    counts = columns.header_counts
    if not counts:
        return [_NO_HEADERS] * len(columns.values)
    headers = _built(new_header, [columns.header_names, columns.header_values])
    lists = []
    start = 0
    for count in counts:
        lists.append(headers[start : start + count])
        start += count
    return lists


def header_pairs_of(columns: RecordColumns) -> list[tuple[Header, ...]]:
    return [tuple(headers) for headers in headers_of(columns, _pair)]


def _pair(name: str, value: bytes | None) -> Header:
    return name, value


def records_of(columns: RecordColumns) -> list[Record]:
    fields = [columns.all_offsets(), columns.timestamps, columns.keys, columns.values, header_pairs_of(columns)]
    return _built(Record, fields)


class JsonShape(Shape):
    """The records of the v3 API, with their keys and values written by `form`."""

    def __init__(self, topic: str, partition: int, form: Form) -> None:
        super().__init__(topic, partition)
        self._form = form

    def convert(self, columns: RecordColumns) -> list[Any]:
        form = self._form
        if isinstance(form, DecodedForm):
            decoded = [form.decode(record) for record in records_of(columns)]
            columns = structs.replace(
                columns, keys=[record.key for record in decoded], values=[record.value for record in decoded]
            )
        values = _written(form, columns.values, columns)
        keys = _written(form_of_keys(form), columns.keys, columns)
        return _built(FetchedRecord, [*_fields_v3(self.partition, columns), keys, values])


class PackedShape(Shape):
    """Records in MessagePack."""

    def convert(self, columns: RecordColumns) -> list[Any]:
        return _built(PackedFetchedRecord, [*_fields_v3(self.partition, columns), columns.keys, columns.values])


class PolledPackedShape(Shape):
    """Records in MessagePack for a consumer instance, where each record names its topic."""

    def convert(self, columns: RecordColumns) -> list[Any]:
        fields = [*_fields_v3(self.partition, columns), columns.keys, columns.values, repeat(self.topic)]
        return _built(PolledPackedRecord, fields)


class BinaryShapeV2(Shape):
    """The records of the v2 API, with their keys and values in base64. They have no time and no headers."""

    def convert(self, columns: RecordColumns) -> list[Any]:
        fields = [repeat(self.topic), columns.keys, columns.values, repeat(self.partition), columns.all_offsets()]
        return _built(BinaryFetchedRecordV2, fields)


class JsonShapeV2(Shape):
    """The records of the v2 API, with their keys and values as JSON. They have no time and no headers."""

    def __init__(self, topic: str, partition: int) -> None:
        super().__init__(topic, partition)
        self._key_form: Callable[[bytes, int], object] = json_v2
        self._value_form: Callable[[bytes, int], object] = json_v2

    def convert(self, columns: RecordColumns) -> list[Any]:
        values = _written(self._value_form, columns.values, columns)
        keys = _written(self._key_form, columns.keys, columns)
        fields = [repeat(self.topic), keys, values, repeat(self.partition), columns.all_offsets()]
        return _built(JsonFetchedRecordV2, fields)


class DecodedShapeV2(JsonShapeV2):
    """The records of the v2 API, after a `RecordDecoder` has decoded them with their schemas."""

    def __init__(self, topic: str, partition: int) -> None:
        super().__init__(topic, partition)
        self._key_form = decoded_key_v2
        self._value_form = decoded_value_v2


class TextShapeV2(JsonShapeV2):
    """The records of the v2 API, with their keys and values as text."""

    def __init__(self, topic: str, partition: int) -> None:
        super().__init__(topic, partition)
        self._key_form = self._value_form = text_v2


class TimeAndHeadersShape(Shape):
    """The records of another shape of v2, each with its timestamp and its headers."""

    def __init__(self, plain: Shape) -> None:
        super().__init__(plain.topic, plain.partition)
        self._plain = plain

    def convert(self, columns: RecordColumns) -> list[Any]:
        converted = self._plain.convert(columns)
        return with_time_and_headers(converted, columns.timestamps, headers_of(columns, PolledHeader))


def _built(new_record: Callable[..., object], fields: list[Any]) -> list[Any]:
    """Return a record for each row of the columns in `fields`. The loop runs in C, also on an uncompiled node."""
    return list(map(new_record, *fields))
