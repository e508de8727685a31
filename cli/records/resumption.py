"""The place at which `kraft produce` goes on after a failure, and its text for `--resume-at`. The module is pure.

Records with keys go to several partitions, so a failure can leave records written that come after the first missing
one. The text names each of them by its line. It therefore stays right if the operator corrects a key, or if the topic
gets more partitions meanwhile.
"""

import base64
import zlib
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from cli.records.line_runs import Run

_BITMAP_BYTES_MAX: Final = 16 << 20
"""More than the lines of one run need, even if each of its rows has many lines."""
_RANGES_SHOWN_MAX: Final = 30


class ResumePoint(NamedTuple):
    """Which records of an input are written: all below line `first`, and those in the lines `later`."""

    first: int = 1
    later: frozenset[int] = frozenset()

    def __str__(self) -> str:
        """Return `N`, or `N:BITMAP` with a bit for each line from N on. The bitmap is compressed and has a checksum."""
        if not self.later:
            return str(self.first)
        bitmap = bytearray((max(self.later) - self.first) // 8 + 1)
        for number in self.later:
            index, bit = divmod(number - self.first, 8)
            bitmap[index] |= 1 << bit
        return f"{self.first}:{base64.urlsafe_b64encode(zlib.compress(bitmap, 9)).decode().rstrip('=')}"

    @classmethod
    def parse(cls, text: str) -> "ResumePoint":
        """Read what `str` has written. Raise ValueError for any other text, such as one that was copied in part."""
        number, colon, encoded = text.partition(":")
        if not number.isdecimal() or (first := int(number)) < 1:
            raise ValueError("expected the number of a line, from 1, or the text that the failed command has printed")
        if not colon:
            return cls(first)
        unpacker = zlib.decompressobj()
        try:
            bitmap = unpacker.decompress(base64.urlsafe_b64decode(encoded + "=="), _BITMAP_BYTES_MAX)
        except (ValueError, zlib.error):
            bitmap = b""
        if not bitmap or not unpacker.eof:
            raise ValueError("the text after the colon is not complete: copy all of it from the failed command")
        bits = (8 * index + bit for index, byte in enumerate(bitmap) if byte for bit in range(8) if byte >> bit & 1)
        return cls(first, frozenset(first + bit for bit in bits))

    def after(self, numbers: Sequence[int], written: Iterable[int]) -> "ResumePoint":
        """Return the point after the next records, with the line `numbers`, of which those in `written` are written."""
        done = self.later.union(written)
        first = next((number for number in numbers if number not in done), numbers[-1] + 1)
        return self.from_line(first, done)

    @classmethod
    def from_line(cls, first: int, written: frozenset[int]) -> "ResumePoint":
        """Return the point at line `first`, or at the next line after it that is not among the lines `written`."""
        while first in written:
            first += 1
        return cls(first, frozenset(number for number in written if number > first))

    def unwritten(self, runs: Iterator[Run]) -> Iterator[Run]:
        """Yield the runs without the records that are written."""
        last_written = max(self.later, default=0)
        for run in runs:
            rest = run[bisect_left(run.numbers, self.first) :]
            if rest and rest.numbers[0] <= last_written:
                rest = rest.select([index for index, number in enumerate(rest.numbers) if number not in self.later])
            if rest:
                yield rest


def numbers_text(numbers: Sequence[int], noun: str) -> str:
    """Name records by their numbers, as in "lines 2 to 5, 9". A long list is shortened, and keeps its last number."""
    if len(numbers) == 1:
        return f"{noun} {numbers[0]}"
    ranges = [[number for _, number in pairs] for _, pairs in groupby(enumerate(numbers), lambda it: it[1] - it[0])]
    texts = [f"{one[0]} to {one[-1]}" if len(one) > 1 else str(one[0]) for one in ranges[:_RANGES_SHOWN_MAX]]
    others = sum(map(len, ranges[_RANGES_SHOWN_MAX:]))
    return f"{noun}s {', '.join(texts)}" + (f" and {others:,} more up to {numbers[-1]}" if others else "")
