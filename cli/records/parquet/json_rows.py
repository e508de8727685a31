"""Converts Arrow arrays to values for Kraft's JSON form, column by column.

Invariant: a value is converted exactly, or refused. If the JSON is for a schema, the schema's column decides between
the forms of a value, such as a number or a text for a decimal. The node then checks the JSON as it does any other.
"""

import base64
import math
import struct
import uuid
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

import msgspec
import pyarrow as pa

from cli.records.inputs.needed_options import RefusedValueError
from cli.records.parquet import time_texts
from cli.records.parquet.arrays import members_of
from cli.records.parquet.columns import Column

if TYPE_CHECKING:
    from schemas.value_types import ValueField

ASSUMED_UTC: Final = "+00:00"
"""The zone of timestamps that are instants only by custom, as INT96 is. A field without a zone takes them too."""
INFINITE_TIMES: Final = {bits: {2 ** (bits - 1) - 1: "infinity", 1 - 2 ** (bits - 1): "-infinity"} for bits in (32, 64)}
"""The numbers that DuckDB stores for infinite dates and timestamps, by their width."""
_EXACT_FLOATS_END: Final = 1 << 53
_TEXT_KINDS: Final = ("string", "enum")


class UnfitValueError(RefusedValueError):
    """A value has no exact form in JSON, or does not fit its schema. The message says why."""


def json_values(array: pa.Array, wanted: Column | None, path: str) -> list[Any]:
    """Return the items as values that msgspec encodes. `path` names the column in an UnfitValueError."""
    arrow = array.type
    wanted = None if wanted is None or wanted.kind == "any" else wanted
    if pa.types.is_struct(arrow):
        values: list[Any] = _objects(array, wanted, path)
    elif pa.types.is_nested(arrow):
        values = _collections(array, wanted, path)
    else:
        stored, convert = _scalar_form(array, wanted)
        values = stored.to_pylist()
        try:
            return values if convert is None else [None if value is None else convert(value) for value in values]
        except ValueError as error:
            raise UnfitValueError(f"{path} {error}") from None
    if array.null_count:
        are_valid = array.is_valid().to_pylist()
        return [value if is_valid else None for value, is_valid in zip(values, are_valid, strict=True)]
    return values


def _objects(array: pa.StructArray, wanted: Column | None, path: str) -> list[dict[str, Any]]:
    """Return an object for each struct. It lacks a field that is null, unless null is a value of that field."""
    fields: dict[str | None, tuple[ValueField | None, Column | None]] = {}
    for field, column in wanted.fields if wanted else ():
        fields[field.json_name] = fields[field.name] = field, column
    other = None if wanted is None else wanted.item
    objects: list[dict[str, Any]] = [{} for _ in range(len(array))]
    for name, child in zip(array.type.names, array.flatten(), strict=True):
        own_field, own = fields.get(name, (None, other))
        keeps_null = wanted is None or bool(own and own.is_nullable and not (own_field and own_field.is_optional))
        for members, value in zip(objects, json_values(child, own, f"{path}.{name}" if path else name), strict=True):
            if value is not None or keeps_null:
                members[name] = value
    return objects


def _collections(array: pa.ListArray, wanted: Column | None, path: str) -> list[Any]:
    members, offsets = members_of(array)
    spans = list(pairwise(offsets.to_pylist()))
    wanted_item = None if wanted is None else wanted.item
    if not pa.types.is_map(array.type):
        items = json_values(members, wanted_item, path)
        return [items[start:end] for start, end in spans]
    key_array, item_array = members.flatten()
    keys = [text_of(key) for key in json_values(key_array, None, path)]
    items = json_values(item_array, wanted_item, path)
    maps = [dict(zip(keys[start:end], items[start:end], strict=True)) for start, end in spans]
    if sum(map(len, maps)) < len(keys):
        raise UnfitValueError(f"{path} has a key twice")
    return maps


def text_of(value: Any) -> str:
    """Return the JSON of a value, but a string without its quotes."""
    if isinstance(value, str):
        return value
    encoded = msgspec.json.encode(value)
    return msgspec.json.decode(encoded, type=str) if encoded.startswith(b'"') else encoded.decode()


def _scalar_form(array: pa.Array, wanted: Column | None) -> tuple[pa.Array, Callable[[Any], Any] | None]:
    """Return the array from which to take the items, and the function that converts an item if it needs that."""
    arrow = array.type
    kind = None if wanted is None else wanted.kind
    if arrow == pa.json_():
        return array.storage, _embedded
    if arrow == pa.uuid():
        is_binary = wanted is not None and (wanted.type.stored == "fixed" or kind == "bytes")
        return array.storage, _base64 if is_binary else _uuid_text
    if arrow == pa.string() and wanted is not None and kind == "uuid" and wanted.type.stored == "fixed":
        return array, _fixed_uuid
    if pa.types.is_binary(arrow):
        if wanted is not None and kind == "uuid" and wanted.type.stored != "fixed":
            return array, _uuid_text
        return array, _utf8 if kind in _TEXT_KINDS else _base64
    if pa.types.is_floating(arrow):
        if arrow == pa.float32() and (wanted is None or wanted.type.bits is None):
            array = array.cast(pa.string()).cast(pa.float64())  # 0.1, and not 0.10000000149011612
        return array, partial(_number, wanted)
    if pa.types.is_decimal(arrow):
        is_text = kind in (*_TEXT_KINDS, "decimal")
        return array, lambda number: f"{number:f}" if is_text else msgspec.Raw(f"{number:f}")
    if pa.types.is_interval(arrow):
        return array, partial(_interval, wanted)
    if pa.types.is_temporal(arrow):
        return array.view(pa.int32() if arrow.bit_width == 32 else pa.int64()), _time_converter(arrow, wanted)
    return array, None


