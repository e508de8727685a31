"""Splits a record batch into jobs: finds the offsets that have records, and builds batches with only some records.

This module is pure. A batch is decompressed and indexed at most once, and only if a part of it is needed. A part keeps
the offset range of its batch, as a compacted batch does. Malformed records raise RefusedError(INVALID_RECORD).
"""

from bisect import bisect_left, bisect_right
from itertools import pairwise
from typing import Final

from wire.record_batch import CODEC_MASK, HEADER_BYTES, Buffer, RecordBatch, rebuild_batch
from wire.records import RECORD_BYTES_MIN, invalid, key_hashes, read_varint

_NOT_SEARCHED: Final[list[int]] = []


class JobBatch:
    __slots__ = ("_keys", "_offsets", "_plain", "_positions", "end", "first", "header", "is_dense")

    def __init__(self, header: RecordBatch) -> None:
        self.header = header
        self.first = header.base_offset
        self.end = header.next_offset
        self.is_dense = header.record_count == self.end - self.first
        """Whether every offset of the batch has a record."""
        self._plain = b""
        self._positions = _NOT_SEARCHED
        """The position of each record in `_plain`, followed by the end of the last record. `_search` fills it."""
        self._offsets = _NOT_SEARCHED
        """The offset of each record. `_search` fills it only if the batch is not dense."""
        self._keys: list[int | None] | None = None

    @property
    def plain_bytes(self) -> int:
        """The size of the decompressed records that this object keeps, which is 0 until they are first needed."""
        return len(self._plain)

    def records_from(self, offset: int, end_max: int) -> tuple[int, int]:
        """Return (first, end) of the first range of consecutive offsets with records at or after `offset`.

        The range ends at `end_max` at the latest. It is empty if the batch has no such record below `end_max`.
        """
        end_max = min(end_max, self.end)
        if self.is_dense:
            return min(max(offset, self.first), end_max), end_max
        self._search()
        offsets = self._offsets
        index = bisect_left(offsets, offset)
        first = end = min(offsets[index], end_max) if index < len(offsets) else end_max
        while index < len(offsets) and offsets[index] == end < end_max:
            index = index + 1
            end = end + 1
        return first, end

    def fit(self, first: int, end: int, bytes_max: int, *, is_plain: bool) -> tuple[int, int]:
        """Find how many of the records [first, end) fit into `bytes_max`.

        The first record is taken even if too large. Return the offset after the last record that is taken, and the size
        of a batch with these records. `is_plain` means that the reader takes no compressed batch.
        """
        if self._is_sent_as_stored(first, end, is_plain=is_plain) and self.header.size_bytes <= bytes_max:
            return end, self.header.size_bytes
        positions = self._search()
        index = self._index_of(first)
        limit = positions[index] + bytes_max - HEADER_BYTES
        last = max(index + 1, bisect_right(positions, limit, index, index + end - first + 1) - 1)
        return first + last - index, HEADER_BYTES + positions[last] - positions[index]

    def part(self, spans: list[tuple[int, int]], *, is_plain: bool) -> Buffer:
        """Return a batch with only the records in `spans`, which are (first, end) ranges in rising order."""
        header = self.header
        if self._is_sent_as_stored(spans[0][0], spans[0][1], is_plain=is_plain):
            return header.buffer
        positions = self._search()
        plain = memoryview(self._plain)
        pieces = []
        count = 0
        for first, end in spans:
            index = self._index_of(first)
            pieces.append(plain[positions[index] : positions[index + end - first]])
            count += end - first
        return rebuild_batch(
            header,
            pieces[0] if len(pieces) == 1 else b"".join(pieces),
            attributes=header.attributes & ~CODEC_MASK,
            base_timestamp=header.base_timestamp,
            max_timestamp=header.max_timestamp,
            record_count=count,
        )

    def record(self, offset: int) -> tuple[int, bytes]:
        """The timestamp of the record at `offset`, and its encoded key, value and headers."""
        positions = self._search()
        index = self._index_of(offset)
        try:
            _, at = read_varint(self._plain, positions[index])
            delta_ms, at = read_varint(self._plain, at + 1, bytes_max=10)
            _, at = read_varint(self._plain, at)
        except IndexError:
            raise invalid("the records end inside a record") from None
        header = self.header
        timestamp_ms = header.max_timestamp if header.is_log_append_time else header.base_timestamp + delta_ms
        return timestamp_ms, self._plain[at : positions[index + 1]]

    def keys(self, first: int, end: int) -> list[int | None]:
        """Return the hash of the key of each of the records [first, end), or None for a record without a key."""
        if self._keys is None:
            positions = self._search()
            try:
                self._keys = key_hashes(self._plain, positions[:-1])
            except IndexError:
                raise invalid("the records end inside a record") from None
        index = self._index_of(first)
        return self._keys[index : index + end - first]

    def _is_sent_as_stored(self, first: int, end: int, *, is_plain: bool) -> bool:
        return first == self.first and end == self.end and not (is_plain and self.header.attributes & CODEC_MASK)

    def _index_of(self, offset: int) -> int:
        return offset - self.first if self.is_dense else bisect_left(self._offsets, offset)

    def _search(self) -> list[int]:
        """Decompress and index the records if that was not done yet, and return `_positions`."""
        if self._positions is _NOT_SEARCHED:
            plain = self.header.plain_records()
            try:
                positions = _record_positions(plain, self.header.record_count)
                if not self.is_dense:
                    self._offsets = [self.first + _offset_delta(plain, at) for at in positions[:-1]]
            except IndexError:
                raise invalid("the records end inside a record") from None
            if any(low >= high for low, high in pairwise([self.first - 1, *self._offsets, self.end])):
                raise invalid("the offsets of the records do not rise")
            self._plain = plain
            self._positions = positions
        return self._positions


def _record_positions(plain: bytes, count: int) -> list[int]:
    if count * RECORD_BYTES_MIN > len(plain):
        raise invalid(f"the batch announces {count} records in {len(plain)} bytes")
    position = 0
    positions = [0]
    for _ in range(count):
        length = plain[position]
        # A length is a zigzag varint. The usual lengths of one or two bytes are decoded here, without a call.
        if length <= 0x7F:
            position += 1 + (length >> 1)
        elif (high := plain[position + 1]) <= 0x7F:
            position += 2 + ((length & 0x7F) >> 1) + (high << 6)
        else:
            length, position = read_varint(plain, position)
            position += abs(length)
        positions.append(position)
    if position != len(plain):
        raise invalid(f"the {count} records have {position} bytes, and their batch has {len(plain)}")
    return positions


def _offset_delta(plain: bytes, position: int) -> int:
    _, position = read_varint(plain, read_varint(plain, position)[1] + 1, bytes_max=10)
    return read_varint(plain, position)[0]
