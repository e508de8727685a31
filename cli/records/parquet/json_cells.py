"""Converts the JSON of a decoded key or value to the cells of its columns.

Invariant: what the cells do not hold exactly is reported, so that the export keeps it in another column. Examples are a
property that the schema does not name, a number with too many digits, and a time that is spelled in another way.
"""

import base64
import math
import uuid
from collections.abc import Callable
from decimal import Decimal
from functools import partial
from typing import Any, Final

import msgspec

from cli.records.parquet import time_texts
from cli.records.parquet.columns import DECIMAL_BYTES, Column
from schemas.value_types import ValueField

parse_exactly: Final = msgspec.json.Decoder(float_hook=Decimal).decode
"""Parses JSON, with a `Decimal` for each number that has a point or an exponent."""
encode_exactly: Final = msgspec.json.Encoder(decimal_format="number").encode
_NOT_FINITE: Final = {"NaN": math.nan, "Infinity": math.inf, "-Infinity": -math.inf}
_MISFITS: Final = (ValueError, TypeError, LookupError, AttributeError, ArithmeticError)
"""What a converter raises for a value of another type, which a record with JSON Schema can have if nobody checks it."""

Converter = Callable[[Any], Any]
_MAP_KEYS: Final[dict[str, Converter]] = {"integer": int, "boolean": "true".__eq__}


class JsonCells:
    """Converts the values of one column."""

    def __init__(self, column: Column) -> None:
        self.unfilled_count = 0
        """How many cells so far are null or rounded, although their values are not."""
        self._is_exact = True
        self._convert = self._converter(column)
        self._fields = {field.name: self._field_converter(field, own) for field, own in column.fields}

    def cell(self, value: Any) -> tuple[Any, bool]:
        """Return the cell of a value, and whether it holds the value exactly."""
        self._is_exact = True
        return self._convert(value), self._is_exact

    def fields(self, value: dict[str, Any]) -> tuple[list[Any], dict[str, Any]]:
        """Return the cells of a record's fields, and the fields that these do not hold exactly."""
        cells = []
        rest = {name: member for name, member in value.items() if name not in self._fields}
        for name, convert in self._fields.items():
            self._is_exact = True
            cells.append(convert(value))
            if not self._is_exact and name in value:
                rest[name] = value[name]
        return cells, rest

    def _field_converter(self, field: ValueField, column: Column) -> Converter:
        """Return a function that takes a record, and returns the cell of this field.

        An empty cell of an optional field means that the record lacks it, so it is not exact for a null.
        """
        convert = self._converter(column)

        def convert_field(record: dict[str, Any]) -> Any:
            if field.name not in record:
                self._is_exact &= field.is_optional
                return None
            cell = convert(record[field.name])
            self._is_exact &= cell is not None or not field.is_optional
            return cell

        return convert_field

    def _converter(self, column: Column) -> Converter:
        convert = self._strict_converter(column)
        is_nullable = column.is_nullable

        def convert_or_note(value: Any) -> Any:
            if value is None and is_nullable:
                return None
            try:
                return convert(value)
            except _MISFITS:
                self._is_exact = False
                self.unfilled_count += value is not None
                return None

        return convert_or_note

    def _strict_converter(self, column: Column) -> Converter:
        """Return a function that converts a value of the column's type, and raises one of `_MISFITS` for others."""
        match column.kind:
            case "any":
                return encode_exactly
            case "record":
                return self._record_converter(column)
            case "list" | "map":
                return self._collection_converter(column)
            case "integer":
                return partial(_integer, column)
            case "float":
                return partial(self._float, column)
            case "decimal":
                return partial(_decimal, column)
            case "bytes":
                return base64.b64decode
            case "enum":
                return self._symbol
            case "uuid":
                return base64.b64decode if column.type.stored == "fixed" else self._uuid
            case "date" | "time" | "timestamp" | "duration":
                return partial(self._time, column)
        return partial(_checked, {"null": type(None), "boolean": bool}.get(column.kind, str))

    def _record_converter(self, column: Column) -> Converter:
        fields = {field.name: self._field_converter(field, own) for field, own in column.fields}

        def convert(value: Any) -> list[Any]:
            self._is_exact &= value.keys() <= fields.keys()
            return [convert_field(value) for convert_field in fields.values()]

        return convert

    def _collection_converter(self, column: Column) -> Converter:
        assert column.item is not None
        convert = self._converter(column.item)
        if column.key is None:
            return lambda value: list(map(convert, _checked(list, value)))
        key_of = _MAP_KEYS.get(column.key.kind, str)
        return lambda value: {key_of(key): convert(item) for key, item in value.items()}

    def _float(self, column: Column, value: Any) -> float:
        if column.type.bits is not None:  # the node has printed a float
            return _NOT_FINITE[value] if isinstance(value, str) else float(value)
        number = float(value if isinstance(value, Decimal) else _checked(int, value))
        if Decimal(repr(number)) != value:
            self._is_exact = False
            self.unfilled_count += 1
        return number

    def _symbol(self, value: Any) -> str:
        """Convert the value of an enum. Protobuf has a number for one that its schema lacks."""
        if isinstance(value, str):
            return value
        self._is_exact = False
        return str(_checked(int, value))

    def _uuid(self, text: Any) -> bytes:
        parsed = uuid.UUID(text)
        self._is_exact &= str(parsed) == text
        return parsed.bytes

    def _time(self, column: Column, value: Any) -> int:
        """Convert a date, a time, a timestamp or a duration."""
        digits = time_texts.DIGITS[getattr(column.arrow, "unit", "s")]
        is_stored_as_text = column.type.stored is None
        number: int
        if isinstance(value, int) and not is_stored_as_text and column.kind != "time":
            number = value  # a node prints the number if its year is not between 1 and 9999
        elif column.kind == "date":
            number = time_texts.parse_date(value)
            self._is_exact &= time_texts.date_text(number) == value
        elif column.kind == "timestamp":
            number = time_texts.parse_timestamp(value, digits)
            self._is_exact &= not is_stored_as_text or f"{time_texts.timestamp_text(number, digits)}Z" == value
            if time_texts.has_finer_digits(value, digits):
                self._is_exact = False
                self.unfilled_count += 1
        elif column.kind == "time":
            number = time_texts.parse_time(value, digits)
        else:
            number = time_texts.parse_duration(value, digits)
        if not -(1 << 63) <= number < 1 << 63:
            raise OverflowError
        return number


def _checked(wanted: type, value: Any) -> Any:
    if type(value) is not wanted:
        raise TypeError
    return value


def _integer(column: Column, value: Any) -> int:
    is_text_of_protobuf = isinstance(value, str) and column.type.bits is not None
    is_whole = isinstance(value, Decimal) and value.adjusted() < 20 and value == value.to_integral_value()
    number: int = int(value) if is_text_of_protobuf or is_whole else _checked(int, value)
    if column.type.bits is None and not -(1 << 63) <= number < 1 << 63:
        raise OverflowError
    return number


def _decimal(column: Column, text: str) -> bytes:
    whole, _, fraction = text.partition(".")
    unscaled = int(whole + fraction)
    if len(fraction) != column.arrow.scale or abs(unscaled) >= 10**column.arrow.precision:
        raise OverflowError
    return unscaled.to_bytes(DECIMAL_BYTES, "little", signed=True)
