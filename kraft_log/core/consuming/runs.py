"""A run is a stretch of polled records of one partition. It is held as columns, and makes objects only on request."""

from __future__ import annotations

from itertools import repeat
from typing import TYPE_CHECKING

from msgspec import Struct

from kraft_log.core.consuming.columns import Fields
from kraft_log.records import Record

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


class Run(Struct, gc=False, frozen=True):
    """The records of `fields` from the index `start` up to `end`."""

    topic: str
    partition: int
    fields: Fields
    """All records that one poll has returned for the partition. The parts of a run share them."""
    start: int
    end: int

    def __len__(self) -> int:
        return self.end - self.start

    @property
    def offset(self) -> int:
        """The offset of the first record."""
        return self.fields.offsets[self.start]

    @property
    def next_offset(self) -> int:
        """The offset after the last record."""
        return self.fields.offsets[self.end - 1] + 1

    def part(self, start: int, end: int | None = None) -> Run:
        """Return this run's records from the index `start` up to `end`."""
        last_end = self.end if end is None else self.start + end
        return Run(self.topic, self.partition, self.fields, self.start + start, last_end)

    def columns(self) -> Fields:
        """Return the part of each of `fields` that this run has."""
        return Fields._make([column[self.start : self.end] for column in self.fields])

    def records(self, topics: Iterator[str]) -> Iterator[Record]:
        """Return an iterator that runs in C. Each record first takes its topic from `topics`, and ends with those."""
        return map(Record, topics, repeat(self.partition), *self.columns())


def records_of(runs: Iterable[Run]) -> list[Record]:
    records: list[Record] = []
    for run in runs:
        records += run.records(repeat(run.topic))
    return records
