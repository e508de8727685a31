"""Remove records from a batch, for compaction.

The new batch keeps the offsets, leader epoch, producer id, sequences and codec of the old batch, and the remaining
records keep their encoded bytes (Kafka's MemoryRecords.filterTo). Malformed records raise RefusedError(INVALID_RECORD).

A batch with tombstones may have a delete horizon (KIP-534), which is the time from which the tombstones can be removed.
A bit in the attributes marks such a batch, and its base timestamp then holds the horizon.
"""

from collections.abc import Iterable, Iterator, Sequence
from operator import le
from typing import Final, NamedTuple, Protocol, TypeVar

from wire.compression import compress, copy_bytes, decompress, decompress_stored
from wire.record_batch import CODEC_MASK, HEADER_BYTES, RecordBatch, rebuild_batch
from wire.records import RECORD_BYTES_MIN, invalid, read_varint, varint

DELETE_HORIZON_BIT: Final = 0x40
NO_TIMESTAMP: Final = -1
REACH_BYTES: Final = 160
"""Records that start this close to the end of the data are parsed field by field, not inline.

The inline parser may read 143 bytes beyond a record that it misreads, so the value must be at least that.
"""

__all__ = [
    "RecordSpan",
    "delete_horizon_ms",
    "empty_batch",
    "filtered_batch",
    "keyless_records",
    "offsets_and_timestamps",
    "record_spans",
    "record_timestamps",
]


class RecordSpan(NamedTuple):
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


Item = TypeVar("Item")


class Paced(Protocol):
    """Iterates over one item for each record. A thread passes a function that pauses on the way, for other threads."""

    def __call__(self, items: Sequence[Item], /) -> Iterable[Item]: ...


def _at_once(items: Sequence[Item]) -> Iterable[Item]:
    return items


def delete_horizon_ms(batch: RecordBatch) -> int | None:
    """Return the wall-clock time from which the batch's tombstones can be removed, or None if no time is set."""
    return batch.base_timestamp if batch.attributes & DELETE_HORIZON_BIT else None


def uncompressed_records(batch: RecordBatch) -> bytes:
    """Return the decompressed bytes of a stored batch's records. Raise RefusedError(INVALID_RECORD) if that fails."""
    return decompress_stored(batch.compression, sent_records(batch))


def _produced_spans(batch: RecordBatch) -> list[RecordSpan]:
    """Return the spans of the records in a producer's batch, which may decompress to less than a stored batch may."""
    return record_spans(batch, decompress(batch.compression, sent_records(batch)))


def sent_records(batch: RecordBatch) -> bytes:
    """Return a copy of the bytes after the batch's header. They are still compressed if the batch is compressed."""
    start = batch.position + HEADER_BYTES
    return copy_bytes(memoryview(batch.source)[start : batch.position + batch.size_bytes])


def keyless_records(batch: RecordBatch) -> list[int]:
    """Return the indexes of the records that have no key. Raise RefusedError(INVALID_RECORD) for malformed records."""
    return [index for index, span in enumerate(_produced_spans(batch)) if span.key is None]


def record_timestamps(batch: RecordBatch) -> list[int]:
    """Return each record's timestamp in milliseconds. Raise RefusedError(INVALID_RECORD) for malformed records."""
    base_timestamp = batch.base_timestamp
    return [base_timestamp + span.timestamp_delta for span in _produced_spans(batch)]


def offsets_and_timestamps(batch: RecordBatch) -> Iterator[tuple[int, int]]:
    """Yield the offset and the timestamp of each record, without reading its key, value or headers.

    Raise RefusedError(INVALID_RECORD) on reaching a record with a wrong length, timestamp or offset.
    """
    data, position, last_delta = uncompressed_records(batch), 0, -1
    append_time_ms = batch.max_timestamp if batch.is_log_append_time else None
    try:
        for _ in range(batch.record_count):
            length, at = read_varint(data, position)
            position = at + length
            timestamp_delta, at = read_varint(data, at + 1, bytes_max=10)
            offset_delta, at = read_varint(data, at)
            timestamp_ms = batch.base_timestamp + timestamp_delta if append_time_ms is None else append_time_ms
            is_in_order = last_delta < offset_delta <= batch.last_offset_delta
            if not (is_in_order and at < position <= len(data) and abs(timestamp_ms) < 1 << 63):
                raise invalid(
                    f"the record after offset {batch.base_offset + last_delta} has a wrong length, time or offset"
                )
            last_delta = offset_delta
            yield batch.base_offset + offset_delta, timestamp_ms
    except IndexError:
        raise invalid("the records end inside a record") from None


