"""Find the records in a batch's uncompressed bytes, and copy some of them, without decoding values or headers.

These are the loops of `record_filter.py`. They have their own module so that they can be compiled.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from wire.records import RECORD_BYTES_MIN, invalid, read_varint, varint

REACH_BYTES: Final = 160
"""Records that start this close to the end of the data are parsed field by field, not inline.

The inline parser may read 143 bytes beyond a record that it misreads, so the value must be at least that.
"""


@dataclass(slots=True)
class RecordSpan:
    """Where one record is in a batch's uncompressed records, with the fields that compaction needs.

    `rest_at` is the position after the record's timestamp delta.
    """

    start: int
    end: int
    rest_at: int
    timestamp_delta: int
    offset_delta: int
    key: bytes | None
    is_tombstone: bool


def parse_spans(data: bytes, indexes: Iterable[int]) -> list[RecordSpan]:
    """Return a record's span for each index.

    Raise RefusedError(INVALID_RECORD) for a malformed record, and IndexError if `data` ends inside a varint.
    """
    spans: list[RecordSpan] = []
    position = 0
    last_safe_position = len(data) - REACH_BYTES
    former_delta = -1
    for _ in indexes:
        span = _span_at(data, position) if position > last_safe_position else _common_span_at(data, position)
        if span.offset_delta <= former_delta:
            raise invalid("the offsets of the records do not rise")
        spans.append(span)
        former_delta = span.offset_delta
        position = span.end
    return spans


def _common_span_at(data: bytes, position: int) -> RecordSpan:
    """Return the same as `_span_at`. For speed, a common record is parsed inline, as in wire/records.py."""
    at = position + 1
    length = data[position]
    if length > 0x7F:
        length = length & 0x7F | data[at] << 7
        at += 1
    end = at + (length >> 1)
    timestamp = data[at + 1]  # after the unused attributes
    at += 2
    if timestamp > 0x7F:
        timestamp = timestamp & 0x7F | data[at] << 7
        at += 1
    rest_at = at
    offset = data[at]
    at += 1
    if offset > 0x7F:
        offset = offset & 0x7F | data[at] << 7
        at += 1
    key_size = data[at]
    at += 1
    key = None
    if key_size != 1:
        key = data[at : at + (key_size >> 1)]
        at += key_size >> 1
    value_size = data[at]
    at += 1
    if value_size > 0x7F:
        value_size = value_size & 0x7F | data[at] << 7
        at += 1
    # A record with a longer varint, a negative number or a wrong length is parsed field by field.
    if (
        (length | offset) & ~0x3FFE
        or timestamp > 0x3FFF
        or (key_size & ~0x7E and key_size != 1)
        or (value_size & ~0x3FFE and value_size != 1)
        or at + (value_size >> 1) >= end
        or end > len(data)
    ):
        return _span_at(data, position)
    delta = (timestamp >> 1) ^ -(timestamp & 1)
    return RecordSpan(position, end, rest_at, delta, offset >> 1, key, value_size == 1)


def _span_at(data: bytes, start: int) -> RecordSpan:
    """Parse the record at `start` field by field, and return its span. Raise IndexError if `data` ends in a varint."""
    length, at = read_varint(data, start)
    end = at + length
    if length < RECORD_BYTES_MIN - 1 or end > len(data):
        raise invalid(f"a record claims {length} bytes, {len(data) - at} are left")
    timestamp_delta, rest_at = read_varint(data, at + 1, bytes_max=10)
    offset_delta, at = read_varint(data, rest_at)
    key_bytes, at = read_varint(data, at)
    key = data[at : at + key_bytes] if key_bytes >= 0 else None
    at += max(0, key_bytes)
    if key_bytes < -1 or at >= end:
        raise invalid(f"a record's key claims {key_bytes} bytes, too many")
    value_bytes, at = read_varint(data, at)
    if value_bytes < -1 or at + max(0, value_bytes) >= end:
        raise invalid(f"a record's value claims {value_bytes} bytes, too many")
    return RecordSpan(start, end, rest_at, timestamp_delta, offset_delta, key, value_bytes < 0)


def has_tombstone(spans: list[RecordSpan]) -> bool:
    return any(span.is_tombstone for span in spans)


def timestamp_delta_range(spans: Sequence[RecordSpan]) -> tuple[int, int]:
    """Return the lowest and the highest timestamp delta of at least one record."""
    lowest = highest = spans[0].timestamp_delta
    for span in spans:
        lowest = min(lowest, span.timestamp_delta)
        highest = max(highest, span.timestamp_delta)
    return lowest, highest


def join_records(data: bytes, spans: Iterable[RecordSpan]) -> bytes:
    return b"".join([data[span.start : span.end] for span in spans])


def join_shifted_records(data: bytes, spans: Iterable[RecordSpan], shift_ms: int) -> bytes:
    """Return the bytes of these records for a batch whose base timestamp is `shift_ms` earlier."""
    return b"".join([_with_timestamp(data, span, shift_ms) for span in spans])


def _with_timestamp(data: bytes, span: RecordSpan, shift_ms: int) -> bytes:
    """Return the bytes of a record with `shift_ms` added to its timestamp delta.

    The record then keeps its timestamp in a batch whose base timestamp is `shift_ms` earlier.
    """
    body = data[span.rest_at : span.end]
    timestamp = varint(span.timestamp_delta + shift_ms)
    return b"".join((varint(1 + len(timestamp) + len(body)), b"\x00", timestamp, body))
