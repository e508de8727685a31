"""Prints data: as a table with Kafka's headings, or as JSON.

Rows are dictionaries: `--format json` prints them unchanged, a table selects columns. On a terminal a table is fitted
to the width; in a pipe or a file it is complete.
"""

import json
import re
import shutil
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final, Generic, NamedTuple, TypeVar

import click

from cli.terminal.invocation import Invocation, wants_colour
from cli.terminal.plain_text import printable, styled

_NUMBER: Final = re.compile(r"-?(\d+|\d{1,3}(,\d{3})+)")
"""Matches a number such as `1234` or `1,234`, but not a list of ids such as `2,3,1`."""
_LATE_CONTROLS: Final = re.compile("[\x7f-\x9f]")
_GAP: Final = 2
_WRAPPED_MIN: Final = 12
"""A table's last column is wrapped only if at least this many terminal columns are left for it."""


Row = TypeVar("Row")
Document = TypeVar("Document", bound=Mapping[str, object])


class Column(NamedTuple, Generic[Row]):
    """A column of a table: its heading, and a function that returns the column's value for a row.

    `value` is a function and not a key, so that mypy checks the name of the field. A `wide` column is shown only with
    `--format wide`. A column whose `spare` is above 0 may be left out on a narrow terminal, and the column with the
    largest `spare` goes first.
    """

    heading: str
    value: Callable[[Row], object]
    wide: bool = False
    spare: int = 0

    def text(self, row: Row) -> str:
        """Return the text of this column's cell in the row: `-` for a missing value, and a list joined by commas."""
        try:
            value = self.value(row)
        except KeyError:  # the field is optional
            value = None
        if value is None:
            return "-"
        return printable(",".join(map(str, value)) if isinstance(value, list | tuple) else str(value))


Columns = Sequence[Column[Row]]


def print_rows(invocation: Invocation, columns: Columns[Document], rows: Sequence[Document]) -> None:
    """Print rows as a table, a JSON array, or one JSON document per line."""
    if invocation.format == "json":
        print_json(rows)
    elif invocation.format == "ndjson":
        for row in rows:
            click.echo(json_text(row))
    else:
        shown = fitting_columns(columns, rows, is_wide=invocation.format == "wide")
        for line in table_lines([c.heading for c in shown], [[c.text(row) for c in shown] for row in rows]):
            click.echo(line)
        if left_out := [column.heading for column in columns if not column.wide and column not in shown]:
            invocation.notice(f"Left out: {', '.join(left_out)}; --format wide shows all.")


def fitting_columns(columns: Columns[Row], rows: Sequence[Row], *, is_wide: bool) -> list[Column[Row]]:
    """Return the columns to show: all with `is_wide`, else the normal ones minus spare columns that do not fit."""
    if is_wide:
        return list(columns)
    chosen = [column for column in columns if not column.wide]
    widths = {c.heading: max(len(c.heading), *(len(c.text(row)) for row in rows), 0) + _GAP for c in chosen}
    width = terminal_columns()
    for _, column in sorted(enumerate(chosen), key=lambda found: (found[1].spare, found[0]), reverse=True):
        if width is not None and column.spare and sum(widths[c.heading] for c in chosen) - _GAP > width:
            chosen = [other for other in chosen if other is not column]
    return chosen


def terminal_columns() -> int | None:
    """The width of the terminal, or None if stdout is not one."""
    return shutil.get_terminal_size().columns if sys.stdout.isatty() else None


def json_text(document: object, *, indent: int | None = None) -> str:
    """Return the document as JSON, with escapes for the control characters that JSON allows and terminals obey."""
    return escape_late_controls(json.dumps(document, ensure_ascii=False, indent=indent))


def escape_late_controls(text: str) -> str:
    """Escape the control characters U+007F to U+009F in JSON text, which JSON itself allows unescaped."""
    if text.isascii() and "\x7f" not in text:
        return text
    return _LATE_CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def print_json(document: object) -> None:
    """Print a document, indented on a terminal."""
    click.echo(json_text(document, indent=2 if sys.stdout.isatty() else None))


def print_document(invocation: Invocation, document: Mapping[str, object], text: Iterable[str]) -> None:
    """Print `document` as JSON if `--format` is json or ndjson, and otherwise print the lines of `text`."""
    if invocation.format == "ndjson":
        click.echo(json_text(document))
    elif invocation.format == "json":
        print_json(document)
    else:
        for line in text:
            click.echo(line)