def record_spans(batch: RecordBatch, data: bytes, *, paced: Paced = _at_once) -> list[RecordSpan]:
    """Return the span of each record in `data`, which holds the uncompressed records of `batch`."""
    count = batch.record_count
    if count < 0 or count * RECORD_BYTES_MIN > len(data):
        raise invalid(f"the batch announces {count} records in {len(data)} bytes")
    try:
        spans = _spans(data, paced(range(count)))
    except IndexError:
        raise invalid("the records end inside a record") from None
    end = spans[-1].end if spans else 0
    if end != len(data):
        raise invalid(f"{len(data) - end} bytes remain after the last of {count} records")
    deltas = [span.offset_delta for span in spans]
    if deltas and not 0 <= deltas[0] <= deltas[-1] <= batch.last_offset_delta:
        raise invalid(f"the offsets of the records lie outside of their batch: {deltas[0]} to {deltas[-1]}")
    if any(map(le, deltas[1:], deltas)):
        raise invalid("the offsets of the records do not rise")
    return spans


def _spans(data: bytes, indexes: Iterable[int]) -> list[RecordSpan]:
    """Return a record's span for each index. For speed, common records are parsed inline, as in wire/records.py."""
    spans: list[RecordSpan] = []
    add, make = spans.append, RecordSpan._make
    position, last_safe_position = 0, len(data) - REACH_BYTES
    for _ in indexes:
        if position > last_safe_position:
            add(_span_at(data, position))
            position = spans[-1].end
            continue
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
            span = _span_at(data, position)
        else:
            delta = (timestamp >> 1) ^ -(timestamp & 1)
            span = make((position, end, rest_at, delta, offset >> 1, key, value_size == 1))
        add(span)
        position = span.end
    return spans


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


def filtered_batch(
    batch: RecordBatch,
    data: bytes,
    kept: Sequence[RecordSpan],
    *,
    horizon_ms: int | None = None,
    paced: Paced = _at_once,
) -> bytearray:
    """Build a copy of `batch` that has only the records in `kept`, which must not be empty.

    `data` holds the uncompressed records of `batch`. `horizon_ms` is the new delete horizon. If it is None, the horizon
    of `batch` stays as it is.
    """
    assert kept, "a batch without records is an empty_batch"
    old_base, base_timestamp, attributes = batch.base_timestamp, batch.base_timestamp, batch.attributes
    if horizon_ms is None or (horizon_ms == old_base and attributes & DELETE_HORIZON_BIT):
        payload = b"".join([data[span.start : span.end] for span in paced(kept)])
    else:
        # The horizon replaces the base timestamp, so each record needs a new delta to keep its timestamp.
        base_timestamp, attributes = horizon_ms, attributes | DELETE_HORIZON_BIT
        payload = b"".join([_with_timestamp(data, span, old_base - horizon_ms) for span in paced(kept)])
    max_timestamp = batch.max_timestamp
    if not batch.is_log_append_time:
        max_timestamp = old_base + max(span.timestamp_delta for span in kept)
    return rebuild_batch(
        batch,
        compress(batch.compression, payload),
        attributes=attributes,
        base_timestamp=base_timestamp,
        max_timestamp=max_timestamp,
        record_count=len(kept),
    )


def _with_timestamp(data: bytes, span: RecordSpan, shift_ms: int) -> bytes:
    """Return the bytes of a record with `shift_ms` added to its timestamp delta.

    The record then keeps its timestamp in a batch whose base timestamp is `shift_ms` earlier.
    """
    body = data[span.rest_at : span.end]
    timestamp = varint(span.timestamp_delta + shift_ms)
    return b"".join((varint(1 + len(timestamp) + len(body)), b"\x00", timestamp, body))


def empty_batch(batch: RecordBatch) -> bytearray:
    """Build a batch without records, with the offsets, epoch and sequences of `batch`."""
    return rebuild_batch(
        batch,
        b"",
        attributes=batch.attributes & ~(CODEC_MASK | DELETE_HORIZON_BIT),
        base_timestamp=NO_TIMESTAMP,
        max_timestamp=batch.max_timestamp,
        record_count=0,
    )
