"""Recognises the header of another file among the rows of a CSV input, for files that were joined. The module is pure.

Nothing marks such a header, so the module weighs signs: names of the present header, a byte-order mark, and words in
columns that have had only numbers.
"""

from enum import Enum, auto
from itertools import chain, repeat
from typing import Final

from cli.records.inputs.csv_layout import BLANKS, Columns, extent, has_no_empty_row

_NUMBER_STARTS: Final = frozenset("0123456789-+.")


class Likeness(Enum):
    """How much a row looks like a header."""

    NONE = auto()
    FAINT = auto()
    """It may well be a row, so it is read as one, with a notice."""
    STRONG = auto()
    """It is probably another header, so the operator must decide."""
    REORDERED = auto()
    """It has exactly the header's names, in another order."""
    SAME = auto()


class HeaderWatch:
    """Compares each row with the header above it."""

    def __init__(self, names: list[str]) -> None:
        self._names = names
        self._named = frozenset(filter(None, names))
        self._folded = frozenset(name.casefold() for name in self._named)
        self._numeric: list[int] | None = None
        """The columns in which every cell so far was empty or began like a number. None before the first row."""

    def are_usual(self, columns: Columns) -> bool:
        """Return whether no row in these columns is empty or like a header, if that is quick to see.

        There must be as many columns as the header has.
        """
        cells = chain.from_iterable(columns)
        if self._numeric == []:  # without a column of numbers, only a name of the header is a sign
            words = map(str.casefold, map(str.strip, cells, repeat(BLANKS)))
            return self._folded.isdisjoint(words) and has_no_empty_row(columns)
        if not self._numeric or self._numeric[0] >= len(self._names):
            return False
        has_numbers = _NUMBER_STARTS.issuperset([cell[:1] for cell in columns[self._numeric[0]]])
        return has_numbers and self._named.isdisjoint(cells)

    def likeness(self, cells: list[str], *, has_byte_order_mark: bool) -> Likeness:
        """Judge the next row."""
        numeric = self._numeric
        is_as_usual = numeric and numeric[0] < len(cells) and cells[numeric[0]][:1] in _NUMBER_STARTS
        if is_as_usual and not has_byte_order_mark and self._named.isdisjoint(cells):
            return Likeness.NONE  # nearly all rows take this short way
        names = [cell.strip(BLANKS) for cell in cells[: extent(cells)]]
        likeness = self._weigh(names, has_byte_order_mark=has_byte_order_mark)
        if likeness in (Likeness.NONE, Likeness.FAINT):
            if numeric is None:
                self._numeric = [index for index, name in enumerate(names) if name[:1] in _NUMBER_STARTS]
            else:
                self._numeric = [index for index in numeric if not _is_word(names, index)]
        return likeness

    def _weigh(self, names: list[str], *, has_byte_order_mark: bool) -> Likeness:
        if len(self._names) == 1 and names == self._names and not has_byte_order_mark:
            # In a file with one column, a value may well be the same word as the header.
            return Likeness.SAME if self._numeric else Likeness.FAINT
        if sorted(names) == sorted(self._names):
            return Likeness.SAME if names == self._names else Likeness.REORDERED
        words = [name.casefold() for index, name in enumerate(names) if _is_word(names, index)]
        shared = len(self._folded.intersection(words))
        if has_byte_order_mark or (shared >= 2 and 2 * shared >= len(self._folded)):
            return Likeness.STRONG
        # A header names each column with a word of its own. Only the first may be empty, for an index.
        if len(set(words)) < len(names) - (not names[0]):
            return Likeness.NONE
        breaks_numbers = bool(self._numeric) and len(names) > 1
        # In a table of names and values, `name,Bob` below `age,30` is a row. So one word among numbers is a weak sign,
        # unless it is a name of the header.
        intruders = [names[index].casefold() for index in self._numeric or () if _is_word(names, index)]
        if shared and breaks_numbers and (len(intruders) > 1 or not self._folded.isdisjoint(intruders)):
            return Likeness.STRONG
        return Likeness.FAINT if shared or breaks_numbers else Likeness.NONE


def _is_word(names: list[str], index: int) -> bool:
    return index < len(names) and bool(names[index]) and names[index][0] not in _NUMBER_STARTS
