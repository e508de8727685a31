"""Finds out what each column of a Parquet file means, and converts it to one of a few Arrow types with that meaning.

Arrow's types alone do not say it. An interval, a variant or a month has its meaning in Parquet's own schema, or in
what its writer has put into the file's metadata.

Invariant (X4): a column has a type that this module lists, or is refused by its name.
"""

from __future__ import annotations

import struct
from collections import Counter
from functools import partial
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from cli.records.parquet import time_texts
from cli.records.parquet.arrays import members_of
from cli.records.parquet.json_rows import ASSUMED_UTC, INFINITE_TIMES, UnfitValueError, json_values
from cli.records.parquet.reading.pandas_columns import period_writer
from cli.records.parquet.reading.variants import has_variant_shape, variants_as_json

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    import pyarrow.parquet as pq

Converter: TypeAlias = "Callable[[pa.Array, pa.Array], pa.Array]"
"""Converts a column. It gets it twice: read with INT96 in microseconds, and read with INT96 in nanoseconds."""

_LOGICAL_TYPES: Final = frozenset(
    (
        "None",
        "Null",
        "Int",
        "Decimal",
        "Float16",
        "String",
        "Enum",
        "JSON",
        "UUID",
        "Date",
        "Time",
        "Timestamp",
        "Interval",
    )
)
_EXTENSIONS: Final = frozenset(("arrow.json", "arrow.uuid", "arrow.bool8", "pandas.period", "pandas.interval"))
_VARIANT_EXTENSIONS: Final = ("arrow.parquet.variant", "parquet.variant")
_SPARK_SCHEMA: Final = b"org.apache.spark.sql.parquet.row.metadata"


def unknown_type(path: str, name: str) -> UnfitValueError:
    return UnfitValueError(
        f"the column {path} has the type {name}, which can't be imported: cast it to text or a number, or leave it out"
    )


def converters_of(parquet: pq.ParquetFile) -> dict[str, Converter]:
    """Return the converter of each column. Like the converters, raise UnfitValueError with a column's name."""
    return _Planner(parquet).plan_file()


class _Planner:
    def __init__(self, parquet: pq.ParquetFile) -> None:
        self._parquet = parquet
        self._metadata = parquet.metadata.metadata or {}
        self._leaves = map(parquet.schema.column, range(len(parquet.schema)))
        """Parquet's columns, which come in the same order as the leaves of Arrow's types."""
        self._schema_text = str(parquet.schema)
        """pyarrow shows the logical types of groups only here."""
        self._is_from_duckdb = (parquet.metadata.created_by or "").startswith("DuckDB")

    def plan_file(self) -> dict[str, Converter]:
        for name in _member(msgspec.json.decode(self._metadata.get(b"geo", b"{}")), "columns") or ():
            if name in self._parquet.schema_arrow.names:
                raise unknown_type(name, "Geometry")
        spark = msgspec.json.decode(self._metadata.get(_SPARK_SCHEMA, b"{}"))
        return self._plan_fields(list(self._parquet.schema_arrow), "", spark)

    def _plan_fields(self, fields: Sequence[pa.Field], prefix: str, spark: Any) -> dict[str, Converter]:
        if repeated := [name for name, count in Counter(field.name for field in fields).items() if count > 1]:
            raise ValueError(f"it has several columns with the name {repeated[0]!r}")
        sparks = {_member(field, "name"): _member(field, "type") for field in _member(spark, "fields") or ()}
        return {field.name: self._plan(field, prefix + field.name, sparks.get(field.name)) for field in fields}

    def _plan(self, field: pa.Field, path: str, spark: Any) -> Converter:
        """Return the converter of a column. `spark` is its type in Spark's schema, if Spark has written the file."""
        extension, arrow, details = _extension_of(field)
        if extension not in (None, *_EXTENSIONS, *_VARIANT_EXTENSIONS):
            raise unknown_type(path, str(extension))
        if _member(spark, "type") == "udt":
            raise unknown_type(path, str(_member(spark, "class") or _member(spark, "pyClass")))
        is_variant = has_variant_shape(arrow) and (
            extension in _VARIANT_EXTENSIONS or spark == "variant" or f" {field.name} (Variant(" in self._schema_text
        )
        stored = (self._plan_nested if pa.types.is_nested(arrow) else self._plan_leaf)(arrow, path, spark)
        finish = partial(variants_as_json, path=path) if is_variant else _finisher(extension, details, path)
        return lambda array, twin: finish(stored(_storage(array), _storage(twin)))

    def _plan_nested(self, arrow: pa.DataType, path: str, spark: Any) -> Converter:
        if pa.types.is_struct(arrow):
            if self._is_from_duckdb and _has_union_shape(arrow):
                raise unknown_type(path, "Union")
            return partial(_structs, self._plan_fields(list(arrow), f"{path}.", spark))
        if pa.types.is_map(arrow):
            key = self._plan(arrow.key_field, path, _member(spark, "keyType"))
            return partial(_maps, key, self._plan(arrow.item_field, path, _member(spark, "valueType")))
        return partial(_lists, self._plan(arrow.value_field, path, _member(spark, "elementType")))

    def _plan_leaf(self, arrow: pa.DataType, path: str, spark: Any) -> Converter:
        leaf = next(self._leaves)
        logical = str(leaf.logical_type)
        name = logical.partition("(")[0]
        if name not in _LOGICAL_TYPES:
            raise unknown_type(path, name)
        if leaf.physical_type == "INT96":
            # Spark and Hive store instants, but Arrow's own schema says whether its times have a zone.
            zone = _plain_type(arrow).tz if b"ARROW:schema" in self._metadata else ASSUMED_UTC
            return partial(_int96_timestamps, zone, path)
        convert: Callable[[pa.Array], pa.Array]
        if name == "Interval":
            convert = partial(_intervals, path)
        elif isinstance(spark, str) and spark.startswith("interval"):
            convert = _spark_intervals
        elif self._is_from_duckdb and logical.startswith("Time(isAdjustedToUTC=true"):  # others say so of every time
            convert = partial(_times_with_zone, path)
        elif self._is_from_duckdb and pa.types.is_timestamp(arrow) and arrow.unit == "ns":
            convert = partial(_duckdb_nanoseconds, path)
        else:
            convert = partial(_cast, pa.string() if name == "Enum" else _plain_type(arrow))
        return lambda array, _: convert(_validated(array))


