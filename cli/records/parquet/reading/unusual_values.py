"""Finds the types and the unusual values of a batch, so that an import tries them before its first write (X4)."""

from collections.abc import Iterator
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from cli.records.parquet import time_texts
from cli.records.parquet.arrays import members_of
from cli.records.parquet.json_rows import INFINITE_TIMES

_FIRST_DAY: Final = time_texts.parse_date("0001-01-01")
_END_DAY: Final = time_texts.parse_date("9999-12-31") + 1


def traits_of(array: pa.Array, path: tuple[str, ...] = ()) -> Iterator[tuple[object, ...]]:
    """Yield for each column that it has a value of its type, and each unusual value that it has."""
    arrow = array.type
    if array.null_count == len(array):
        return
    if pa.types.is_struct(arrow):
        for name, child in zip(arrow.names, array.flatten(), strict=True):
            yield from traits_of(child, (*path, name))
    elif pa.types.is_nested(arrow):
        yield from traits_of(members_of(array)[0], (*path, ""))
    else:
        yield path, str(arrow)
        yield from ((path, str(arrow), value) for value in _unusual_values(array))


def _unusual_values(array: pa.Array) -> list[object]:
    arrow = array.type
    if pa.types.is_floating(arrow):
        return list(map(repr, array.filter(pc.invert(pc.is_finite(array))).unique().to_pylist()))
    if pa.types.is_interval(arrow):
        return ["months"] if any(interval.months for interval in array.drop_null().to_pylist()) else []
    if not pa.types.is_temporal(arrow) or pa.types.is_duration(arrow):
        return []
    day = 1 if pa.types.is_date(arrow) else time_texts.DAY_S * 10 ** time_texts.DIGITS[arrow.unit]
    usual = range(day) if pa.types.is_time(arrow) else range(_FIRST_DAY * day, _END_DAY * day)
    numbers = array.view(pa.int32() if arrow.bit_width == 32 else pa.int64()).drop_null()
    if all(extreme in usual for extreme in pc.min_max(numbers).as_py().values()):
        return []
    # All times beyond the usual ones have the same fate, unless they stand for infinity or for the end of the day.
    special = {*INFINITE_TIMES[arrow.bit_width], usual.stop}
    return list({number if number in special else "far" for number in numbers.to_pylist() if number not in usual})
