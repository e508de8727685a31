"""Converts the cells of a CSV file to the types that a schema declares for their columns. The module is pure.

It only chooses the JSON that a cell becomes, and a node then encodes that JSON. A cell that does not fit its type
therefore stays text here, and the node's refusal explains the problem. The module refuses a number that countries read
differently, such as 1,234.
"""

import re
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec

from cli.records.inputs.needed_options import RefusedValueError
from cli.records.inputs.time_cells import TIME_TYPES, time_count
from schemas.value_types import SchemaTypes, ValueType

Kinds = frozenset[str]
"""The types that a field may hold, named as in JSON Schema: null, boolean, integer, number, string, array, object.

There are extra types: the keys of `TIME_TYPES`, and these three.
- `formatted` is text that can't be empty or have blanks around it, such as the name of an enum's value.
- `filled` is text that keeps its blanks, but for which an empty cell is no value.
- `absent` says that a stored record may lack the field, as an empty cell then means.
"""

_NESTED: Final = frozenset({"array", "object"})
_NUMBERS: Final = frozenset({"integer", "number"})
_TEXTS: Final = frozenset({"string", "formatted", "filled"})
_KINDS: Final = {
    **{name: name for name in ("null", "boolean", "integer")},
    **dict.fromkeys(("float", "decimal"), "number"),
    **dict.fromkeys(("string", "bytes", "any"), "string"),
    **dict.fromkeys(("uuid", "enum", "duration", "timestamp"), "formatted"),
    **dict.fromkeys(("record", "map"), "object"),
    "list": "array",
}
_FORMATS_WITHOUT_BLANKS: Final = frozenset({"date", "time", "date-time", "duration", "uuid", "email", "uri"})
_TRUTHS: Final = {"true": True, "t": True, "yes": True, "1": True, "false": False, "f": False, "no": False, "0": False}
_NUMBER: Final = re.compile(r"([+-]?)(?=\.?\d)0*(\d*)(?:\.(\d*))?([eE][+-]?\d+)?", re.ASCII)
_GROUPED: Final = re.compile(r"[+-]?[1-9]\d{0,2}(_\d{3})+(\.\d*)?", re.ASCII)


class CellTypes(NamedTuple):
    whole: Kinds
    """The types of the schema as a whole. They apply to a key, which is a single cell and not a row of fields."""
    fields: dict[str, Kinds]
    others: Kinds
    """The types of a column that is not in `fields`. Without any, the schema has no place for such a column."""
    optional: frozenset[str]
    """The fields that a stored record may lack."""


def cell_types(types: SchemaTypes) -> CellTypes:
    """Return the types that a CSV cell may take for each field of a schema."""
    fields: dict[str, Kinds] = {}
    others: Kinds = frozenset()
    optional = set()
    for root in types.choices(types.root):
        if root.kind in ("record", "map") and root.item is not None:
            others |= _kinds_at(types, root.item)
        for field in root.fields:
            kinds = _kinds_at(types, field.type)
            if field.is_optional and field.number is not None:  # in JSON Schema, nearly every property is optional
                kinds |= {"absent"}
            if field.is_optional:
                optional.add(field.name)
            for name in (field.name, field.json_name or field.name):
                fields[name] = fields.get(name, frozenset()) | kinds
    return CellTypes(_kinds_at(types, types.root), fields, others, frozenset(optional))


def _kinds_at(types: SchemaTypes, index: int) -> Kinds:
    return frozenset().union(*map(_kinds_of, types.choices(index)))


def _kinds_of(value_type: ValueType) -> set[str]:
    match value_type:
        case ValueType(kind="date"):
            return {"date"}
        case ValueType(kind="time" | "timestamp", stored="int" | "long"):
            return {f"{'local-' if value_type.is_local else ''}{value_type.kind}-{value_type.unit}"}
        case ValueType(kind="any", stored="message"):
            return {*_NESTED, "filled"}
        case ValueType(kind="bytes", stored="fixed"):
            return {"formatted"}
        case ValueType(kind="string", stored=None, format=str(name)):
            return {"formatted" if name in _FORMATS_WITHOUT_BLANKS else "filled"}
        case ValueType(kind="enum") if any(not symbol or symbol != symbol.strip() for symbol in value_type.symbols):
            return {"string"}
    return {_KINDS[value_type.kind]}


