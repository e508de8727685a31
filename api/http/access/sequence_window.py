"""Recognizes numbers that were seen before, in fixed memory: a request between nodes is accepted once."""

from array import array
from typing import Final

SIZE: Final = 4096
"""A request may be overtaken by almost so many others of its sender, which has at most 256 under way to a node."""


class SequenceWindow:
    """A ring of `SIZE` places. Each number has the place `number % SIZE`, which remembers the highest one so far."""

    __slots__ = ("_highest",)

    def __init__(self) -> None:
        self._highest = array("Q", bytes(8 * SIZE))

    def accept(self, number: int) -> bool:
        """Whether the number, from 1 on, is new and not too old; it is not new the next time."""
        place = number % SIZE
        if number <= self._highest[place]:
            return False
        self._highest[place] = number
        return True
