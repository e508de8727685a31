"""Kafka's record batch v2, encoded and decoded as specified, without any of the project's own code.

Raises ValueError if the CRC, magic or offsets of a batch are wrong.
"""

import struct
from collections.abc import Callable, Iterator
from typing import NamedTuple

from crc32c import crc32c

HEADER = struct.Struct(">qiibIhiqqqhii")
CRC_COVERS_FROM = 21
TRANSACTIONAL, CONTROL = 0x10, 0x20


def varint(value: int) -> bytes:
    zigzag = (value << 1) ^ (value >> 63)
    encoded = bytearray()
    while zigzag > 0x7F:
        encoded.append(zigzag & 0x7F | 0x80)
        zigzag >>= 7
    return bytes([*encoded, zigzag])


def read_varint(buffer: bytes, position: int) -> tuple[int, int]:
    value = shift = 0
    while True:
        byte = buffer[position]
        position += 1
        value |= (byte & 0x7F) << shift
        shift += 7
        if not byte & 0x80:
            return (value >> 1) ^ -(value & 1), position


class Producer(NamedTuple):
    """The producer fields of a batch (KIP-98); by default there is none."""

    producer_id: int = -1
    epoch: int = -1
    base_sequence: int = -1


NO_PRODUCER = Producer()


Serializer = Callable[[str], tuple[bytes | None, bytes]]
"""Gives the key and the value of the record for a text."""


def without_key(text: str) -> tuple[None, bytes]:
    return None, text.encode()


class Record(NamedTuple):
    offset: int
    key: bytes | None
    value: bytes | None


class Batch(NamedTuple):
    """Compaction may have removed some of its records, or all."""

    base_offset: int
    last_offset: int
    leader_epoch: int
    attributes: int
    producer: Producer
    records: list[Record]


def encode(
    values: tuple[str, ...],
    *,
    timestamp_ms: int,
    producer: Producer = NO_PRODUCER,
    attributes: int = 0,
    key: bytes | None = None,
    serialize: Serializer = without_key,
) -> bytes:
    """Encode an uncompressed batch; `key`, if it is given, is that of all its records."""
    records = bytearray()
    for index, value in enumerate(values):
        own_key, content = serialize(value)
        own_key = own_key if key is None else key
        key_field = varint(-1) if own_key is None else varint(len(own_key)) + own_key
        body = b"\0" + varint(0) + varint(index) + key_field + varint(len(content)) + content + varint(0)
        records += varint(len(body)) + body
    count = len(values)
    tail = struct.pack(">hiqqqhii", attributes, count - 1, timestamp_ms, timestamp_ms, *producer, count) + records
    head = struct.pack(">qiibI", 0, len(tail) + CRC_COVERS_FROM - 12, -1, 2, crc32c(tail))
    return head + tail


def decode(buffer: bytes) -> Iterator[tuple[int, str]]:
    """Yield (offset, value) of every record in `buffer`, whose batches must have a record at each offset."""
    for batch in parse(buffer):
        offsets = [record.offset for record in batch.records]
        if offsets != list(range(batch.base_offset, batch.last_offset + 1)):
            raise ValueError(f"the batch from {batch.base_offset} to {batch.last_offset} has the offsets {offsets}")
        yield from ((record.offset, (record.value or b"").decode()) for record in batch.records)


def parse(buffer: bytes) -> Iterator[Batch]:
    """Yield the batches of `buffer`, which must be uncompressed."""
    position = 0
    while position < len(buffer):
        if position + HEADER.size > len(buffer):
            raise ValueError(f"{len(buffer) - position} bytes are no batch")
        header = HEADER.unpack_from(buffer, position)
        base_offset, length, leader_epoch, magic, crc, attributes, last_delta, _, _, *producer, count = header
        end = position + 12 + length
        if magic != 2 or end > len(buffer) or crc != crc32c(buffer[position + CRC_COVERS_FROM : end]):
            raise ValueError(f"the batch at offset {base_offset} is broken")
        at, records = position + HEADER.size, []
        for _ in range(count):
            at, record = _record(buffer, at, base_offset)
            records.append(record)
        yield Batch(base_offset, base_offset + last_delta, leader_epoch, attributes, Producer(*producer), records)
        position = end


def _record(buffer: bytes, at: int, base_offset: int) -> tuple[int, Record]:
    length, at = read_varint(buffer, at)
    end = at + length
    _, at = read_varint(buffer, at + 1)
    offset_delta, at = read_varint(buffer, at)
    key, at = _read_bytes(buffer, at)
    value, _ = _read_bytes(buffer, at)
    return end, Record(base_offset + offset_delta, key, value)


def _read_bytes(buffer: bytes, at: int) -> tuple[bytes | None, int]:
    size, at = read_varint(buffer, at)
    return (None, at) if size < 0 else (buffer[at : at + size], at + size)
