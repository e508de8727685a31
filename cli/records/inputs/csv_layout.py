"""Finds the separator and the header of a CSV file from its first lines. The module is pure.

It refuses a file about which it would have to guess: one that two separators fit equally well, that has a title above
the header, or in which two columns have the same name.
"""

import csv
import re
from collections import Counter
from collections.abc import Sequence
from itertools import repeat
from typing import Final, NamedTuple

from cli.records.inputs.line_runs import numbers_text
from cli.terminal.failure import Failure

SEPARATORS: Final = ",;\t|"
BLANKS: Final = " \t\r\n\xa0\x1a"
"""A cell that has only these characters is empty.

The last one is Ctrl-Z, with which old Windows programs end a file.
"""
_SEPARATING_COMMA: Final = re.compile(r"(?<!\d),(?! )|,(?![\d ])")
"""Matches a comma that is neither between two digits nor before a blank."""

Columns = Sequence[Sequence[str]]
"""The cells of rows that have the same width, column by column."""


class Row(NamedTuple):
    number: int
    """The line of the file in which the row begins."""
    cells: list[str]


def extent(cells: Sequence[str]) -> int:
    """Return the number of cells up to the last one that is not empty. Spreadsheets pad their rows with empty cells."""
    count = len(cells)
    while count and not cells[count - 1].strip(BLANKS):
        count -= 1
    return count


def has_no_empty_row(columns: Columns) -> bool:
    has_full_column = any(all(map(str.strip, column, repeat(BLANKS))) for column in columns)
    return has_full_column or all(map(extent, zip(*columns, strict=True)))


def quoted_empty_cells(text: str, cells: Sequence[str], *, skips_blanks: bool) -> list[int]:
    """Return the indexes of the cells that a row's text spells as `""`, which Python's reader does not tell."""
    indexes: list[int] = []
    if '""' not in text:
        return indexes
    position = 0
    for index, cell in enumerate(cells):
        while skips_blanks and text.startswith(" ", position):
            position += 1
        if text.startswith('"', position):
            position += cell.count('"') + len('""')
            if not cell:
                indexes.append(index)
        position += len(cell) + 1
    return indexes


def sample_rows(lines: Sequence[str], first_number: int, separator: str, *, has_quotes: bool) -> list[Row]:
    """Parse the lines with this separator, and return the rows that are not empty.

    Misplaced quotes are not an error here, because the separator being tried may be the wrong one.
    """
    quoting: Final = csv.QUOTE_MINIMAL if has_quotes else csv.QUOTE_NONE
    reader = csv.reader(lines, delimiter=separator, skipinitialspace=True, quoting=quoting)
    rows = []
    number = first_number
    for cells in reader:
        if extent(cells):
            rows.append(Row(number, cells))
        number = first_number + reader.line_num
    return rows


def choose_separator(lines: Sequence[str], first_number: int, *, has_quotes: bool) -> str:
    """Return the separator that gives most rows the same number of cells; a comma if the file has one column."""
    scores: dict[str, float] = {}
    samples = {
        candidate: sample_rows(lines, first_number, candidate, has_quotes=has_quotes) for candidate in SEPARATORS
    }
    for separator, rows in samples.items():
        widths = Counter(len(row.cells) for row in rows if len(row.cells) > 1)
        if widths and (len(rows[0].cells) > 1 or widths.total() * 2 > len(rows)):
            scores[separator] = max(widths.values()) / len(rows)
    best = [separator for separator, score in scores.items() if score == max(scores.values())]
    if best == [","]:
        best += [separator for separator in SEPARATORS[1:] if _has_commas_in_cells(samples[separator])]
    if len(best) > 1:
        number = next(row.number for row in samples[best[1]] if len(row.cells) > 1)
        raise Failure(
            f"line {number}: the columns may be separated by {best[0]!r} or by {best[1]!r}: say which with --separator"
        )
    return best[0] if best else ","


def _has_commas_in_cells(rows: Sequence[Row]) -> bool:
    """Whether the file may well have the separator with which these rows were parsed, although commas fit it better.

    Commas can win by chance, since every decimal comma counts for them and a title or a row of totals counts against
    the true separator. The other separator must divide half of the rows. It must also divide the first row, or leave
    only such commas as numbers and sentences have.
    """
    divided = [row for row in rows if len(row.cells) > 1]
    if not divided or len(divided) * 2 < len(rows):
        return False
    has_words = any(map(str.isalpha, "".join(divided[0].cells)))
    if divided[0] is not rows[0] and not has_words and _SEPARATING_COMMA.search(rows[0].cells[0]):
        return False  # the first row is a header with commas, and `1,10|20|30` can't be the header of other columns
    plausible = sum(not any(map(_SEPARATING_COMMA.search, row.cells)) for row in divided)
    return divided[0] is rows[0] or plausible * 2 > len(divided)


def check_for_title(rows: Sequence[Row]) -> None:
    """Raise Failure if the first row looks like a title instead of the header.

    The sign of a title is that later rows have values in columns that the first row does not name.
    """
    first, *later = rows
    named = {index for index, cell in enumerate(first.cells) if cell.strip(BLANKS)}
    wider = [row for row in later if any(cell.strip(BLANKS) for cell in _unnamed(row.cells, named))]
    if not wider:
        return
    usual_extent = Counter(extent(row.cells) for row in wider).most_common(1)[0][0]
    header = next(row for row in wider if extent(row.cells) >= usual_extent)
    below = sum(row.number > header.number for row in later)
    wider_below = sum(row.number > header.number for row in wider)
    # A single row that is too wide does not point to a title. That row is reported when it is read.
    if wider_below * 2 > below or (len(named) == 1 and header is later[0]):
        raise Failure(
            f"line {first.number} does not name all columns of line {header.number}. If it is a title and line "
            f"{header.number} is the header, add --skip-lines {header.number - 1}. Otherwise give each column a name, "
            "or name the right --separator"
        )


def _unnamed(cells: Sequence[str], named: set[int]) -> list[str]:
    """Return the cells in columns outside `named`. Skip the first column, where pandas and R write an unnamed index."""
    return [cell for index, cell in enumerate(cells) if index and index not in named]


def column_names(header: Row) -> list[str]:
    """Return the column names up to the last named column, with "" for an unnamed one. Refuse duplicate names."""
    names = [cell.strip(BLANKS) for cell in header.cells[: extent(header.cells)]]
    for name, count in Counter(names).items():
        if name and count > 1:
            columns = numbers_text([number for number, other in enumerate(names, 1) if other == name], "column")
            raise Failure(f"line {header.number}: {columns} have the name {name[:60]!r}: give each its own")
    return names