def table_lines(headings: Sequence[str], rows: Sequence[Sequence[str]], indent: str = "") -> Iterable[str]:
    """Yield the headings and then one string for each row of a table. Columns of numbers are aligned to the right.

    If the last column is too wide for the terminal, it is wrapped, so the string of a row may contain line ends.
    """
    widths = [max(len(heading), *(len(row[i]) for row in rows), 0) for i, heading in enumerate(headings)]
    right = [bool(rows) and all(_is_number(row[i]) for row in rows) for i in range(len(headings))]
    bold = wants_colour(sys.stdout)
    before = len(indent) + sum(widths[:-1]) + _GAP * (len(widths) - 1)
    width_left = (terminal_columns() or sys.maxsize) - before
    for number, row in enumerate([headings, *rows]):
        cells = [
            cell.rjust(width) if to_right else cell.ljust(width)
            for cell, width, to_right in zip(row, widths, right, strict=True)
        ]
        if widths and widths[-1] > width_left >= _WRAPPED_MIN:
            cells[-1] = _wrap(row[-1], width_left, before)
        line = indent + (" " * _GAP).join(cells).rstrip()
        yield styled(line, bold=True) if bold and number == 0 else line


def facts_line(facts: Sequence[str], *, indent: int = 0) -> str:
    """Join facts such as `Topic: a` and `Partition: 0` into a line.

    In a pipe or file they are separated by tabs, as in Kafka's tools. On a terminal they are separated by blanks, and
    wrapped to its width.
    """
    width = terminal_columns()
    facts = [printable(fact) for fact in facts]
    if width is None:
        return "\t" * indent + "\t".join(facts)
    lines = [" " * _GAP * indent + facts[0]]
    for fact in facts[1:]:
        if len(lines[-1]) + _GAP + len(fact) <= width:
            lines[-1] += " " * _GAP + fact
        else:
            lines.append(" " * _GAP * (indent + 1) + fact)
    return "\n".join(lines)


def _wrap(text: str, width: int, indent: int) -> str:
    import textwrap  # noqa: PLC0415 - few tables need it

    lines = textwrap.wrap(text, width, break_long_words=False, break_on_hyphens=False)
    return ("\n" + " " * indent).join(lines)


def _is_number(text: str) -> bool:
    return text == "-" or _NUMBER.fullmatch(text) is not None


def count(number: int, noun: str, plural: str | None = None) -> str:
    """Return the number followed by the singular or plural noun, such as `1 node` or `10,000 records`."""
    return f"{number:,} {noun if number == 1 else plural or noun + 's'}"


def nodes_text(node_ids: Sequence[int], *, verb: bool = True) -> str:
    """Return the start of a sentence about nodes, such as `node 2 is` or `nodes 1 and 3 are`.

    If `verb` is false, leave out "is" or "are".
    """
    *most, last = [str(node_id) for node_id in node_ids]
    if not most:
        return f"node {last} is" if verb else f"node {last}"
    return f"nodes {', '.join(most)} and {last}{' are' if verb else ''}"


def age(milliseconds: int | None) -> str:
    """Format an age in one whole unit, such as `4 s`, `12 min`, `3 h` or `9 d`. Return `-` for None."""
    if milliseconds is None:
        return "-"
    units = ("d", 86_400_000), ("h", 3_600_000), ("min", 60_000)
    unit, length_ms = next((candidate for candidate in units if milliseconds >= 2 * candidate[1]), ("s", 1000))
    return f"{milliseconds // length_ms} {unit}"


def at_least(figure: str, *, is_lower_bound: bool) -> str:
    """Put `>=` before a figure that is only a minimum. The `-` of an unknown figure stays as it is."""
    return f">={figure}" if is_lower_bound and figure != "-" else figure


def size(number_bytes: float) -> str:
    """Format a number of bytes with a decimal unit, such as `812 B` or `1.2 MB`."""
    for unit in ("B", "kB", "MB", "GB"):
        if number_bytes < 1000 or unit == "GB":
            break
        number_bytes /= 1000
    return f"{number_bytes:.0f} {unit}" if unit == "B" else f"{number_bytes:.1f} {unit}"


def duration(ms: int | None) -> str:
    if ms is None:
        return "-"
    if ms >= 7_200_000:
        return f"{round(ms / 3_600_000, 1):g} h"
    if ms >= 120_000:
        return f"{round(ms / 60_000, 1):g} min"
    return f"{round(ms / 1000, 1):g} s"