def _embedded(text: str) -> msgspec.Raw:
    try:
        return msgspec.Raw(msgspec.json.format(text, indent=-1))
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(f"is not JSON: {error}") from None


def _base64(content: bytes) -> str:
    return base64.b64encode(content).decode()


def _uuid_text(content: bytes) -> str:
    if len(content) != 16:
        raise ValueError(f"has {len(content)} bytes, but a UUID has 16")
    return str(uuid.UUID(bytes=content))


def _fixed_uuid(text: str) -> str:
    """Return the base64 of a UUID's text. Any other text is left to the node, which takes base64."""
    try:
        return _base64(uuid.UUID(text).bytes)
    except ValueError:
        return text


def _utf8(content: bytes) -> str:
    try:
        return content.decode()
    except UnicodeDecodeError:
        raise ValueError("has bytes that are not UTF-8, but its field is a string") from None


def _number(wanted: Column | None, number: float) -> float | str:
    if math.isfinite(number):
        # pandas stores whole numbers as floats in a column that has gaps.
        is_whole = number.is_integer() and abs(number) < _EXACT_FLOATS_END
        return int(number) if is_whole and wanted is not None and wanted.kind == "integer" else number
    text = "NaN" if math.isnan(number) else f"{'-' if number < 0 else ''}Infinity"
    if wanted is not None and (wanted.kind != "float" or wanted.type.bits is None):
        raise ValueError(f"is {text}, which its field can't hold: make it null, or use a float of Avro or Protobuf")
    return text


def _interval(wanted: Column | None, interval: pa.MonthDayNano) -> str:
    months, days, nanoseconds = interval
    if wanted is not None and wanted.type.format == "duration" and wanted.type.stored == "fixed":
        if months < 0:
            raise ValueError("is negative, which a duration of Avro can't be")
        return _base64(struct.pack("<III", months, days, nanoseconds // 1_000_000))
    if wanted is None or wanted.kind == "string":
        return time_texts.interval_text(months, days, nanoseconds)
    if months or wanted.kind != "duration":
        raise ValueError(f"is {time_texts.interval_text(months, days, nanoseconds)}, which its field can't hold")
    return time_texts.duration_text(days * time_texts.DAY_S * 10**9 + nanoseconds, 9)


def _time_converter(arrow: pa.DataType, wanted: Column | None) -> Callable[[int], Any]:
    digits = time_texts.DIGITS[getattr(arrow, "unit", "s")]
    is_local = wanted is not None and wanted.type.is_local
    zone = getattr(arrow, "tz", None)
    suffix = "Z" if zone and not (is_local and zone == ASSUMED_UTC) else ""

    def text(number: int) -> str:
        if pa.types.is_date(arrow):
            return time_texts.date_text(number)
        if pa.types.is_time(arrow):
            return time_texts.time_text(number, digits)
        if pa.types.is_duration(arrow):
            return time_texts.duration_text(number, digits)
        return time_texts.timestamp_text(number, digits) + suffix

    def convert(number: int) -> Any:
        try:
            return text(number)
        except OverflowError:
            stored = _avro_number(number, arrow, wanted)
            return _boundless(number, arrow, wanted) if stored is None else stored

    return convert


def _avro_number(number: int, arrow: pa.DataType, wanted: Column | None) -> int | None:
    """Return the number that a field of Avro stores for a date or timestamp, and takes too, or None."""
    if wanted is None or wanted.type.stored not in ("int", "long"):
        return None
    if wanted.kind == "date" and pa.types.is_date(arrow):
        return number
    if wanted.kind != "timestamp" or not pa.types.is_timestamp(arrow):
        return None
    if number in INFINITE_TIMES[64]:  # it is the same in every unit
        return number
    scaled, rest = divmod(number * 10 ** time_texts.DIGITS[wanted.arrow.unit], 10 ** time_texts.DIGITS[arrow.unit])
    return None if rest or (arrow.tz is None) != wanted.type.is_local else int(scaled)


def _boundless(number: int, arrow: pa.DataType, wanted: Column | None) -> str:
    """Return an infinite date or timestamp, or the end of a day. Raise ValueError for another time out of range."""
    if pa.types.is_time(arrow):
        text = "24:00:00" if number == time_texts.DAY_S * 10 ** time_texts.DIGITS[arrow.unit] else None
    else:
        text = INFINITE_TIMES[arrow.bit_width].get(number)
    if text is None:
        raise ValueError(f"has the number {number}, which is out of range for {arrow}")
    if wanted is None or wanted.kind == "string":
        return text
    raise ValueError(f"is {text}, which its field can't hold: make it null, or use a string")
