"""Remove records from a batch, for compaction.

The new batch keeps the offsets, leader epoch, producer id, sequences and codec of the old batch, and the remaining
records keep their encoded bytes (Kafka's MemoryRecords.filterTo). Malformed records raise RefusedError(INVALID_RECORD).

A batch with tombstones may have a delete horizon (KIP-534), which is the time from which the tombstones can be removed.
A bit in the attributes marks such a batch, and its base timestamp then holds the horizon.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final, Protocol, TypeVar

from wire.compression import LZ4_DENSE_LEVEL, Compression, compress, copy_bytes, decompress, decompress_stored
from wire.record_batch import CODEC_MASK, HEADER_BYTES, RecordBatch, rebuild_batch
from wire.record_spans import RecordSpan, join_records, join_shifted_records, parse_spans, timestamp_delta_range
from wire.records import RECORD_BYTES_MIN, invalid, read_varint

DELETE_HORIZON_BIT: Final = 0x40
NO_TIMESTAMP: Final = -1
RUN_RECORDS: Final = 2_000
"""The most records that a compiled loop handles before another thread can get the interpreter's lock."""

__all__ = [
    "delete_horizon_ms",
    "empty_batch",
    "filtered_batch",
    "keyless_records",
    "offsets_and_timestamps",
    "record_spans",
    "record_timestamps",
]


Item = TypeVar("Item")


class Paced(Protocol):
    """Iterates over one item for each record. A thread passes a function that pauses on the way, for other threads."""

    def __call__(self, items: Sequence[Item], /) -> Iterable[Item]: ...


def _in_runs(items: Sequence[Item]) -> Iterable[Item]:
    """Iterate without pauses, but return to the interpreter after each run, because only it switches threads."""
    if len(items) <= RUN_RECORDS:
        return items
    return chain.from_iterable(items[first : first + RUN_RECORDS] for first in range(0, len(items), RUN_RECORDS))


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
    data = uncompressed_records(batch)
    position = 0
    last_delta = -1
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


def record_spans(batch: RecordBatch, data: bytes, *, paced: Paced = _in_runs) -> list[RecordSpan]:
    """Return the span of each record in `data`, which holds the uncompressed records of `batch`."""
    count = batch.record_count
    if count < 0 or count * RECORD_BYTES_MIN > len(data):
        raise invalid(f"the batch announces {count} records in {len(data)} bytes")
    try:
        spans = parse_spans(data, paced(range(count)))
    except IndexError:
        raise invalid("the records end inside a record") from None
    end = spans[-1].end if spans else 0
    if end != len(data):
        raise invalid(f"{len(data) - end} bytes remain after the last of {count} records")
    if spans and spans[-1].offset_delta > batch.last_offset_delta:
        raise invalid(f"the offset delta {spans[-1].offset_delta} of a record lies outside of its batch")
    return spans


def filtered_batch(
    batch: RecordBatch,
    data: bytes,
    kept: Sequence[RecordSpan],
    *,
    horizon_ms: int | None = None,
    paced: Paced = _in_runs,
) -> bytearray:
    """Build a copy of `batch` that has only the records in `kept`, which must not be empty.

    `data` holds the uncompressed records of `batch`. `horizon_ms` is the new delete horizon. If it is None, the horizon
    of `batch` stays as it is.
    """
    assert kept, "a batch without records is an empty_batch"
    old_base = batch.base_timestamp
    base_timestamp = batch.base_timestamp
    attributes = batch.attributes
    if horizon_ms is None or (horizon_ms == old_base and attributes & DELETE_HORIZON_BIT):
        payload = join_records(data, paced(kept))
    else:
        # The horizon replaces the base timestamp, so each record needs a new delta to keep its timestamp.
        base_timestamp = horizon_ms
        attributes = attributes | DELETE_HORIZON_BIT
        payload = join_shifted_records(data, paced(kept), old_base - horizon_ms)
    max_timestamp = batch.max_timestamp
    if not batch.is_log_append_time:
        _, newest_delta = timestamp_delta_range(kept)
        max_timestamp = old_base + newest_delta
    return rebuild_batch(
        batch,
        _compress_again(batch, payload),
        attributes=attributes,
        base_timestamp=base_timestamp,
        max_timestamp=max_timestamp,
        record_count=len(kept),
    )


def _compress_again(batch: RecordBatch, payload: bytes) -> bytes:
    """Compress the remaining records of `batch` with its codec.

    The producer may have used lz4's slow compressor. The fast one could then make the batch exceed the limits of
    messages and segments, so its result is used only if the batch does not grow.
    """
    compressed = compress(batch.compression, payload)
    if batch.compression is Compression.LZ4 and HEADER_BYTES + len(compressed) > batch.size_bytes:
        return compress(Compression.LZ4, payload, level=LZ4_DENSE_LEVEL)
    return compressed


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
