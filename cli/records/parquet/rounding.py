"""Finds the integers that a column of doubles would round, as after a change of a field from `long` to `double`."""

from collections.abc import Callable
from typing import Any, Final

import pyarrow as pa

from cli.records.parquet.columns import Column

EXACT_INTEGER_MAX: Final = 1 << 53
"""A double holds each integer up to this one."""

Test = Callable[[Any], bool]


def rounding_test(column: Column, wanted: pa.DataType) -> Test | None:
    """Return a test of whether the type `wanted` rounds a part of a cell, or None if it rounds no cell."""
    if column.kind == "integer":
        may_round = column.arrow == pa.int64() and wanted == pa.float64()
        return (lambda cell: cell is not None and float(cell) != cell) if may_round else None
    if column.kind == "record":
        tests = field_tests(column, wanted)
        return (lambda cell: cell is not None and any(test(cell[at]) for at, test in tests.items())) if tests else None
    if column.item is None:
        return None
    is_map = column.key is not None
    if (test := rounding_test(column.item, wanted.item_type if is_map else wanted.value_type)) is None:
        return None
    return lambda cell: cell is not None and any(map(test, cell.values() if is_map else cell))


def field_tests(column: Column, wanted: pa.DataType) -> dict[int, Test]:
    """Return the `rounding_test` of each field of a record that has one, by the field's index."""
    tests = (rounding_test(own, wanted.field(field.name).type) for field, own in column.fields)
    return {index: test for index, test in enumerate(tests) if test is not None}