class AmbiguousNumberError(RefusedValueError, ValueError):
    """Countries read a number differently, and no decimal mark was named."""


def typed_cell(
    cell: str,
    kinds: Kinds,
    *,
    decimal: str | None,
    doubts_points: bool,
    time_numbers: str | None = None,
    is_empty_text: bool = False,
) -> Any:
    """Convert a CSV cell to the value that msgspec encodes as its JSON, given the types `kinds` that its field allows.

    The result UNSET means that the field is left out, so that it gets its default. `decimal` is the decimal mark, if
    the user has named one. `doubts_points` says that the file may come from a country where 1.234 means 1234.
    `time_numbers` says what a number means in a field for times. `is_empty_text` says that the file has another way
    to write null than this empty cell. Raise ValueError for a number that is ambiguous.
    """
    text = cell.strip()
    if "string" in kinds and (cell or is_empty_text or not kinds & {"null", "absent"}):
        return cell
    if "filled" in kinds and not text and (cell or (is_empty_text and "object" not in kinds)):
        return cell
    if not text:
        return None if "null" in kinds and "absent" not in kinds else msgspec.UNSET
    doubts_points = doubts_points or "number" not in kinds  # as a whole number, 1.000 is one or a thousand
    if kinds & _NUMBERS:
        if number := number_in(text, decimal, doubts_points=doubts_points):
            # pandas writes whole numbers as 7.0 in a column that has gaps.
            return msgspec.Raw(number if "number" in kinds else re.sub(r"\.0+$", "", number))
        if _NUMBER.fullmatch(text) and not kinds & _TEXTS:  # a node would read this text as a number
            raise ValueError(f"with --decimal {decimal} a point can only group thousands, unlike in {text[:60]}")
    if (time_types := kinds.intersection(TIME_TYPES)) and (number := number_in(text, decimal, doubts_points=False)):
        return time_count(re.sub(r"\.0+$", "", number), max(time_types), time_numbers)
    return _other_than_number(cell, kinds)


def may_be_thousands(cell: str, kinds: Kinds) -> bool:
    """Return whether `typed_cell` reads a cell as a fraction, although its point may group thousands, as in 1.234."""
    return "number" in kinds and "string" not in kinds and bool(_GROUPED.fullmatch(cell.strip().replace(".", "_")))


def _other_than_number(cell: str, kinds: Kinds) -> Any:
    text = cell.strip()
    if "boolean" in kinds and text.lower() in _TRUTHS:
        return _TRUTHS[text.lower()]
    if kinds & _NESTED and text[0] in "[{":
        with suppress(msgspec.DecodeError, RecursionError):
            return msgspec.Raw(msgspec.json.format(text, indent=-1))
    return cell if "filled" in kinds else text


def number_in(text: str, decimal: str | None, *, doubts_points: bool) -> str | None:
    """Return the number in JSON's spelling with all its digits, or None if the text is not a number.

    Raise ValueError if `decimal` is None and the number's commas or points are ambiguous.
    """
    # The code below uses an underscore for the thousands separator, so the input must not have any.
    if "_" in text:
        return None
    if decimal is None:
        has_comma = "," in text and _NUMBER.fullmatch(text.replace(",", "").replace(".", ""))
        if has_comma or ((doubts_points or text.count(".") > 1) and _GROUPED.fullmatch(text.replace(".", "_"))):
            raise AmbiguousNumberError(
                f"countries read {text[:60]} differently: add --decimal , or --decimal . for its mark",
                needed_options=["--decimal ,", "--decimal ."],
            )
    else:
        text = text.translate({ord(mark): "_" for mark in ".,' \xa0\u202f"} | {ord(decimal): "."})
        text = text.replace("_", "") if _GROUPED.fullmatch(text) else text
    if (parts := _NUMBER.fullmatch(text)) is None:
        return None
    sign, whole, fraction, exponent = parts.groups("")
    return f"{sign.strip('+')}{whole or 0}{'.' if fraction else ''}{fraction}{exponent}"
