"""Converts polled records as only some dialects do: as text, and with timestamps and headers."""

from msgspec import UNSET, Struct, UnsetType

from api.http.reads.batch_records import RecordRuns
from api.http.reads.record_rendering import V2_FIX, FetchedRecordV2, FormatMismatchError, JsonFetchedRecordV2
from wire.record_batch import Record


class PolledHeader(Struct, gc=False, forbid_unknown_fields=True):
    key: str
    value: bytes | None


class PolledProxyRecord(JsonFetchedRecordV2, gc=False, forbid_unknown_fields=True):
    """A polled record of the v2 API with `http.proxy.dialect` set to `karapace` or `strimzi`."""

    timestamp: int
    """The record's time, in milliseconds since the epoch."""
    headers: list[PolledHeader] | UnsetType = UNSET
    """The record's headers. The field is left out if there are none."""


def text_records_v2(runs: RecordRuns, topic: str, partition: int) -> list[JsonFetchedRecordV2]:
    return [
        JsonFetchedRecordV2(topic, _text(key, offset), _text(value, offset), partition, offset)
        for _, records in runs
        for offset, _, key, value, _ in records
    ]


def _text(content: bytes | None, offset: int) -> str | None:
    try:
        return None if content is None else content.decode()
    except UnicodeDecodeError:
        raise FormatMismatchError(offset, "valid UTF-8", V2_FIX) from None


def with_time_and_headers(converted: list[FetchedRecordV2], runs: RecordRuns) -> list[PolledProxyRecord]:
    """Add the timestamps and the headers of `runs` to the records that were converted from them."""
    stored = [record for _, records in runs for record in records]
    return [
        PolledProxyRecord(
            plain.topic, plain.key, plain.value, plain.partition, plain.offset, record.timestamp_ms, _headers(record)
        )
        for plain, record in zip(converted, stored, strict=True)
    ]


def _headers(record: Record) -> list[PolledHeader] | UnsetType:
    return [PolledHeader(name, value) for name, value in record.headers] or UNSET
