"""The records that `kraft produce` writes, as columns, so that a run of lines needs no step for each line. Pure."""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, repeat
from operator import add
from typing import Any, Final, NamedTuple

RUN_BYTES: Final = 512 * 1024  # well below Kafka's default max.message.bytes of 1 MiB
RUN_RECORDS: Final = 10_000


class Line(NamedTuple):
    """One record to write."""

    number: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp_ms: int | None = None
    """None: the time at which it is sent."""
    partition: int | None = None
    """None: chosen by its key."""


@dataclass(frozen=True, slots=True)
class Run:
    """Records in the order of the input. Plain ones have a value, either all a key or none, and no other field."""

    numbers: Sequence[int]
    keys: Sequence[bytes] | None = None
    values: Sequence[bytes] = ()
    others: Sequence[Line] | None = None
    """All records, in place of `keys` and `values`, if they are not plain."""

    @classmethod
    def of(cls, lines: Sequence[Line]) -> "Run":
        """A run of any records."""
        return cls([line.number for line in lines], others=lines)

    @classmethod
    def join(cls, runs: Sequence["Run"]) -> "Run":
        """One run with the records of several, which have the same format."""
        if len(runs) == 1:
            return runs[0]
        if any(run.others is not None for run in runs):
            return cls.of([line for run in runs for line in run])
        numbers, keys, values = list[int](), list[bytes](), list[bytes]()
        for run in runs:
            numbers += run.numbers
            keys += run.keys or ()
            values += run.values
        return cls(numbers, keys or None, values)

    def __len__(self) -> int:
        return len(self.numbers)

    def __iter__(self) -> Iterator[Line]:
        if self.others is not None:
            return iter(self.others)
        return map(Line, self.numbers, self.keys or repeat(None), self.values)

    def __getitem__(self, part: slice) -> "Run":
        return self._narrow(lambda column: column[part])

    def select(self, indexes: Sequence[int]) -> "Run":
        """The records at these positions."""
        return self._narrow(lambda column: list(map(column.__getitem__, indexes)))

    def _narrow(self, pick: Callable[[Sequence[Any]], Sequence[Any]]) -> "Run":
        if self.others is not None:
            return Run(pick(self.numbers), others=pick(self.others))
        return Run(pick(self.numbers), self.keys and pick(self.keys), pick(self.values))

    def sizes(self) -> Iterator[int]:
        """The bytes of key and value of each record."""
        if self.others is not None:
            return (len(line.value or b"") + len(line.key or b"") for line in self.others)
        sizes = map(len, self.values)
        return sizes if self.keys is None else map(add, sizes, map(len, self.keys))


@dataclass(slots=True)
class RunCutter:
    """Collects records, and cuts them into runs that end with the record that reaches RUN_BYTES or RUN_RECORDS."""

    _parts: list[Run] = field(default_factory=list)
    _records: int = 0
    _bytes: int = 0

    @property
    def is_empty(self) -> bool:
        return not self._records

    def add(self, added: Run) -> Iterator[Run]:
        """Yield the runs that these records complete, and keep the rest."""
        while added:
            part = added[: RUN_RECORDS - self._records]
            size_bytes = sum(part.sizes())
            if self._bytes + size_bytes >= RUN_BYTES:
                part = part[: bisect_left(list(accumulate(part.sizes())), RUN_BYTES - self._bytes) + 1]
            self._parts.append(part)
            self._records += len(part)
            self._bytes += size_bytes  # too many only if the run ends here
            added = added[len(part) :]
            if self._bytes >= RUN_BYTES or self._records >= RUN_RECORDS:
                yield self.take()

    def take(self) -> Run:
        """Return the collected records as a run, however few."""
        parts, self._parts, self._records, self._bytes = self._parts, [], 0, 0
        return Run.join(parts)
