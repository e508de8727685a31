"""Checks JSON against the types of a Protobuf message, before the library converts it.

The library is lenient where that changes a value. It drops the characters of a text that are not base64, takes `true`
for 1 and 1.5 for the enum's value 1, and rounds integers and times. So each value is refused here, or is passed on in a
form that the library stores exactly (C4). Unknown fields, `oneof` and required fields are left to the library.
"""

import base64
import re
from decimal import Decimal
from typing import Any, Final, NoReturn

from schemas.errors import MismatchError
from schemas.formats.json_numbers import NUMBER_TEXT, to_float
from schemas.formats.parsed import WrittenNumber, quote
from schemas.formats.protobuf_value_types import ANY, ProtobufTypes
from schemas.value_types import ValueField, ValueType

_NOT_FINITE: Final = re.compile(r"[+-]?(?i:inf|infinity)|NaN", re.ASCII)
_INTEGER_TEXT: Final = re.compile(r"[+-]?\d{1,400}", re.ASCII)
_TIME_FORMS: Final = {
    "timestamp": (
        re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:[0-5]\d(\.\d{1,9})?(Z|[+-]([01]\d|2[0-3]):[0-5]\d)", re.ASCII),
        "2026-01-31T12:30:00Z",
    ),
    "duration": (re.compile(r"-?\d+(\.\d{1,9})?s", re.ASCII), "1.5s"),
}
_URL_SAFE_AS_STANDARD: Final = str.maketrans("-_", "+/")
_WITHOUT_LINE_BREAKS: Final = str.maketrans("", "", "\r\n")
"""Many encoders of base64 break their lines."""
_ENUM_NUMBER: Final = ValueType(kind="integer", bits=32)


class ProtobufValues:
    def __init__(self, types: ProtobufTypes) -> None:
        self._types = types
        self._fields: dict[str | None, dict[str, ValueField]] = {}
        """For each message, its fields by both of their names."""

    def exact(self, message_name: str, value: Any) -> Any:
        """Return the JSON of a message in a form that the library stores unchanged, or raise MismatchError."""
        return self._exact(self._types.types[self._types.of_message(message_name)], value)

    def _exact(self, expected: ValueType, value: Any) -> Any:
        match expected.kind:
            case "record" if isinstance(value, dict):
                return self._record(expected, value)
            case "map" if isinstance(value, dict):
                return self._map(expected, value)
            case "list" if isinstance(value, list):
                return [self._inner(expected.item, item, index) for index, item in enumerate(value)]
            case "any":
                return self._packed(value) if expected.name == ANY else _plain_json(value)
            case "record":
                _refuse(f"an object with the fields of {expected.name}", value)
            case "map" | "list":
                _refuse("an object" if expected.kind == "map" else "an array", value)
        return _scalar(expected, value)

    def _inner(self, index: int | None, value: Any, step: str | int) -> Any:
        """Check an item or a field. If it does not fit, add `step`, its index or name, to the path in the error."""
        assert index is not None
        try:
            return self._exact(self._types.types[index], value)
        except MismatchError as mismatch:
            mismatch.location.append(step)
            raise

    def _record(self, expected: ValueType, value: dict[str, Any]) -> dict[str, Any]:
        if (fields := self._fields.get(expected.name)) is None:
            by_json_name = {field.json_name or field.name: field for field in expected.fields}
            # The library prefers a JSON name that is also the name of another field.
            fields = self._fields[expected.name] = {field.name: field for field in expected.fields} | by_json_name
        checked = dict(value)
        given: dict[str, str] = {}
        for name, member in value.items():
            if (field := fields.get(name)) is None:
                continue
            if given.setdefault(field.name, name) != name:
                raise MismatchError(f"is the same field as {given[field.name]}: give it once", name)
            if member is not None:
                checked[name] = self._inner(field.type, member, name)
        return checked

    def _map(self, expected: ValueType, value: dict[str, Any]) -> dict[str, Any]:
        assert expected.key is not None
        has_numbers = self._types.types[expected.key].kind == "integer"
        checked = {}
        for text, member in value.items():
            key = str(self._inner(expected.key, text, text)) if has_numbers else text
            if key in checked:
                raise MismatchError(f"is the same key as {key}: give it once", text)
            checked[key] = self._inner(expected.item, member, text)
        return checked

    def _packed(self, value: Any) -> Any:
        """Check an `Any`, which names the type of its message in the field `@type`."""
        if value == {}:
            return value
        if not isinstance(value, dict) or not isinstance(value.get("@type"), str):
            _refuse('an object with a "@type"', value)
        try:
            index = self._types.of_message(value["@type"].rpartition("/")[2])
        except KeyError:
            raise MismatchError(f"the schema does not import {quote(value['@type'])}", "@type") from None
        packed = self._types.types[index]
        if packed.kind == "record":
            return self._record(packed, value)
        if value.keys() != {"@type", "value"}:
            _refuse('an object with only "@type" and "value"', value)
        return value | {"value": self._inner(index, value["value"], "value")}