def _member(document: Any, name: str) -> Any:
    return document.get(name) if isinstance(document, dict) else None


def _extension_of(field: pa.Field) -> tuple[str | None, pa.DataType, bytes]:
    """Return the name of the field's extension type, its stored type and its parameters, known to pyarrow or not."""
    arrow = field.type
    if isinstance(arrow, pa.BaseExtensionType):
        details = arrow.__arrow_ext_serialize__() if isinstance(arrow, pa.ExtensionType) else b""
        return arrow.extension_name, arrow.storage_type, details
    metadata = field.metadata or {}
    name = metadata.get(b"ARROW:extension:name")
    return name and name.decode(), arrow, metadata.get(b"ARROW:extension:metadata", b"")


def _storage(array: pa.Array) -> pa.Array:
    return array.storage if isinstance(array, pa.ExtensionArray) else array


def _finisher(extension: str | None, details: bytes, path: str) -> Callable[[pa.Array], pa.Array]:
    """Return the function that gives stored values the meaning of their extension type."""
    match extension:
        case "arrow.json":
            return lambda array: pa.ExtensionArray.from_storage(pa.json_(), array.cast(pa.string()))
        case "arrow.uuid":
            return lambda array: pa.ExtensionArray.from_storage(pa.uuid(), array.cast(pa.binary(16)))
        case "arrow.bool8":
            return partial(_cast, pa.bool_())
        case "pandas.interval":
            return partial(_with_closed_side, str(_member(msgspec.json.decode(details), "closed")))
        case "pandas.period":
            frequency = str(_member(msgspec.json.decode(details), "freq"))
            if (write := period_writer(frequency)) is None:
                raise unknown_type(path, f"period[{frequency}]")
            return lambda array: _texts(array.to_pylist(), write, path)
    return lambda array: array


def _has_union_shape(arrow: pa.StructType) -> bool:
    """Return whether DuckDB has made this struct of a union. Its first field then has a tag, and no name of its own."""
    names = arrow.names
    return names[0] in ("", "element1") and arrow[0].type == pa.uint8() and names[1:2] not in ([], ["element2"])


def _plain_type(arrow: pa.DataType) -> pa.DataType:
    """Return the usual one of the Arrow types that hold the same values."""
    types = pa.types
    if types.is_dictionary(arrow):
        return _plain_type(arrow.value_type)
    if types.is_timestamp(arrow) and arrow.tz:
        return pa.timestamp(arrow.unit, "UTC")
    if types.is_decimal32(arrow) or types.is_decimal64(arrow):
        return pa.decimal128(arrow.precision, arrow.scale)
    if types.is_large_string(arrow) or types.is_string_view(arrow):
        return pa.string()
    if types.is_large_binary(arrow) or types.is_binary_view(arrow) or types.is_fixed_size_binary(arrow):
        return pa.binary()
    return {pa.float16(): pa.float32(), pa.date64(): pa.date32()}.get(arrow, arrow)


