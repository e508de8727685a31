"""Convert between JSON and the values that `AvroPayloads` reads and writes.

There are two JSON forms. In Kraft's own form, a union is its plain value, bytes are base64, times are ISO 8601, and
decimals are text. The form of the v2 API is Avro's own JSON encoding: a union is `{"branch": value}`, bytes are
Latin-1, and logical types appear as they are stored. In both forms, a writer may name the branch of a union, and may
give a time as its stored number.

Invariant: if JSON that was read from a payload is written again, each union gets the same branch as before. So Kraft's
form also names the branch wherever the plain value would select a different branch.
"""

from __future__ import annotations

import base64
import binascii
import math
from contextlib import suppress
from functools import cached_property
from operator import itemgetter
from typing import Any, Final

from schemas.errors import MismatchError
from schemas.formats.avro_logical_types import from_logical, to_logical
from schemas.formats.avro_types import AvroField, AvroType
from schemas.formats.avro_unions import UnionRules, best_twins, rank_for_number
from schemas.formats.json_numbers import nearest_float, to_float
from schemas.formats.parsed import compact_json, parse_value, quote

_BITS: Final = {"int": 32, "long": 64, "float": 32, "double": 64}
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


def to_json(kind: AvroType, value: Any, converter: JsonConverter) -> Any:
    """Convert a value that `AvroPayloads` has read into JSON, which `converter` turns back into the same value.

    Raise MismatchError if an int or the index of an enum is out of range.
    """
    if "logicalType" in kind.attributes and not converter.is_v2 and (text := to_logical(kind, value)) is not None:
        return text
    match kind.kind:
        case "record":
            return {field.name: to_json(field.type, value[field.name], converter) for field in kind.fields}
        case "union":
            # `AvroPayloads` reads a union as a record with one field, whose name is the index of the branch.
            [(index, inner)] = value.items()
            if inner is None:
                return None
            branch = kind.parts[at := int(index)]
            converted = to_json(branch, inner, converter)
            is_named = converter.is_v2 or (
                (at, type(converted)) in converter.rules[kind].doubtful and not converter.means(kind, at, converted)
            )
            return {branch.label: converted} if is_named else converted
        case "array":
            return [to_json(kind.parts[0], item, converter) for item in value]
        case "map":
            return {key: to_json(kind.parts[0], item, converter) for key, item in value.items()}
        case "enum":
            return _symbol(kind, value)
        case "int" if not -(1 << 31) <= value < 1 << 31:
            raise MismatchError(f"the payload has {value} for an int")
        case "bytes" | "fixed":
            return value.decode("latin-1") if converter.is_v2 else base64.b64encode(value).decode()
        case "float" | "double" if not math.isfinite(value):
            if math.isnan(value):
                return "NaN"
            return "Infinity" if value > 0 else "-Infinity"
        case "float":
            return _shortest(value)
    return value


def column_to_json(kind: AvroType, values: list[Any], converter: JsonConverter) -> list[Any]:
    """Do `to_json` for one or more values, field by field, so that a field that stays as it is costs nearly nothing.

    Records are changed in place.
    """
    if "logicalType" not in kind.attributes:
        if kind.kind in ("string", "long", "boolean", "null"):
            return values
        if kind.kind == "int" and min(values) >= -(1 << 31) and max(values) < 1 << 31:
            return values
        if kind.kind == "double" and all(map(math.isfinite, values)):
            return values
        if kind.kind == "record":
            for field in kind.fields:
                column = list(map(itemgetter(field.name), values))
                if (converted := column_to_json(field.type, column, converter)) is not column:
                    for record, value in zip(values, converted, strict=True):
                        record[field.name] = value
            return values
    return [to_json(kind, value, converter) for value in values]


def _symbol(kind: AvroType, index: int) -> str:
    symbols: list[str] = kind.attributes["symbols"]
    if not 0 <= index < len(symbols):
        raise MismatchError(f"the payload has the index {index} for the enum {kind.name}")
    return symbols[index]


def _shortest(value: float) -> float:
    """Return the number with the fewest digits that is the same 32-bit float: 0.1, not 0.10000000149011612."""
    for digits in (6, 7, 8):
        shorter = float(f"{value:.{digits}g}")
        if nearest_float(shorter, 32) == value:
            return shorter
    return float(f"{value:.9g}")


