"""Divides a coordinator's log into *stretches*, and tells whether the schedules of a stretch have changed (pure).

A schedule that is stored or changed gets the highest offset so far. So if the schedules from some offset on have the
same number and the same sum of offsets as before, they are the same schedules, and a checkpoint need not read them
again (D5).
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final

from broker.schedules.calls import ScheduleStretch

CELL_OFFSETS: Final = 4_096
"""The offsets are counted in cells of this size, and a stretch consists of whole cells."""
STRETCH_SCHEDULES_MAX: Final = 4_096

Cell = tuple[int, int, int]
"""The number of a cell, the number of schedules in it, and the sum of their offsets."""


class OffsetCensus:
    """Counts the offsets of the pending schedules."""

    def __init__(self) -> None:
        self.cells: dict[int, Cell] = {}
        """The cells that have schedules, by their numbers."""
        self.end_offset = 0
        """Every schedule that is added from now on has at least this offset."""

    def add(self, offset: int) -> None:
        self.end_offset = max(self.end_offset, offset + 1)
        self._change(offset, 1)

    def remove(self, offset: int) -> None:
        self._change(offset, -1)

    def _change(self, offset: int, sign: int) -> None:
        number = offset // CELL_OFFSETS
        _, count, offsets_sum = self.cells.get(number, (number, 0, 0))
        if count + sign:
            self.cells[number] = number, count + sign, offsets_sum + sign * offset
        else:
            del self.cells[number]


def stretches_of(cells: Sequence[Cell], end_offset: int) -> Iterator[ScheduleStretch]:
    """Yield stretches that cover these sorted cells, in order.

    The log is halved at powers of two until each part is small enough. So a change moves no border that is far from it,
    and an old log in which few schedules are left has few stretches.
    """
    counts = [0, *accumulate(cell[1] for cell in cells)]
    parts = [(0, len(cells))] if cells else []
    while parts:
        first, end = parts.pop()
        lowest = cells[first][0]
        highest = cells[end - 1][0]
        if lowest == highest or counts[end] - counts[first] <= STRETCH_SCHEDULES_MAX:
            offsets = lowest * CELL_OFFSETS, min((highest + 1) * CELL_OFFSETS, end_offset)
            yield ScheduleStretch(*offsets, counts[end] - counts[first], sum(cell[2] for cell in cells[first:end]))
        else:
            low_bits = (lowest ^ highest).bit_length() - 1
            middle = bisect_left(cells, (highest >> low_bits << low_bits,), first, end)
            parts += (middle, end), (first, middle)
