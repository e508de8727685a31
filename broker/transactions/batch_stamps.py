"""Makes finished record batches part of a transaction, or plain again, by rewriting only their headers.

All functions compute new CRCs, which would hide damage. So the caller must have built the batches itself, or have
checked their old CRCs (S18).
"""

import struct
from collections.abc import Sequence
from typing import Final

from crc32c import crc32c

from broker.producer import Producer
from wire.record_batch import (
    ATTRIBUTES_AT,
    CRC_AT,
    MAX_TIMESTAMP_AT,
    NO_PRODUCER_ID,
    NO_SEQUENCE,
    TRANSACTIONAL_BIT,
    RecordBatch,
    iterate_batches,
)

_PRODUCER: Final = struct.Struct(">qhi")
_PRODUCER_AT: Final = MAX_TIMESTAMP_AT + 8
_NO_PRODUCER: Final = Producer(NO_PRODUCER_ID, -1)


def in_transaction(batches: bytes | bytearray, producer: Producer) -> bytes:
    """Return the batches marked as transactional batches of `producer`, with sequences that begin at 0.

    So they must be the first batches that the producer writes to the partition in its epoch.
    """
    stamped = []
    sequence = 0
    for batch in iterate_batches(batches):
        stamped.append(_stamp(batch, batch.attributes | TRANSACTIONAL_BIT, producer, sequence))
        sequence += batch.record_count
    return b"".join(stamped)


def without_transaction(batch: RecordBatch) -> bytearray:
    """Return a copy of the batch without its producer and its transactional flag, so that any log accepts it."""
    return _stamp(batch, batch.attributes & ~TRANSACTIONAL_BIT, _NO_PRODUCER, NO_SEQUENCE)


def without_producers(batches: Sequence[RecordBatch]) -> bytearray:
    """Join the batches into one buffer, and remove the producer and the transactional flag from each batch."""
    joined = bytearray().join(batch.buffer for batch in batches)
    position = 0
    for batch in batches:
        if batch.producer_id != NO_PRODUCER_ID:
            view = memoryview(joined)[position : position + batch.size_bytes]
            _stamp_in_place(view, batch.attributes & ~TRANSACTIONAL_BIT, _NO_PRODUCER, NO_SEQUENCE)
        position += batch.size_bytes
    return joined


def _stamp(batch: RecordBatch, attributes: int, producer: Producer, sequence: int) -> bytearray:
    copy = bytearray(batch.buffer)
    _stamp_in_place(memoryview(copy), attributes, producer, sequence)
    return copy


def _stamp_in_place(batch: memoryview, attributes: int, producer: Producer, sequence: int) -> None:
    struct.pack_into(">h", batch, ATTRIBUTES_AT, attributes)
    _PRODUCER.pack_into(batch, _PRODUCER_AT, *producer, sequence)
    struct.pack_into(">I", batch, CRC_AT, crc32c(batch[ATTRIBUTES_AT:]))