def octets(kind: AvroType, value: str | bytes, *, is_v2: bool) -> bytes:
    """Return the content of a value of the kind bytes or fixed. Raise MismatchError if it does not fit."""
    if isinstance(value, str):
        try:
            value = value.encode("latin-1") if is_v2 else base64.b64decode(value, validate=True)
        except (binascii.Error, ValueError):
            raise MismatchError(f"must be bytes in {'Latin-1' if is_v2 else 'base64'}") from None
    if kind.kind == "fixed" and len(value) != kind.attributes["size"]:
        raise MismatchError(f"must have {kind.attributes['size']} bytes, not {len(value)}")
    return value


class _RulesByUnion(dict[AvroType, UnionRules]):
    def __missing__(self, union: AvroType) -> UnionRules:
        return self.setdefault(union, UnionRules(union))


class JsonConverter:
    """Converts JSON values to the values that `AvroPayloads` writes.

    Raises MismatchError if a value does not fit, or would be stored changed (C4).
    """

    def __init__(self, names: dict[AvroType, str], *, is_v2: bool) -> None:
        self._names = names
        self.is_v2 = is_v2
        self.rules = _RulesByUnion()

    @cached_property
    def _defaults(self) -> JsonConverter:
        return _DefaultConverter(self._names, is_v2=True)

    def convert(self, kind: AvroType, value: Any) -> Any:
        if not self.is_v2 and "logicalType" in kind.attributes and (plain := from_logical(kind, value)) is not None:
            value = plain
        match kind.kind, value:
            case ("null", None) | ("boolean", bool()) | ("string", str()):
                return value
            case "int" | "long", int() if not isinstance(value, bool):
                if -(1 << _BITS[kind.kind] - 1) <= value < 1 << _BITS[kind.kind] - 1:
                    return value
            case "float" | "double", str() if value in _NOT_FINITE:
                return _NOT_FINITE[value]
            case "float" | "double", int() | float() if not isinstance(value, bool):
                return self._float(value, _BITS[kind.kind])
            case "bytes" | "fixed", str() | bytes():
                return octets(kind, value, is_v2=self.is_v2)
            case "enum", str() if value in kind.attributes["symbols"]:
                return kind.attributes["symbols"].index(value)
            case "array", list():
                return [self._inner(kind.parts[0], element, index) for index, element in enumerate(value)]
            case "map", dict():
                return {key: self._inner(kind.parts[0], member, key) for key, member in value.items()}
            case "record", dict():
                return self._record(kind, value)
            case "union", _:
                at, converted = self._branch(kind, value)
                # A pair of a record's name and a value is fastavro's notation for choosing the branch of a union.
                return f"{self._names[kind]}_{at}", {str(at): converted}
        raise MismatchError(f"must be {_wanted(kind)}, not {quote(value)}")

    def _float(self, number: float, bits: int) -> float:
        return to_float(number, bits)

    def _inner(self, kind: AvroType, value: Any, step: str | int) -> Any:
        """Convert an item or a field. If it does not fit, add `step`, its index or name, to the path in the error."""
        try:
            return self.convert(kind, value)
        except MismatchError as mismatch:
            mismatch.location.append(step)
            raise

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
                try:
                    converted[field.name] = self.default_of(field)
                except MismatchError:
                    raise MismatchError("is missing, and its default does not fit its type", field.name) from None
        return converted

    def default_of(self, field: AvroField) -> Any:
        """Convert a field's default, which a schema has in Avro's own JSON."""
        return self._defaults.convert(field.type, field.attributes["default"])

    def means(self, union: AvroType, at: int, value: Any) -> bool:
        """Return whether `value` would select the union's branch `at` if a client read it as JSON and wrote it back."""
        return self._takes(union, at, parse_value(compact_json(value), is_exact=True))

    def _takes(self, union: AvroType, at: int, value: Any) -> bool:
        """Return whether writing the JSON value `value` selects the union's branch `at`, and keeps the value whole."""
        try:
            chosen = self._branch(union, value)
            if isinstance(value, dict) and value.keys() == {union.parts[at].label}:
                # The object's only key equals the branch's name. If the key were read as that name, the branch would
                # be right but the key would be lost. So the converted values are compared too.
                return chosen == (at, self.convert(union.parts[at], value))
            return chosen[0] == at
        except MismatchError:
            return False

    def _branch(self, union: AvroType, value: Any) -> tuple[int, Any]:
        """Choose the union's branch for a JSON value. Return the branch's index and the converted value."""
        if isinstance(value, dict) and len(value) == 1:
            for at, branch in enumerate(union.parts):
                if branch.label in value:
                    return self._named_branch(union, at, value)
        return self._plain_branch(union, value)

    def _named_branch(self, union: AvroType, at: int, value: dict[str, Any]) -> tuple[int, Any]:
        """Choose the branch for an object whose only key is the name of the branch `at`.

        The key usually selects that branch, but the object may also be a plain map or record with such a key.
        """
        [inner] = value.values()
        try:
            named = at, self.convert(union.parts[at], inner)
        except MismatchError as mismatch:
            return self._plain_branch(union, value, mismatch)
        if not self.is_v2 and any(branch.kind in ("map", "record") for branch in union.parts):
            with suppress(MismatchError):
                plain = self._plain_branch(union, value)
                # The object fits both as a named branch and as a plain map or record. The key counts as a branch's
                # name only if the inner value needs it, because it would not get that branch by itself.
                if self._takes(union, at, inner):
                    return plain
        return named

    def _plain_branch(self, union: AvroType, value: Any, *earlier: MismatchError) -> tuple[int, Any]:
        """Choose the branch that changes the value least. Return the branch's index and the converted value.

        If the value seemed to name a branch but did not fit it, `earlier` has that error, which may then be reported.
        """
        rules = self.rules[union]
        mismatches = list(earlier)
        order = rules.text_order if isinstance(value, str) else range(len(union.parts))
        if isinstance(value, int | float):
            order = sorted(order, key=lambda at: rank_for_number(union.parts[at], value))
        for at in order:
            branch = union.parts[at]
            if branch.kind == "null" and value is not None:
                continue
            try:
                converted = self.convert(branch, value)
            except MismatchError as mismatch:
                mismatches.append(mismatch)
            else:
                return self._best_twin(union, at, value, converted) if branch.kind in rules.twins else (at, converted)
        # No branch fits. The error of the branch that matched furthest into the value is the most specific one.
        deepest = max(mismatches, key=lambda mismatch: len(mismatch.location), default=None)
        if deepest is not None and (deepest.location or len(mismatches) == 1):
            raise deepest
        raise MismatchError(f"must be {_wanted(union)}, not {quote(value)}")

    def _best_twin(self, union: AvroType, first: int, value: Any, converted: Any) -> tuple[int, Any]:
        """Choose among several records, enums or fixed types of a union. Return the index and the converted value.

        `first` is the first branch that accepts `value`, and `converted` is its result. The later branches of the same
        kind are tried too. Raise MismatchError if two branches fit equally well.
        """
        fitting = {union.parts[first]: (first, converted)}
        for at, branch in enumerate(union.parts[first + 1 :], first + 1):
            if branch.kind == union.parts[first].kind:
                with suppress(MismatchError):
                    fitting[branch] = at, self.convert(branch, value)
        best, *others = best_twins(list(fitting), value)
        if others:
            example = f"{{{quote(best.name)}: ...}}"
            raise MismatchError(f"fits both {best.name} and {others[0].name}: name the branch, as in {example}")
        return fitting[best]


class _DefaultConverter(JsonConverter):
    """Converts the defaults of fields. In a union, Avro gives a default the first branch that the default fits."""

    def _float(self, number: float, bits: int) -> float:
        """Round a default that is an integer too, as every reader of Avro does."""
        return to_float(nearest_float(number, bits) or number, bits)

    def _branch(self, union: AvroType, value: Any) -> tuple[int, Any]:
        for at, branch in enumerate(union.parts):
            with suppress(MismatchError):
                return at, self.convert(branch, value)
        return super()._branch(union, value)  # some generators name the branch


def _wanted(kind: AvroType) -> str:
    if kind.kind == "union":
        return " or ".join(branch.label for branch in kind.parts[:10]) or "nothing"
    if kind.kind == "enum":
        return f"one of {quote(kind.attributes['symbols'])}"
    return _WANTED.get(kind.kind, "a string" if kind.kind in ("bytes", "fixed") else "an object")
