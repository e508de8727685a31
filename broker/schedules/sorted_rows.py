"""A sorted set of byte strings of one length, which takes little more memory than their bytes (pure).

Python's own containers need about 100 bytes more for each item, which counts with millions of schedules.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import Final

CHUNK_ROWS_MAX: Final = 256


class SortedRows:
    """Rows of `width` bytes in rising order. They are packed into chunks, so that a change moves only a few KiB."""

    __slots__ = ("_chunks", "_count", "_starts", "_width")

    def __init__(self, width: int) -> None:
        self._width = width
        self._count = 0
        self._chunks = [b""]
        self._starts = [b""]
        """For each chunk, a value that is at most its first row, and above all rows of the chunks before it."""

    def __len__(self) -> int:
        return self._count

    @property
    def first(self) -> bytes:
        """The lowest row, or no bytes if the set is empty."""
        return next(filter(None, self._chunks), b"")[: self._width]

    def add(self, row: bytes) -> None:
        assert len(row) == self._width, row
        index, at = self._locate(row)
        chunk = self._chunks[index][:at] + row + self._chunks[index][at:]
        if len(chunk) <= CHUNK_ROWS_MAX * self._width:
            self._chunks[index] = chunk
        else:
            half = CHUNK_ROWS_MAX // 2 * self._width
            self._chunks[index : index + 1] = chunk[:half], chunk[half:]
            self._starts.insert(index + 1, chunk[half : half + self._width])
        self._count += 1

    def remove(self, row: bytes) -> None:
        """Remove a row, which must be in the set."""
        index, at = self._locate(row)
        chunk = self._chunks[index]
        assert chunk[at : at + self._width] == row, row
        self._chunks[index] = chunk[:at] + chunk[at + self._width :]
        if index and not self._chunks[index]:
            del self._chunks[index], self._starts[index]
        self._count -= 1

    def find(self, prefix: bytes) -> bytes | None:
        """Return the first row that begins with `prefix`, or None."""
        row = next(self.rows_from(prefix), b"")
        return row if row.startswith(prefix) else None

    def rows_from(self, start: bytes) -> Iterator[bytes]:
        """Yield the rows that are not below `start`. The set must not change until the last row is taken."""
        first, at = self._locate(start)
        width = self._width
        for index in range(first, len(self._chunks)):
            chunk = self._chunks[index]
            for position in range(at, len(chunk), width):
                yield chunk[position : position + width]
            at = 0

    def count_below(self, end: bytes) -> int:
        index, at = self._locate(end)
        return (sum(map(len, self._chunks[:index])) + at) // self._width

    def _locate(self, row: bytes) -> tuple[int, int]:
        """Return the index of the chunk in which `row` belongs, and its position there."""
        index = bisect_right(self._starts, row) - 1
        width = self._width
        chunk = self._chunks[index]
        return index, width * bisect_left(range(0, len(chunk), width), row, key=lambda at: chunk[at : at + width])
