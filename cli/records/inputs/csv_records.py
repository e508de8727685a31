"""Converts a row of a CSV file to a record: its cells to fields, and to a key and a timestamp.

Invariant: a cell keeps its exact text, unless a schema gives its column a type or the file is an export of
`kraft consume`, whose spelling is undone.
"""

import base64
from collections.abc import Callable, Collection
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Final

import msgspec

from cli.records.csv_cells import restored
from cli.records.inputs.cell_types import (
    AmbiguousNumberError,
    CellTypes,
    Kinds,
    may_be_thousands,
    number_in,
    typed_cell,
)
from cli.records.inputs.line_runs import Line, numbers_text
from cli.records.inputs.needed_options import options_for
from cli.records.inputs.record_times import TimeField
from cli.terminal.failure import Failure

DOUBTFUL_LINES_MAX: Final = 10_000
"""How many numbers of doubtful lines are kept for an error message. Further lines are only counted."""

Cells = dict[str, str | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class CellOptions:
    decimal: str | None = None
    time_numbers: str | None = None
    null_marker: str | None = None
    key_field: str | None = None
    time_field: TimeField | None = None
    value_types: CellTypes | None = None
    key_types: CellTypes | None = None


class Origin(Enum):
    """Which program has written a file, as its header shows."""

    OTHER = auto()
    EXPORT = auto()
    EXACT_EXPORT = auto()


class _DoubtfulNumbers:
    """The lines in which a number such as 1.234 was read as a fraction, because nothing spoke against that."""

    def __init__(self) -> None:
        self._lines: list[int] = []
        self._more_count = 0
        self._last = 0
        self._example = ""

    def add(self, number: int, cell: str) -> None:
        self._example = self._example or cell.strip()
        if number == self._last:
            return
        self._last = number
        if len(self._lines) < DOUBTFUL_LINES_MAX:
            self._lines.append(number)
        else:
            self._more_count += 1

    def warning(self, before: int) -> str:
        """Return a sentence that names such lines above the line `before`, or "" if there are none."""
        if not (lines := [number for number in self._lines if number < before]):
            return ""
        more = f", and {self._more_count:,} later ones up to {self._last}" if self._more_count else ""
        return (
            f". Numbers such as {self._example} were read with a decimal point in {numbers_text(lines, 'line')}{more}. "
            "If the file has a decimal comma, those records are a thousand times too small: remove them, and import "
            "the whole file again"
        )


class CsvRecords:
    """Converts the rows of one input."""

    def __init__(self, options: CellOptions, notice: Callable[[str], None]) -> None:
        self.origin = Origin.OTHER
        self.doubts_points = False
        """Whether the file may come from a country where 1.234 means 1234."""
        self._options = options
        self._notice = notice
        self._doubtful = _DoubtfulNumbers()
        self._has_restored = False

    @property
    def keeps_cells(self) -> bool:
        """Whether each cell simply becomes a text, and no record gets a timestamp."""
        options = self._options
        converts = options.null_marker is not None or options.value_types or options.key_types or options.time_field
        return not converts and self.origin is Origin.OTHER

    @property
    def tells_empty_from_null(self) -> bool:
        return self._options.value_types is not None or self.origin is not Origin.OTHER

    def record(self, number: int, texts: dict[str, str], quoted_empty: Collection[str]) -> Line:
        """Return the record of the row in line `number`. `quoted_empty` has the columns whose cell is `""`."""
        options = self._options
        is_export = self.origin is not Origin.OTHER
        cells: Cells = {}
        binary: dict[str, bytes] = {}
        for name, text in texts.items():
            is_null = text == options.null_marker or (is_export and not text and name not in quoted_empty)
            cells[name] = None if is_null else text
            if is_export and not is_null and text.startswith(("'", '{"base64"')):
                content = self._restored(number, text)
                try:
                    cells[name] = content.decode()
                except UnicodeDecodeError:
                    binary[name] = content
        fields: dict[str, Any] = dict(cells)
        if (types := options.value_types) is not None:
            has_marker = options.null_marker is not None
            for name, cell in cells.items():
                kinds = types.fields.get(name, types.others)
                # In an export, an empty cell also stands for a field that the record lacks.
                cell_or_gap = "" if is_export and not texts[name] else cell
                if is_export and name in types.optional and "null" not in kinds:
                    kinds |= {"absent"}
                is_empty_text = name in quoted_empty or (has_marker and not is_export)
                fields[name] = self._typed(number, name, cell_or_gap, kinds, is_empty_text=is_empty_text)
            fields = {name: content for name, content in fields.items() if content is not msgspec.UNSET}
        fields |= {name: {"base64": base64.b64encode(content).decode()} for name, content in binary.items()}
        if self.origin is Origin.EXPORT:  # the names in its header are cells too
            fields = {
                restored(name, is_exact=False).decode(errors="replace"): content for name, content in fields.items()
            }
        key = binary.get(options.key_field or "") or self._key(number, cells)
        return Line(number, key, msgspec.json.encode(fields), timestamp_ms=self._timestamp_ms(number, cells))

    def _restored(self, number: int, text: str) -> bytes:
        content = restored(text, is_exact=self.origin is Origin.EXACT_EXPORT)
        if text.startswith("'") and not self._has_restored and content != text.encode():
            self._has_restored = True
            self._notice(f"line {number} and others lose the ' that the export has put before cells like formulas")
        return content

    def _key(self, number: int, cells: Cells) -> bytes | None:
        name = self._options.key_field
        cell = None if name is None else cells.get(name)
        # Many programs quote every cell, so only an export's `""` is an empty key. Else all such rows would share it.
        if name is None or cell is None or (not cell and self.origin is Origin.OTHER):
            return None
        if (types := self._options.key_types) is None:
            return cell.encode()
        typed = self._typed(number, name, cell, types.whole, is_empty_text=True)
        return None if typed is None or typed is msgspec.UNSET else msgspec.json.encode(typed)

    def _timestamp_ms(self, number: int, cells: Cells) -> int | None:
        if (field := self._options.time_field) is None:
            return None
        cell = cells.get(field.name)
        try:
            # With --decimal, a number of seconds or of days has the same marks as the file's other numbers.
            if cell and (mark := self._options.decimal):
                cell = number_in(cell.strip(), mark, doubts_points=False) or cell
            return field.timestamp_ms(cell)
        except ValueError as error:
            raise Failure(f"line {number}, column {field.name}: {error}", needed_options=options_for(error)) from None

    def _typed(self, number: int, name: str, cell: str | None, kinds: Kinds, *, is_empty_text: bool) -> Any:
        if cell is None or not kinds:
            return cell
        options = self._options
        try:
            typed = typed_cell(
                cell,
                kinds,
                decimal=options.decimal,
                doubts_points=self.doubts_points,
                time_numbers=options.time_numbers,
                is_empty_text=is_empty_text,
            )
        except ValueError as error:
            earlier = self._doubtful.warning(number) if isinstance(error, AmbiguousNumberError) else ""
            needed = ["--decimal ."] if earlier else options_for(error)  # a comma would change the written records
            raise Failure(f"line {number}, column {name}: {error}{earlier}", needed_options=needed) from None
        if options.decimal is None and "." in cell and may_be_thousands(cell, kinds):
            self._doubtful.add(number, cell)
        return typed
