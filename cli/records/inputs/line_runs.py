"""The records that `kraft produce` writes, held in columns so that many lines need no Python loop.

The module is pure.
"""

import math
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from itertools import accumulate, groupby, repeat
from operator import add, itemgetter
from typing import Any, Final, NamedTuple

from kraft_log.core.producing.write_plan import RUN_BYTES

RUN_RECORDS: Final = 10_000
RECORDS_FACTOR_MAX: Final = 5
"""The text for `--resume-at` has a bit for each line of a run, and the operator must be able to copy it."""
_RANGES_SHOWN_MAX: Final = 30


class Line(NamedTuple):
    """One record to write."""

    number: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp_ms: int | None = None
    """The record's timestamp, or None to use the time at which the record is sent."""
    partition: int | None = None
    """The partition that the input names for the record, or None to choose it from the key."""


_new_line: Final[Callable[[Iterable[object]], Line]] = partial(tuple.__new__, Line)
"""Makes a `Line` from its fields like `Line._make`, but faster, because it calls no Python code."""


@dataclass(frozen=True)
class InputRun:
    """A sequence of records that are written together, in the order of the input.

    `numbers` are their line numbers. Plain records are held in the columns `keys` and `values`. Records are plain if
    each has a value, either all or none have a key, and none has any other field.
    """

    numbers: Sequence[int]
    keys: Sequence[bytes] | None = None
    values: Sequence[bytes] = ()
    others: Sequence[Line] | None = None
    """All records of the run if they are not plain, and None if they are in `keys` and `values`."""

    @classmethod
    def of(cls, lines: Sequence[Line]) -> "InputRun":
        """Return a run that holds these records in `others`, so they need not be plain."""
        return cls([line.number for line in lines], others=lines)

    @classmethod
    def compact(cls, lines: Sequence[Line]) -> "InputRun":
        """Return a run of at least one record, in columns if the records are plain. Later steps then take less time."""
        numbers, keys, values, *details = zip(*lines, strict=True)
        return cls.of_columns(numbers, keys, values, details)

    @classmethod
    def of_columns(
        cls, numbers: Sequence[int], keys: Sequence[Any], values: Sequence[Any], details: Sequence[Sequence[Any]]
    ) -> "InputRun":
        """Do what `compact` does, for a column for each field of `Line`. `details` are those after the value."""
        headers, timestamps_ms, partitions = details
        count = len(numbers)
        has_details = any(headers) or timestamps_ms.count(None) < count or partitions.count(None) < count
        if has_details or None in values or 0 < keys.count(None) < count:
            return cls(numbers, others=list(map(_new_line, zip(numbers, keys, values, *details, strict=True))))
        return cls(numbers, None if keys[0] is None else keys, values)

    @classmethod
    def join(cls, runs: Sequence["InputRun"]) -> "InputRun":
        """Return one run with the records of all `runs`."""
        if len(runs) == 1:
            return runs[0]
        if any(run.others is not None or (run.keys is None) != (runs[0].keys is None) for run in runs):
            return cls.of([line for run in runs for line in run])
        keys = list[bytes]()
        values = list[bytes]()
        for run in runs:
            keys += run.keys or ()
            values += run.values
        numbers: Sequence[int] = range(runs[0].numbers[0], runs[-1].numbers[-1] + 1)
        if len(numbers) != len(values):
            numbers = [number for run in runs for number in run.numbers]
        return cls(numbers, keys or None, values)

    def __len__(self) -> int:
        return len(self.numbers)

    def __iter__(self) -> Iterator[Line]:
        if self.others is not None:
            return iter(self.others)
        return map(Line, self.numbers, self.keys or repeat(None), self.values)

    def __getitem__(self, part: slice) -> "InputRun":
        return self._narrow(lambda column: column[part])

    def select(self, indexes: Sequence[int]) -> "InputRun":
        """Return a run with only the records at these indexes."""
        return self._narrow(itemgetter(*indexes) if len(indexes) > 1 else lambda column: [column[at] for at in indexes])

    def _narrow(self, pick: Callable[[Sequence[Any]], Sequence[Any]]) -> "InputRun":
        if self.others is not None:
            return InputRun(pick(self.numbers), others=pick(self.others))
        return InputRun(pick(self.numbers), self.keys and pick(self.keys), pick(self.values))

    def sizes(self) -> Iterator[int]:
        """Return the size of each record in bytes, counting its key and its value."""
        if self.others is not None:
            return (len(line.value or b"") + len(line.key or b"") for line in self.others)
        sizes = map(len, self.values)
        return sizes if self.keys is None else map(add, sizes, map(len, self.keys))

    @cached_property
    def size_bytes(self) -> int:
        """The sum of `sizes`."""
        if self.others is not None:
            return sum(self.sizes())
        return sum(map(len, self.values)) + sum(map(len, self.keys or ()))


@dataclass(slots=True)
class RunScale:
    """The size of the next run. The producer changes it between two runs, as `write_plan.py` decides."""

    factor: float = 1
    due_s: float = math.inf
    """The monotonic time at which an enlarged run ends even if it is not full, because its input has slowed down."""

    def limits(self) -> tuple[int, int]:
        """Return the bytes and the number of records at which the run is full."""
        return int(RUN_BYTES * self.factor), int(RUN_RECORDS * min(self.factor, RECORDS_FACTOR_MAX))


@dataclass(slots=True)
class RunSplitter:
    """Collects records and splits them into runs. A run ends with the record that reaches a limit of `scale`."""

    scale: RunScale = field(default_factory=RunScale)
    _parts: list[InputRun] = field(default_factory=list)
    _records: int = 0
    _bytes: int = 0

    @property
    def is_empty(self) -> bool:
        return not self._records

    def add(self, added: InputRun) -> Iterator[InputRun]:
        """Add records, and yield each run that becomes full.

        The remaining records wait for the next `add` or `take`.
        """
        while added:
            bytes_max, records_max = self.scale.limits()
            part = added[: records_max - self._records]
            size_bytes = part.size_bytes
            if self._bytes + size_bytes >= bytes_max:
                part = part[: bisect_left(list(accumulate(part.sizes())), bytes_max - self._bytes) + 1]
            self._parts.append(part)
            self._records += len(part)
            # This counts too much if `part` was shortened, but then the run ends below and the count is reset.
            self._bytes += size_bytes
            added = added[len(part) :]
            if self._bytes >= bytes_max or self._records >= records_max:
                yield self.take()

    def take(self) -> InputRun:
        """Return the collected records as a run, however few."""
        parts = self._parts
        self._parts = []
        self._records = 0
        self._bytes = 0
        return InputRun.join(parts)


def numbers_text(numbers: Sequence[int], noun: str) -> str:
    """Name records by their numbers, as in "lines 2 to 5, 9". A long list is shortened, and keeps its last number."""
    if len(numbers) == 1:
        return f"{noun} {numbers[0]}"
    ranges = [[number for _, number in pairs] for _, pairs in groupby(enumerate(numbers), lambda it: it[1] - it[0])]
    texts = [f"{span[0]} to {span[-1]}" if len(span) > 1 else str(span[0]) for span in ranges[:_RANGES_SHOWN_MAX]]
    others = sum(map(len, ranges[_RANGES_SHOWN_MAX:]))
    return f"{noun}s {', '.join(texts)}" + (f" and {others:,} more up to {numbers[-1]}" if others else "")
