"""The shapes that the records of one partition can have in an answer: JSON of v3 or v2, or MessagePack.

A shape builds its records in two ways, which give the same result. `convert` takes records that are parsed already.
`build` takes the fields of one record, so that `one_pass.py` needs no parsed record.
"""

# ruff: noqa: PLR0917 - the arguments of `build` are the fields of a record, in their order

from collections.abc import Callable
from typing import Any, Final

from api.http.reads.batch_records import RecordRuns
from api.http.reads.proxy_rendering import text_records_v2, with_time_and_headers
from api.http.reads.record_rendering import (
    V2_FIX,
    BinaryFetchedRecordV2,
    DecodedForm,
    FetchedData,
    FetchedRecord,
    Form,
    JsonFetchedRecordV2,
    PackedFetchedRecord,
    PolledPackedRecord,
    as_auto,
    as_binary,
    as_string,
    decoded_records_v2,
    form_of_keys,
    json_text,
    records_packed,
    records_polled,
    records_v2,
    records_v3,
)

# Compiled code reaches a constant directly, but would look up an imported name for each record.
_new_data: Final[Callable[..., object]] = FetchedData
_new_record: Final[Callable[..., object]] = FetchedRecord
_new_packed_record: Final[Callable[..., object]] = PackedFetchedRecord
_new_polled_record: Final[Callable[..., object]] = PolledPackedRecord


class Shape:
    """Builds the records of one partition for one answer. Both methods may raise FormatMismatchError."""

    def __init__(self, topic: str, partition: int, *, can_build: bool = True) -> None:
        self.topic = topic
        self.partition = partition
        self.can_build = can_build
        """Whether `build` may be used. A shape that decodes whole records has only `convert`."""

    def convert(self, runs: RecordRuns) -> list[Any]:
        raise NotImplementedError

    def build(
        self, offset: int, timestamp: int, timestamp_type: str, headers: object, key: bytes | None, value: bytes | None
    ) -> object:
        """Build one record. `headers` is its list of `FetchedHeader`."""
        raise NotImplementedError


class JsonShape(Shape):
    """The records of the v3 API, with their keys and values written by `form`."""

    def __init__(self, topic: str, partition: int, form: Form) -> None:
        super().__init__(topic, partition, can_build=not isinstance(form, DecodedForm))
        self._form = form
        self._key_form = form_of_keys(form)
        self._expects_text = form is as_auto or form is as_string
        self._is_binary = form is as_binary

    def convert(self, runs: RecordRuns) -> list[Any]:
        return records_v3(runs, self.partition, self._form)

    def build(
        self, offset: int, timestamp: int, timestamp_type: str, headers: object, key: bytes | None, value: bytes | None
    ) -> object:
        key_data = None if key is None else self._write(self._key_form, key, offset)
        value_data = None if value is None else self._write(self._form, value, offset)
        return _new_record(self.partition, offset, timestamp, timestamp_type, headers, key_data, value_data)

    def _write(self, form: Form, content: bytes, offset: int) -> object:
        """Write a key or value as the form does. The usual forms are not called, because they are not compiled."""
        if self._expects_text:
            try:
                return _new_data("STRING", content.decode())
            except UnicodeDecodeError:
                # An exception costs more in compiled code than a call of the form, so the form writes all others too.
                self._expects_text = False
        return _new_data("BINARY", content) if self._is_binary else form(content, offset)


class PackedShape(Shape):
    """Records in MessagePack."""

    def convert(self, runs: RecordRuns) -> list[Any]:
        return records_packed(runs, self.partition)

    def build(
        self, offset: int, timestamp: int, timestamp_type: str, headers: object, key: bytes | None, value: bytes | None
    ) -> object:
        return _new_packed_record(self.partition, offset, timestamp, timestamp_type, headers, key, value)


class PolledPackedShape(Shape):
    """Records in MessagePack for a consumer instance, where each record names its topic."""

    def convert(self, runs: RecordRuns) -> list[Any]:
        return records_polled(runs, self.topic, self.partition)

    def build(
        self, offset: int, timestamp: int, timestamp_type: str, headers: object, key: bytes | None, value: bytes | None
    ) -> object:
        return _new_polled_record(self.partition, offset, timestamp, timestamp_type, headers, key, value, self.topic)


class ShapeV2(Shape):
    """The records of the v2 API, with their keys and values as JSON or in base64. They have no time and no headers."""

    def __init__(self, topic: str, partition: int, *, as_base64: bool) -> None:
        super().__init__(topic, partition)
        self._as_base64 = as_base64

    def convert(self, runs: RecordRuns) -> list[Any]:
        return records_v2(runs, self.topic, self.partition, as_base64=self._as_base64)

    def build(
        self,
        offset: int,
        timestamp: int,  # noqa: ARG002 - see the class
        timestamp_type: str,  # noqa: ARG002 - see the class
        headers: object,  # noqa: ARG002 - see the class
        key: bytes | None,
        value: bytes | None,
    ) -> object:
        if self._as_base64:
            return BinaryFetchedRecordV2(self.topic, key, value, self.partition, offset)
        key_json = None if key is None else json_text(key, offset, fix=V2_FIX)
        value_json = None if value is None else json_text(value, offset, fix=V2_FIX)
        return JsonFetchedRecordV2(self.topic, key_json, value_json, self.partition, offset)


class DecodedShapeV2(Shape):
    """The records of the v2 API, after a `RecordDecoder` has decoded them with their schemas."""

    def __init__(self, topic: str, partition: int) -> None:
        super().__init__(topic, partition, can_build=False)

    def convert(self, runs: RecordRuns) -> list[Any]:
        return decoded_records_v2(runs, self.topic, self.partition)


class TextShapeV2(Shape):
    """The records of the v2 API, with their keys and values as text."""

    def __init__(self, topic: str, partition: int) -> None:
        super().__init__(topic, partition, can_build=False)

    def convert(self, runs: RecordRuns) -> list[Any]:
        return text_records_v2(runs, self.topic, self.partition)


class TimeAndHeadersShape(Shape):
    """The records of another shape of v2, each with its timestamp and its headers."""

    def __init__(self, plain: Shape) -> None:
        super().__init__(plain.topic, plain.partition, can_build=False)
        self._plain = plain

    def convert(self, runs: RecordRuns) -> list[Any]:
        return with_time_and_headers(self._plain.convert(runs), runs)
