"""Converts between JSON and the values of `AvroPayloads`.

In our JSON a union is its plain value, bytes are base64, times are ISO 8601 and decimals are text. In that of v2, which
is Avro's own, a union is `{"branch": value}`, bytes are Latin-1, and logical types are what they are stored as. A
writer may always name the branch, and give a time as its number.
"""

import base64
import binascii
import math
import struct
import sys
from typing import Any, Final

from schemas.errors import MismatchError
from schemas.formats.avro_logical_types import from_logical, to_logical
from schemas.formats.avro_types import AvroType
from schemas.formats.parsed import quote

_BITS: Final = {"int": 32, "long": 64}
_NOT_FINITE: Final = {"NaN": math.nan, "Infinity": math.inf, "-Infinity": -math.inf}
_WANTED: Final = {
    "null": "null",
    "boolean": "true or false",
    "int": "a whole number of 32 bits",
    "long": "a whole number of 64 bits",
    "float": "a number that fits into 32 bits",
    "double": "a number",
    "string": "a string",
    "array": "an array",
}


def to_json(kind: AvroType, value: Any, *, is_v2: bool) -> Any:  # noqa: C901, PLR0911 - a line for each kind of type
    """Convert what was read; raises MismatchError."""
    if not is_v2 and "logicalType" in kind.attributes and (text := to_logical(kind, value)) is not None:
        return text
    match kind.kind:
        case "record":
            return {field.name: to_json(field.type, value[field.name], is_v2=is_v2) for field in kind.fields}
        case "union":
            [(index, inner)] = value.items()
            branch = kind.parts[int(index)]
            converted = to_json(branch, inner, is_v2=is_v2)
            return {branch.label: converted} if is_v2 and branch.kind != "null" else converted
        case "array":
            return [to_json(kind.parts[0], one, is_v2=is_v2) for one in value]
        case "map":
            return {key: to_json(kind.parts[0], one, is_v2=is_v2) for key, one in value.items()}
        case "enum":
            return _symbol(kind, value)
        case "int" if not -(1 << 31) <= value < 1 << 31:
            raise MismatchError(f"the payload has {value} for an int")
        case "bytes" | "fixed":
            return value.decode("latin-1") if is_v2 else base64.b64encode(value).decode()
        case "float" | "double" if not math.isfinite(value):
            return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
        case "float":
            return _shortest(value)
    return value


def _symbol(kind: AvroType, index: int) -> str:
    symbols: list[str] = kind.attributes["symbols"]
    if not 0 <= index < len(symbols):
        raise MismatchError(f"the payload has the index {index} for the enum {kind.name}")
    return symbols[index]


def _shortest(value: float) -> float:
    """The number with the fewest digits that is the same in 32 bits: 0.1, not 0.10000000149011612."""
    for digits in (6, 7, 8):
        shorter = float(f"{value:.{digits}g}")
        if _fits_float(shorter) and struct.pack("<f", shorter) == struct.pack("<f", value):
            return shorter
    return float(f"{value:.9g}")


def _fits_float(value: float) -> bool:
    try:
        struct.pack("<f", value)
    except OverflowError:
        return False
    return True