def _validated(array: pa.Array) -> pa.Array:
    """Raise ArrowInvalid for damage, such as text that is not UTF-8. Arrow would also refuse the time 24:00."""
    array.validate(full=not pa.types.is_time(array.type))
    return array


def _cast(arrow: pa.DataType, array: pa.Array) -> pa.Array:
    return array if array.type == arrow else array.cast(arrow)


def _structs(converters: dict[str, Converter], array: pa.StructArray, twin: pa.StructArray) -> pa.Array:
    children = zip(converters.values(), array.flatten(), twin.flatten(), strict=True)
    converted = [convert(child, own_twin) for convert, child, own_twin in children]
    return pa.StructArray.from_arrays(converted, list(converters), mask=array.is_null())


def _maps(key: Converter, item: Converter, array: pa.MapArray, twin: pa.MapArray) -> pa.Array:
    members, offsets = members_of(array)
    keys, items = members.flatten()
    twin_keys, twin_items = members_of(twin)[0].flatten()
    return pa.MapArray.from_arrays(offsets, key(keys, twin_keys), item(items, twin_items), mask=array.is_null())


def _lists(item: Converter, array: pa.Array, twin: pa.Array) -> pa.Array:
    if pa.types.is_list(array.type):
        members, offsets = members_of(array)
        return pa.ListArray.from_arrays(offsets, item(members, members_of(twin)[0]), mask=array.is_null())
    offsets = pa.array(accumulate(pc.list_value_length(array).fill_null(0).to_pylist(), initial=0), pa.int32())
    return pa.ListArray.from_arrays(offsets, item(array.flatten(), twin.flatten()), mask=array.is_null())


def _with_closed_side(side: str, array: pa.StructArray) -> pa.Array:
    children = [*array.flatten(), pa.repeat(side, len(array))]
    return pa.StructArray.from_arrays(children, [*array.type.names, "closed"], mask=array.is_null())


def _texts(numbers: Sequence[int | None], write: Callable[[int], str], path: str) -> pa.Array:
    try:
        return pa.array([None if number is None else write(number) for number in numbers], pa.string())
    except OverflowError:
        raise UnfitValueError(f"{path} has a time outside the years 1 to 9999") from None


def _int96_timestamps(zone: str | None, path: str, micros: pa.Array, nanos: pa.Array) -> pa.Array:
    """Return INT96 in microseconds, or as text if it has finer digits. No unit has both those and all years."""
    whole = micros.view(pa.int64())
    # Both sides overflow in the same way, so the difference is right for every year.
    finer = pc.subtract(nanos.view(pa.int64()), pc.multiply(whole, 1000))
    if not pc.not_equal(finer, 0).true_count:
        return whole.view(pa.timestamp("us", zone))
    pairs = zip(whole.to_pylist(), finer.to_pylist(), strict=True)
    numbers = [None if number is None else number * 1000 + digits for number, digits in pairs]
    return _texts(numbers, lambda number: time_texts.timestamp_text(number, 9) + ("Z" if zone else ""), path)


def _duckdb_nanoseconds(path: str, array: pa.Array) -> pa.Array:
    """Return text if a time is infinite. For pandas, the same numbers are days in the years 1677 and 2262."""
    numbers = array.view(pa.int64())
    if not pc.is_in(numbers, pa.array(list(INFINITE_TIMES[64]))).true_count:
        return array
    pairs = zip(numbers.to_pylist(), json_values(array, None, path), strict=True)
    return pa.array([INFINITE_TIMES[64].get(number, text) for number, text in pairs], pa.string())


def _times_with_zone(path: str, array: pa.Array) -> pa.Array:
    return pa.array([text and f"{text}Z" for text in json_values(array, None, path)], pa.string())


def _intervals(path: str, array: pa.Array) -> pa.Array:
    parts = [content and struct.unpack("<III", content) for content in array.to_pylist()]
    try:
        return pa.array([own and (own[0], own[1], own[2] * 1_000_000) for own in parts], pa.month_day_nano_interval())
    except (OverflowError, pa.ArrowInvalid):
        raise UnfitValueError(f"{path} has an interval that is too long") from None


def _spark_intervals(array: pa.Array) -> pa.Array:
    """Spark stores months in 32 bits, and microseconds in 64."""
    if array.type == pa.int64():
        return array.view(pa.duration("us"))
    months = array.cast(pa.int32()).to_pylist()
    return pa.array([None if count is None else (count, 0, 0) for count in months], pa.month_day_nano_interval())
