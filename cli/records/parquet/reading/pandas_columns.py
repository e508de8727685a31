"""What pandas means by a file's metadata: the index of its frame, and the numbers of its periods."""

import json
from collections.abc import Callable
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


class _Metadata(msgspec.Struct):
    index_columns: list[str | _Range] = []
    columns: list[_Column] = []


class FrameIndex:
    """The index of the frame in a file. A level with a name becomes a column, and one without is left out."""

    def __init__(self, schema: pa.Schema, rows_count: int) -> None:
        """Raise ValueError for malformed metadata, and UnfitValueError for an index whose values the file lacks."""
        # msgspec refuses NaN, which pandas writes as the name of a column, or among a frame's attributes.
        frame = msgspec.convert(json.loads((schema.metadata or {}).get(b"pandas", b"{}")), _Metadata)
        self.ranges: dict[str, range] = {}
        """The levels of evenly spaced numbers, which only the metadata has."""
        self.left_out: dict[str, str | None] = {}
        """The stored levels that have no name, or the name of another column, by the names of their own columns."""
        names = {column.field_name: column.name for column in frame.columns}
        for level in frame.index_columns:
            if isinstance(level, str):
                name = names.get(level)
                if level in schema.names and level.startswith("__index_level_") and name != level:
                    self._add_stored(level, None if name is None else str(name), schema)
            elif level.name is not None:
                self._add_range(str(level.name), range(level.start, level.stop, level.step), schema, rows_count)

    def _add_range(self, name: str, numbers: range, schema: pa.Schema, rows_count: int) -> None:
        if len(numbers) == rows_count:
            self.ranges[name] = numbers
        elif name not in schema.names:  # as in each file of a partitioned frame
            raise UnfitValueError(
                f"the column {name} was the index of a frame with {len(numbers):,} rows, and this file does not say "
                "which of them it has: call reset_index() before to_parquet()"
            )

    def _add_stored(self, level: str, name: str | None, schema: pa.Schema) -> None:
        if name is not None and name not in schema.names:
            raise _repeated_name(name)
        self.left_out[level] = name

    def apply(self, columns: dict[str, pa.Array], start: int, count: int) -> dict[str, pa.Array]:
        """Return the columns of `count` rows from the index `start` on, as the frame had them."""
        restored = {name: pa.array(numbers[start : start + count], pa.int64()) for name, numbers in self.ranges.items()}
        stored = [(name, columns[level]) for level, name in self.left_out.items() if name and level in columns]
        for name, level in (*restored.items(), *stored):
            if name in columns and pc.not_equal(row_bytes(level), row_bytes(columns[name])).true_count:
                raise _repeated_name(name)
        return restored | {name: array for name, array in columns.items() if name not in self.left_out}


def _repeated_name(name: str) -> UnfitValueError:
    return UnfitValueError(f"the name {name} is that of two columns or levels of the index, which differ: rename one")