class JsonConverter:
    """Converts JSON to what fastavro writes; raises MismatchError."""

    def __init__(self, names: dict[AvroType, str], *, is_v2: bool) -> None:
        self._names = names
        self._is_v2 = is_v2

    def convert(self, kind: AvroType, value: Any) -> Any:  # noqa: C901, PLR0911, PLR0912 - a line for each kind of type
        if not self._is_v2 and "logicalType" in kind.attributes and (plain := from_logical(kind, value)) is not None:
            value = plain
        match kind.kind, value:
            case ("null", None) | ("boolean", bool()) | ("string", str()):
                return value
            case "int" | "long", int() if not isinstance(value, bool):
                if -(1 << _BITS[kind.kind] - 1) <= value < 1 << _BITS[kind.kind] - 1:
                    return value
            case "float" | "double", str() if value in _NOT_FINITE:
                return _NOT_FINITE[value]
            case "float" | "double", int() | float() if (
                not isinstance(value, bool) and abs(value) <= sys.float_info.max
            ):
                if kind.kind == "double" or _fits_float(value):
                    return float(value)
            case "bytes" | "fixed", str() | bytes():
                return self._octets(kind, value)
            case "enum", str() if value in kind.attributes["symbols"]:
                return kind.attributes["symbols"].index(value)
            case "array", list():
                return [self._inner(kind.parts[0], one, index) for index, one in enumerate(value)]
            case "map", dict():
                return {key: self._inner(kind.parts[0], one, key) for key, one in value.items()}
            case "record", dict():
                return self._record(kind, value)
            case "union", _:
                return self._branch(kind, value)
        raise MismatchError(f"must be {_wanted(kind)}, not {quote(value)}")

    def _inner(self, kind: AvroType, value: Any, step: str | int) -> Any:
        try:
            return self.convert(kind, value)
        except MismatchError as mismatch:
            mismatch.place.append(step)
            raise

    def _octets(self, kind: AvroType, value: str | bytes) -> bytes:
        if isinstance(value, str):
            try:
                value = value.encode("latin-1") if self._is_v2 else base64.b64decode(value, validate=True)
            except (binascii.Error, ValueError):
                raise MismatchError(f"must be bytes in {'Latin-1' if self._is_v2 else 'base64'}") from None
        if kind.kind == "fixed" and len(value) != kind.attributes["size"]:
            raise MismatchError(f"must have {kind.attributes['size']} bytes, not {len(value)}")
        return value

    def _record(self, kind: AvroType, value: dict[str, Any]) -> dict[str, Any]:
        if unknown := value.keys() - {field.name for field in kind.fields}:
            raise MismatchError(f"is not a field of {kind.name}", min(unknown))
        converted = {}
        for field in kind.fields:
            if field.name in value:
                converted[field.name] = self._inner(field.type, value[field.name], field.name)
            elif "default" not in field.attributes:
                raise MismatchError("is missing, and has no default", field.name)
            else:
                try:  # a schema has its defaults in Avro's own JSON
                    converted[field.name] = JsonConverter(self._names, is_v2=True).convert(
                        field.type, field.attributes["default"]
                    )
                except MismatchError:
                    raise MismatchError("is missing, and its default does not fit its type", field.name) from None
        return converted

    def _branch(self, union: AvroType, value: Any) -> tuple[str, dict[str, Any]]:
        """Choose the branch that the value names, else the first that it fits, or that keeps most of a number."""
        plain = [(at, value) for at in range(len(union.parts))]
        if isinstance(value, int | float):
            plain.sort(key=lambda one: _rank(union.parts[one[0]], value))
        named = []
        if isinstance(value, dict) and len(value) == 1:
            named = [(at, value[one.label]) for at, one in enumerate(union.parts) if one.label in value]
        mismatches = []
        for at, inner in named + plain if self._is_v2 else plain + named:
            try:
                return f"{self._names[union]}_{at}", {str(at): self.convert(union.parts[at], inner)}
            except MismatchError as mismatch:
                if union.parts[at].kind != "null":
                    mismatches.append(mismatch)
        deepest = max(mismatches, key=lambda mismatch: len(mismatch.place), default=None)
        if deepest is not None and (deepest.place or len(mismatches) == 1):
            raise deepest
        raise MismatchError(f"must be {_wanted(union)}, not {quote(value)}")


def _rank(branch: AvroType, number: float) -> int:
    """Whole numbers come first, and last the branches that may round this number."""
    if branch.kind == "double":
        text = str(number)
        return 2 if len(text) > sys.float_info.dig and text != repr(float(text)) else 1
    if branch.kind in _BITS and "logicalType" not in branch.attributes:
        return 0
    return 3 if branch.kind == "float" else 1


def _wanted(kind: AvroType) -> str:
    if kind.kind == "union":
        return " or ".join(one.label for one in kind.parts[:10]) or "nothing"
    if kind.kind == "enum":
        return f"one of {quote(kind.attributes['symbols'])}"
    return _WANTED.get(kind.kind, "a string" if kind.kind in ("bytes", "fixed") else "an object")