def _plain_json(value: Any) -> Any:
    """Check a `Value`, which stores every number as a double."""
    if isinstance(value, dict):
        return {name: _plain_json(member) for name, member in value.items()}
    if isinstance(value, list):
        return [_plain_json(item) for item in value]
    return to_float(value, 64) if type(value) in (int, WrittenNumber) else value


def _scalar(expected: ValueType, value: Any) -> Any:
    match expected.kind, value:
        case ("string", str()) | ("boolean", bool()) | ("null", None | "NULL_VALUE"):
            return value
        case "null", _ if type(value) is int and value == 0:
            return value
        case "integer", _:
            return _integer(expected, value)
        case "float", _:
            return _float(expected, value)
        case "enum", _ if value in expected.symbols:
            return value
        case "enum", _ if _is_number(value):
            return _integer(_ENUM_NUMBER, value)
        case "enum", _:
            _refuse(f"one of {quote(expected.symbols)}", value)
        case "bytes", str() if _is_base64(unbroken := value.translate(_WITHOUT_LINE_BREAKS)):
            return unbroken
        case "timestamp" | "duration", _:
            form, example = _TIME_FORMS[expected.kind]
            if not isinstance(value, str) or not form.fullmatch(value):
                _refuse(f"like {example}, with at most 9 digits of a second", value)
            return value
    wanted = {"string": "a string", "boolean": "true or false", "bytes": "bytes in base64", "null": "null"}
    return _refuse(wanted[expected.kind], value)


def _is_number(value: Any) -> bool:
    return type(value) in (int, WrittenNumber, str) and NUMBER_TEXT.fullmatch(str(value)) is not None


def _integer(expected: ValueType, value: Any) -> int:
    assert expected.bits is not None
    lowest = 0 if expected.is_unsigned else -(1 << expected.bits - 1)
    if type(value) is int or _is_number(value):
        number = value if type(value) is int else Decimal(str(value))
        if lowest <= number < lowest + (1 << expected.bits) and number == int(number):
            return int(number)
    return _refuse(f"a whole number of {expected.bits} bits{' without a sign' if expected.is_unsigned else ''}", value)


def _float(expected: ValueType, value: Any) -> float | str:
    assert expected.bits is not None
    if type(value) in (int, WrittenNumber):
        return to_float(value, expected.bits)
    if isinstance(value, str) and _NOT_FINITE.fullmatch(value):
        return value
    if not _is_number(value):
        _refuse("a number", value)
    return to_float(int(value) if _INTEGER_TEXT.fullmatch(value) else WrittenNumber(value), expected.bits)


def _is_base64(text: str) -> bool:
    """Return whether a text is what an encoder of base64 writes, in either alphabet, with or without its padding."""
    standard = text.translate(_URL_SAFE_AS_STANDARD)
    try:
        again = base64.b64encode(base64.b64decode(standard + "==")).decode()
    except ValueError:
        return False
    return standard in (again, again.rstrip("="))


def _refuse(wanted: str, value: Any) -> NoReturn:
    raise MismatchError(f"must be {wanted}, not {quote(value)}")
