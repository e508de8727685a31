"""Converts polled records as only some dialects do: as text, and with timestamps and headers."""

from msgspec import UNSET, Struct, UnsetType

from api.http.reads.record_rendering import V2_FIX, FetchedRecordV2, FormatMismatchError, JsonFetchedRecordV2


class PolledHeader(Struct, gc=False, forbid_unknown_fields=True):
    key: str
    value: bytes | None


class PolledProxyRecord(JsonFetchedRecordV2, gc=False, forbid_unknown_fields=True):
    """A polled record of the v2 API with `http.proxy.dialect` set to `karapace` or `strimzi`."""

    timestamp: int
    """The record's time, in milliseconds since the epoch."""
    headers: list[PolledHeader] | UnsetType = UNSET
    """The record's headers. The field is left out if there are none."""


def text_v2(content: bytes, offset: int) -> str:
    try:
        return content.decode()
    except UnicodeDecodeError:
        raise FormatMismatchError(offset, "valid UTF-8", V2_FIX) from None


def with_time_and_headers(
    converted: list[FetchedRecordV2], timestamps: list[int], header_lists: list[list[PolledHeader]]
) -> list[PolledProxyRecord]:
    """Add its timestamp and its headers to each of the converted records."""
    return [
        PolledProxyRecord(plain.topic, plain.key, plain.value, plain.partition, plain.offset, time_ms, headers or UNSET)
        for plain, time_ms, headers in zip(converted, timestamps, header_lists, strict=True)
    ]
