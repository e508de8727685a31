"""The position at which `kraft produce` resumes after a failure, and its text for `--resume-at`. The module is pure.

Records with keys go to several partitions, so a failure can leave records written that come after the first missing
one. The text names each of them by its line. It therefore stays right if the operator corrects a key, or if the topic
gets more partitions meanwhile. It would be wrong if the operator deleted the refused row, because the later rows then
move to other lines. So the text also has a checksum of the last record that it names.
`--resume` also compares a digest of all records that are written or doubtful, since a pipe may change its order (P7).
"""

import base64
import re
import zlib
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from functools import partial, reduce
from itertools import chain
from typing import Final, NamedTuple

from cli.records.inputs.line_runs import InputRun, Line
from cli.terminal.failure import Failure
from kraft_log.core.producing.write_plan import progress_of

_BITMAP_BYTES_MAX: Final = 16 << 20
"""More than the lines of one run need, even if each of its rows has many lines."""


class ResumePoint(NamedTuple):
    """Which records of an input are written: all below line `first`, and those in the lines `later`."""

    first: int = 1
    later: frozenset[int] = frozenset()
    checksum: int | None = None
    """The checksum of the record in the last of the lines `later`."""

    def __str__(self) -> str:
        """Return `N`, or `N:BITMAP.CHECKSUM` with a bit for each line from N on. The bitmap is compressed."""
        if not self.later:
            return str(self.first)
        bitmap = bytearray((max(self.later) - self.first) // 8 + 1)
        for number in self.later:
            index, bit = divmod(number - self.first, 8)
            bitmap[index] |= 1 << bit
        encoded = base64.urlsafe_b64encode(zlib.compress(bitmap, 9)).decode().rstrip("=")
        return f"{self.first}:{encoded}.{self.checksum:08x}"

    @classmethod
    def parse(cls, text: str) -> "ResumePoint":
        """Read what `str` has written. Raise ValueError for any other text, such as one that was copied in part."""
        number, colon, encoded = text.partition(":")
        if not number.isdecimal() or (first := int(number)) < 1:
            raise ValueError("expected the number of a line, from 1, or the text that the failed command has printed")
        if not colon:
            return cls(first)
        encoded, _, checksum = encoded.partition(".")
        unpacker = zlib.decompressobj()
        try:
            bitmap = unpacker.decompress(base64.urlsafe_b64decode(encoded + "=="), _BITMAP_BYTES_MAX)
        except (ValueError, zlib.error):
            bitmap = b""
        if not any(bitmap) or not unpacker.eof or not re.fullmatch("[0-9a-f]{8}", checksum):
            raise ValueError("the text after the colon is not complete: copy all of it from the failed command")
        bits = (8 * index + bit for index, byte in enumerate(bitmap) if byte for bit in range(8) if byte >> bit & 1)
        return cls(first, frozenset(first + bit for bit in bits), int(checksum, 16))

    def including(self, other: "ResumePoint") -> "ResumePoint":
        """Return this point with the lines `later` of another point as written too."""
        later = self.later.union(number for number in other.later if number >= self.first)
        checksum = self.checksum if max(later, default=0) in self.later else other.checksum
        return ResumePoint(self.first, later, checksum) if later else self

    def after(self, numbers: Sequence[int], written: Iterable[int]) -> "ResumePoint":
        """Return the point after the next records, with the line `numbers`, of which those in `written` are written."""
        done = self.later.union(written)
        return self.from_line(progress_of(numbers, done).written_count, done)

    @classmethod
    def from_line(cls, first: int, written: frozenset[int]) -> "ResumePoint":
        """Return the point at line `first`, or at the next line after it that is not among the lines `written`."""
        while first in written:
            first += 1
        return cls(first, frozenset(number for number in written if number > first))


class InputDigest(NamedTuple):
    """Checksums of records, of which the last is in line `last`. They do not depend on where the runs end."""

    last: int = 0
    keys: int = 0
    values: int = 0
    details: int | None = None
    """The checksum of the other fields. It is None in the stored digest of no records."""

    def after(self, run: InputRun, within: ResumePoint | None = None) -> "InputDigest":
        """Return the digest with the run's records after `last` added, or only with those that `within` names."""
        if run and run.numbers[0] <= self.last:
            run = _from_line(run, self.last + 1)
        if run and within is not None and run.numbers[-1] >= within.first:
            run = run.select(
                [at for at, number in enumerate(run.numbers) if number < within.first or number in within.later]
            )
        if not run:
            return self
        keys = run.keys or ()
        values = run.values
        details = self.details or 0
        if run.others is not None:
            keys = [line.key or b"" for line in run]
            values = [line.value or b"" for line in run]
            details = zlib.crc32(b"".join(map(_details_of, run)), details)
        values_crc = zlib.crc32(b"\n".join(values), zlib.crc32(b"\n", self.values))
        return InputDigest(run.numbers[-1], zlib.crc32(b"".join(keys), self.keys), values_crc, details)


def _details_of(line: Line) -> bytes:
    """Return what tells records with the same key and value apart. It is empty if a plain run could hold the record."""
    number, key, value, headers, timestamp_ms, partition = line
    if value is not None and not headers and timestamp_ms is None and partition is None:
        return b""
    return b"%a" % ((number, key is None, value is None, headers, timestamp_ms, partition),)


class ExpectedInput(NamedTuple):
    """The records that a failed command has written or may have written, and their digest."""

    lines: ResumePoint
    digest: InputDigest


class ChangedInput(Failure):
    """The input is not the one that the failed command has read."""


class Resumption:
    """Leaves the written records out of an input, and gives the point for the next attempt its checksum."""

    def __init__(self, start: ResumePoint, noun: str, expected: ExpectedInput | None = None) -> None:
        self._expected = expected
        self._digest = InputDigest()
        """The digest of the input before the present run."""
        self._undigested = InputRun(())
        """The present run, with its written records too."""
        self._checked: list[InputRun] = []
        """The first runs from the start on, up to the last record that may be written."""
        self._start = start
        self._noun = noun
        self._last_written = max(start.later, default=0)
        self._present = InputRun(())
        """The run that is being written, as the input has it."""

    def unwritten(self, runs: Iterator[InputRun]) -> Iterator[InputRun]:
        """Yield the runs without the records that are written. Raise Failure instead if those records have moved."""
        later = self._start.later
        rests = self._from_start(runs)
        self._checked = self._checked_runs(rests)
        for run in chain(self._checked, rests):
            self._digest = self._digest.after(self._undigested)
            self._present = self._undigested = run
            if run.numbers[0] <= self._last_written:
                self._present = run.select([index for index, number in enumerate(run.numbers) if number not in later])
            if self._present:
                yield self._present

    def _from_start(self, runs: Iterator[InputRun]) -> Iterator[InputRun]:
        first = self._start.first
        for run in filter(None, runs):
            if run.numbers[0] >= first:
                yield run
                continue
            self._digest = self._digest.after(run, ResumePoint(first))
            if rest := _from_line(run, first):
                yield rest

    def digest_of(self, point: ResumePoint) -> InputDigest | None:
        """Return the digest of the records that `point` names, or None if the input was not read up to the start."""
        return self._digest_with([self._undigested, *self._checked], point) if self._undigested else None

    def _digest_with(self, runs: list[InputRun], point: ResumePoint) -> InputDigest:
        return reduce(partial(InputDigest.after, within=point), runs, self._digest)

    def text_of(self, point: ResumePoint) -> str:
        """Return the value of `--resume-at` for a point in the run that is being written."""
        last = max(point.later, default=0)
        checksum = self._start.checksum if last == self._last_written else _checksum(self._present, last)
        return str(point._replace(checksum=checksum))

    def _checked_runs(self, runs: Iterator[InputRun]) -> list[InputRun]:
        """Take the runs up to the last record that may be written, and return them unless the input has changed."""
        expected = self._expected
        last = max(self._last_written, expected.digest.last if expected else 0)
        if not last and expected is None:
            return []
        taken = []
        for run in runs:
            taken.append(run)
            if run.numbers[-1] >= last:
                break
        if expected is not None:
            found = self._digest_with(taken, expected.lines)
            if expected.digest != found:
                raise ChangedInput(f"the input has changed in or before {self._noun} {max(last, found.last)}")
        if self._last_written and self._start.checksum not in (_checksum(run, self._last_written) for run in taken):
            raise ChangedInput(
                f"--resume-at: {self._noun} {self._last_written} is not the record that was written from there, so "
                "records would be skipped or written twice. Correct the input without adding or removing "
                f"{self._noun}s, and leave the written records as they were"
            )
        return taken


def _from_line(run: InputRun, number: int) -> InputRun:
    return run[bisect_left(run.numbers, number) :]


def _checksum(run: InputRun, number: int) -> int | None:
    """Return the checksum of the key and the value in this line, or None if no record of the run begins there."""
    line = next(iter(_from_line(run, number)), None)
    if line is None or line.number != number:
        return None
    return zlib.crc32(line.value or b"", zlib.crc32(line.key or b""))
