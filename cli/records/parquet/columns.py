"""The Arrow column that each type of a schema gets.

A *cell* is one value of a column as a plain Python object, in the form in which Arrow stores it: a time is a number of
its unit, a decimal or a UUID is bytes, a record is a sequence of its fields' cells, and a map is a dict.

A type that Parquet lacks gets a column of JSON text. These are unions of several types, records inside themselves,
nested records without fields, and decimals with more than 38 digits, which DuckDB would read as floats.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import accumulate, chain
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

import pyarrow as pa

from cli.records.parquet.portable import as_text
from schemas.value_types import ValueType

if TYPE_CHECKING:
    from collections.abc import Sequence

    from schemas.value_types import Kind, SchemaTypes, ValueField

DECIMAL_BYTES: Final = 16
DECIMAL_DIGITS_MAX: Final = 38
DEPTH_MAX: Final = 20
"""Types that are nested deeper become JSON, because readers of Parquet limit the depth."""
COLUMNS_MAX: Final = 5_000
"""Further records become JSON. A few named types that each use the next one twice would need millions of columns."""
_UNITS: Final = {"millis": "ms", "micros": "us", "nanos": "ns"}
_FORMATS: Final[dict[str | None, ValueType]] = {
    "date": ValueType(kind="date"),
    "date-time": ValueType(kind="timestamp", unit="micros"),
    "uuid": ValueType(kind="uuid"),
}
"""The types for the `format` of a string in JSON Schema."""


@dataclass(frozen=True, slots=True)
class Column:
    """A type of a schema, with its Arrow type."""

    type: ValueType
    """Its kind is `any` for a column of JSON text, and never `union`."""
    arrow: pa.DataType
    branches: tuple[bool, ...] = ()
    """If the schema has a union here, whether each of its branches is null."""
    fields: tuple[tuple[ValueField, Column], ...] = ()
    key: Column | None = None
    item: Column | None = None

    @property
    def kind(self) -> Kind:
        return self.type.kind

    @property
    def is_nullable(self) -> bool:
        """Whether the schema allows null as a value."""
        return any(self.branches) or self.kind == "null"


_JSON: Final = Column(ValueType(kind="any"), pa.json_())


def column_of(types: SchemaTypes, index: int) -> Column:
    """Return the column for a whole key or value with the type at this index."""
    return _Planner(types).plan(index, ())


class _Planner:
    def __init__(self, types: SchemaTypes) -> None:
        self._types = types
        self._count = 0

    def plan(self, index: int, outer: tuple[int, ...]) -> Column:
        """Return the column of a type inside the types `outer`."""
        self._count += 1
        found = self._types.types[index]
        if found.kind == "union":
            are_null = tuple(branch.kind == "null" for branch in self._types.choices(index))
            others = [branch for branch, is_null in zip(found.branches, are_null, strict=True) if not is_null]
            return replace(self.plan(others[0], (*outer, index)) if len(others) == 1 else _JSON, branches=are_null)
        if found.kind not in ("record", "list", "map"):
            found = _FORMATS.get(found.format, found) if found.kind == "string" and not found.stored else found
            arrow = _scalar_type(found)
            return _JSON if arrow is None else Column(found, arrow)
        if index in outer or len(outer) >= DEPTH_MAX or self._count > COLUMNS_MAX:
            return _JSON
        inside = (*outer, index)
        if found.kind == "record":
            fields = tuple((field, self.plan(field.type, inside)) for field in found.fields)
            arrow = pa.struct([(field.name, column.arrow) for field, column in fields])
            return Column(found, arrow, fields=fields) if fields or not outer else _JSON
        item = _JSON if found.item is None else self.plan(found.item, inside)
        if found.kind == "list":
            return Column(found, pa.list_(item.arrow), item=item)
        key = Column(ValueType(kind="string"), pa.string()) if found.key is None else self.plan(found.key, inside)
        return Column(found, pa.map_(key.arrow, item.arrow), key=key, item=item)


def whole(column: Column) -> Column:
    """Return the column for a key or value that is not spread over several columns."""
    return _JSON if column.kind == "record" and not column.fields else column


def _scalar_type(found: ValueType) -> pa.DataType | None:
    unit = _UNITS[found.unit or "micros"]
    match found.kind:
        case "integer":
            return pa.type_for_alias(f"{'uint' if found.is_unsigned else 'int'}{found.bits or 64}")
        case "float":
            return pa.float32() if found.bits == 32 else pa.float64()
        case "decimal" if found.precision is not None and found.precision <= DECIMAL_DIGITS_MAX:
            return pa.decimal128(found.precision, found.scale or 0)
        case "time":
            return pa.time32(unit) if unit == "ms" else pa.time64(unit)
        case "timestamp":
            return pa.timestamp(unit, None if found.is_local else "UTC")
        case "duration":
            return pa.duration(unit)
    return {
        "null": pa.null(),
        "boolean": pa.bool_(),
        "string": pa.string(),
        "enum": pa.string(),
        "bytes": pa.binary(),
        "uuid": pa.uuid(),
        "date": pa.date32(),
    }.get(found.kind)


def array_of(cells: Sequence[Any], column: Column, wanted: pa.DataType) -> pa.Array:
    """Return the cells of a column as an array of the type `wanted`, which is its type in a table."""
    if column.kind == "null" or not cells:
        return pa.nulls(len(cells), wanted)
    if column.kind not in ("record", "list", "map"):
        array = _scalars(cells, column.arrow)
        if array.type == wanted:
            return array
        return as_text(array) if wanted == pa.string() else array.cast(wanted, safe=wanted != pa.float64())
    mask = None
    if None in cells:
        mask = pa.array([cell is None for cell in cells], pa.bool_())
        empty = [None] * len(column.fields) if column.kind == "record" else {}
        cells = [empty if cell is None else cell for cell in cells]
    if column.kind == "record":
        return _records(cells, column, wanted, mask)
    assert column.item is not None
    offsets = pa.array(accumulate(map(len, cells), initial=0), pa.int32())
    members = list(chain.from_iterable(cells))
    if column.key is None:
        return pa.ListArray.from_arrays(offsets, array_of(members, column.item, wanted.value_type), mask=mask)
    items = array_of(list(chain.from_iterable(map(dict.values, cells))), column.item, wanted.item_type)
    return pa.MapArray.from_arrays(offsets, array_of(members, column.key, wanted.key_type), items, mask=mask)


def _records(cells: Sequence[Any], column: Column, wanted: pa.DataType, mask: pa.Array | None) -> pa.Array:
    if not wanted.num_fields:
        return pa.nulls(len(cells), wanted)
    arrays = {
        field.name: array_of(list(map(itemgetter(index), cells)), own, wanted.field(field.name).type)
        for index, (field, own) in enumerate(column.fields)
    }
    children = [arrays[field.name] if field.name in arrays else pa.nulls(len(cells), field.type) for field in wanted]
    return pa.StructArray.from_arrays(children, fields=list(wanted), mask=mask)


def _scalars(cells: Sequence[Any], arrow: pa.DataType) -> pa.Array:
    if pa.types.is_decimal(arrow):
        return pa.array(cells, pa.binary(DECIMAL_BYTES)).view(arrow)
    if isinstance(arrow, pa.BaseExtensionType):
        return pa.ExtensionArray.from_storage(arrow, pa.array(cells, arrow.storage_type))
    return pa.array(cells, arrow)
