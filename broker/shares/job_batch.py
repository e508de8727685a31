"""One record batch as jobs: which of its offsets have records, and batches with only some of them.

Pure. A batch is decompressed and searched once, and only if a part of it is needed. A part keeps the offsets of its
batch, as after compaction. Malformed records raise RefusedError(INVALID_RECORD).
"""

from bisect import bisect_left, bisect_right
from itertools import pairwise
from typing import Final

from wire.record_batch import CODEC_MASK, HEADER_BYTES, Buffer, RecordBatch, rebuild_batch
from wire.records import RECORD_BYTES_MIN, invalid, read_varint

_NOT_SEARCHED: Final[list[int]] = []


class JobBatch:
    __slots__ = ("_offsets", "_plain", "_positions", "end", "first", "header", "is_dense")

    def __init__(self, header: RecordBatch) -> None:
        self.header = header
        self.first = header.base_offset
        self.end = header.next_offset
        self.is_dense = header.record_count == self.end - self.first
        """Whether every offset has a record."""
        self._plain = b""
        self._positions = _NOT_SEARCHED
        """Where each record begins, and the last one ends."""
        self._offsets = _NOT_SEARCHED
        """Those of the records, unless the batch is dense."""

    @property
    def plain_bytes(self) -> int:
        """The memory of the decompressed records."""
        return len(self._plain)

    def records_from(self, offset: int, end_max: int) -> tuple[int, int]:
        """The first consecutive offsets with records from `offset` on; they are empty if none is below `end_max`."""
        end_max = min(end_max, self.end)
        if self.is_dense:
            return min(max(offset, self.first), end_max), end_max
        self._search()
        offsets = self._offsets
        index = bisect_left(offsets, offset)
        first = end = min(offsets[index], end_max) if index < len(offsets) else end_max
        while index < len(offsets) and offsets[index] == end < end_max:
            index, end = index + 1, end + 1
        return first, end

    def fit(self, first: int, end: int, bytes_max: int, *, is_plain: bool) -> tuple[int, int]:
        """Return the end of the records from `first` on that fit into `bytes_max`, at least one, and their size.

        `is_plain`: the reader takes no compressed batch.
        """
        if self._is_sent_as_stored(first, end, is_plain=is_plain) and self.header.size_bytes <= bytes_max:
            return end, self.header.size_bytes
        positions, index = self._search(), self._index_of(first)
        limit = positions[index] + bytes_max - HEADER_BYTES
        last = max(index + 1, bisect_right(positions, limit, index, index + end - first + 1) - 1)
        return first + last - index, HEADER_BYTES + positions[last] - positions[index]

    def part(self, spans: list[tuple[int, int]], *, is_plain: bool) -> Buffer:
        """A batch with the records of these offsets, which are in order."""
        header = self.header
        if self._is_sent_as_stored(spans[0][0], spans[0][1], is_plain=is_plain):
            return header.buffer
        positions, plain = self._search(), memoryview(self._plain)
        pieces, count = [], 0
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
        positions, index = self._search(), self._index_of(offset)
        try:
            _, at = read_varint(self._plain, positions[index])
            delta_ms, at = read_varint(self._plain, at + 1, bytes_max=10)
            _, at = read_varint(self._plain, at)
        except IndexError:
            raise invalid("the records end inside a record") from None
        header = self.header
        timestamp_ms = header.max_timestamp if header.is_log_append_time else header.base_timestamp + delta_ms
        return timestamp_ms, self._plain[at : positions[index + 1]]

    def _is_sent_as_stored(self, first: int, end: int, *, is_plain: bool) -> bool:
        return first == self.first and end == self.end and not (is_plain and self.header.attributes & CODEC_MASK)

    def _index_of(self, offset: int) -> int:
        return offset - self.first if self.is_dense else bisect_left(self._offsets, offset)

    def _search(self) -> list[int]:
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
            self._plain, self._positions = plain, positions
        return self._positions


def _record_positions(plain: bytes, count: int) -> list[int]:
    if count * RECORD_BYTES_MIN > len(plain):
        raise invalid(f"the batch announces {count} records in {len(plain)} bytes")
    position, positions = 0, [0]
    for _ in range(count):
        length = plain[position]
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
