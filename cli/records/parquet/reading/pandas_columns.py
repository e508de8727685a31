"""What pandas means by a file's metadata: the index of its frame, and the numbers of its periods (X4)."""

import json
from collections.abc import Callable, Collection, Sequence
from typing import Any, Final

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from cli.records.parquet import time_texts
from cli.records.parquet.arrays import row_bytes
from cli.records.parquet.json_rows import UnfitValueError

_EPOCH_YEAR: Final = 1970
_PERIOD_WRITERS: Final[dict[str, Callable[[int], str]]] = {
    "Y-DEC": lambda years: f"{_EPOCH_YEAR + years:04}",
    "Q-DEC": lambda quarters: f"{_EPOCH_YEAR + quarters // 4:04}Q{quarters % 4 + 1}",
    "M": lambda months: f"{_EPOCH_YEAR + months // 12:04}-{months % 12 + 1:02}",
    "D": time_texts.date_text,
    "h": lambda hours: time_texts.timestamp_text(hours * 3600, 0).removesuffix(":00"),
    "min": lambda minutes: time_texts.timestamp_text(minutes * 60, 0).removesuffix(":00"),
    "s": lambda seconds: time_texts.timestamp_text(seconds, 0),
}


def period_writer(frequency: str) -> Callable[[int], str] | None:
    """Return the function that gives the text of a period's number, or None if the frequency is not a usual one."""
    return _PERIOD_WRITERS.get(frequency)


class _Range(msgspec.Struct):
    name: Any
    start: int
    stop: int
    step: int


class _Column(msgspec.Struct):
    name: Any = None
    field_name: str | None = None
    pandas_type: Any = None


class _Metadata(msgspec.Struct):
    index_columns: list[str | _Range] = []
    columns: list[_Column] = []


class FrameIndex:
    """The index of the frame in a file. Each level becomes a column, unless it has integers and no name.

    Such a level is usually what a filter or a sort has left of the rows' numbers.
    """

    def __init__(self, schema: pa.Schema, rows_count: int, path_names: Collection[str]) -> None:
        """Raise ValueError for malformed metadata, and UnfitValueError for an index that can't become a column.

        `path_names` are the columns that the file's folders give.
        """
        # msgspec refuses NaN, which pandas writes as the name of a column, or among a frame's attributes.
        frame = msgspec.convert(json.loads((schema.metadata or {}).get(b"pandas", b"{}")), _Metadata)
        self.ranges: dict[str, range] = {}
        """The levels of evenly spaced numbers, which only the metadata has."""
        self.left_out: dict[str, str | None] = {}
        """The stored levels of unnamed integers, or with another column's name, by the names of their own columns."""
        self.renamed: dict[str, str] = {}
        """The names that `reset_index()` gives the other unnamed levels, by the names of their own columns."""
        self.loses_range = False
        """Whether the metadata has an unnamed range other than 0, 1, 2 and so on."""
        self._wider_ranges: dict[str, range] = {}
        """The ranges of a frame with more rows than the file, which has a column of the same name."""
        columns = {column.field_name: column for column in frame.columns}
        for position, level in enumerate(frame.index_columns):
            if not isinstance(level, str):
                self._add_range(level, schema, rows_count)
                continue
            column = columns.get(level, _Column())
            if level not in schema.names or not level.startswith("__index_level_") or column.name == level:
                continue
            if column.name is not None:
                self._add_repeated(level, str(column.name), schema)
            elif _has_plain_integers(schema.field(level), column):
                self.left_out[level] = None
            else:
                names = ("index", "level_0") if len(frame.index_columns) == 1 else (f"level_{position}",)
                self.renamed[level] = _free_name(names, {*schema.names, *path_names})

    def _add_range(self, level: _Range, schema: pa.Schema, rows_count: int) -> None:
        numbers = range(level.start, level.stop, level.step)
        name = str(level.name)
        if level.name is None:
            self.loses_range = numbers != range(len(numbers))
        elif len(numbers) == rows_count:
            self.ranges[name] = numbers
        elif name in schema.names:
            self._wider_ranges[name] = numbers
        else:  # as in each file of a partitioned frame
            raise UnfitValueError(
                f"the column {name} was the index of a frame with {len(numbers):,} rows, and this file does not say "
                "which of them it has: call reset_index() before to_parquet()"
            )

    def _add_repeated(self, level: str, name: str, schema: pa.Schema) -> None:
        if name not in schema.names:
            raise _repeated_name(name)
        self.left_out[level] = name

    def apply(self, columns: dict[str, pa.Array], start: int, count: int) -> dict[str, pa.Array]:
        """Return the columns of `count` rows from the index `start` on, as the frame had them."""
        restored = {name: pa.array(numbers[start : start + count], pa.int64()) for name, numbers in self.ranges.items()}
        stored = [(name, columns[level]) for level, name in self.left_out.items() if name and level in columns]
        for name, level in (*restored.items(), *stored):
            if name in columns and pc.not_equal(row_bytes(level), row_bytes(columns[name])).true_count:
                raise _repeated_name(name)
        for name, numbers in self._wider_ranges.items():
            if name in columns and not all(type(cell) is int and cell in numbers for cell in columns[name].to_pylist()):
                raise _repeated_name(name)
        kept = {self.renamed.get(name, name): array for name, array in columns.items() if name not in self.left_out}
        return restored | kept


def _has_plain_integers(field: pa.Field, column: _Column) -> bool:
    """Return whether a level has integers for pandas too. Parquet also stores periods and categories as integers."""
    return bool(pa.types.is_integer(field.type)) and str(column.pandas_type).lower().startswith(("int", "uint"))


def _free_name(names: Sequence[str], taken: Collection[str]) -> str:
    for name in names:
        if name not in taken:
            return name
    raise UnfitValueError(f"the index has no name, and a column is called {names[-1]}: name it with rename_axis()")


def _repeated_name(name: str) -> UnfitValueError:
    return UnfitValueError(f"the name {name} is that of two columns or levels of the index, which differ: rename one")
