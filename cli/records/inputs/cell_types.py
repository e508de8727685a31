"""Converts the cells of a CSV file to the types that a schema declares for their columns. The module is pure.

It only chooses the JSON that a cell becomes, and a node then encodes that JSON. A cell that does not fit its type
therefore stays text here, and the node's refusal explains the problem. The module refuses a number that countries read
differently, such as 1,234.
"""

import re
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec

from cli.records.inputs.time_cells import TIME_TYPES, time_count

Kinds = frozenset[str]
"""The types that a field may hold, named as in JSON Schema: null, boolean, integer, number, string, array, object.

The extra type `formatted` is text that can't be empty, such as the name of an enum's value. The keys of
`TIME_TYPES` are extra types too.
"""

_FORMATTED: Final = frozenset({"formatted"})
_NESTED: Final = frozenset({"array", "object"})
_AVRO_KINDS: Final = {
    **{name: name for name in ("null", "boolean", "array")},
    **dict.fromkeys(("string", "bytes"), "string"),
    **dict.fromkeys(("int", "long"), "integer"),
    **dict.fromkeys(("float", "double", "decimal"), "number"),
    **dict.fromkeys(("record", "map"), "object"),
    **dict.fromkeys(("uuid", "enum"), "formatted"),
    **{name: name for name in TIME_TYPES},
}
_PROTOBUF_KINDS: Final = {
    "bool": "boolean",
    **dict.fromkeys(("string", "bytes"), "string"),
    **dict.fromkeys(("float", "double"), "number"),
    **{f"{name}{bits}": "integer" for name in ("int", "uint", "sint", "fixed", "sfixed") for bits in (32, 64)},
}
_PROTOBUF_NOISE: Final = re.compile(r"""//[^\n]*|/\*.*?\*/|"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'""", re.DOTALL)
_PROTOBUF_PART: Final = re.compile(
    r"(?:\b(?P<block>message|oneof)\s+\w+\s*)?\{|\}"
    r"|(?P<repeated>\brepeated\s+)?(?P<type>[\w.]+\s|>)\s*(?P<name>\w+)\s*=\s*\d"
)
_TRUTHS: Final = {"true": True, "t": True, "yes": True, "1": True, "false": False, "f": False, "no": False, "0": False}
_NUMBER: Final = re.compile(r"([+-]?)(?=\.?\d)0*(\d*)(?:\.(\d*))?([eE][+-]?\d+)?", re.ASCII)
_GROUPED: Final = re.compile(r"[+-]?[1-9]\d{0,2}(_\d{3})+(\.\d*)?", re.ASCII)
_REFERENCES_MAX: Final = 20


class CellTypes(NamedTuple):
    whole: Kinds
    """The types of the schema as a whole. They apply to a key, which is a single cell and not a row of fields."""
    fields: dict[str, Kinds]


def cell_types(schema_type: str, text: str) -> CellTypes:
    """Return the types that a CSV cell may take for each field of a schema. The schema is known to be valid."""
    if schema_type == "PROTOBUF":
        return CellTypes(_NESTED, _protobuf_fields(text))
    schema = msgspec.json.decode(text)
    if schema_type == "AVRO":
        fields = schema.get("fields", ()) if isinstance(schema, dict) else ()
        return CellTypes(_avro_kinds(schema), {field["name"]: _avro_kinds(field["type"]) for field in fields})
    properties = [pair for part in _json_parts(schema, schema) for pair in part.get("properties", {}).items()]
    kinds: dict[str, Kinds] = {}
    for name, field in properties:
        kinds[name] = kinds.get(name, frozenset()) | _json_kinds(field, schema)
    return CellTypes(_json_kinds(schema, schema), kinds)


def _avro_kinds(schema: Any) -> Kinds:
    if isinstance(schema, list):
        return frozenset().union(*map(_avro_kinds, schema))
    if isinstance(schema, dict):
        logical = schema.get("logicalType")
        return _avro_kinds(logical if isinstance(logical, str) and logical in _AVRO_KINDS else schema["type"])
    return frozenset({_AVRO_KINDS[schema]}) if schema in _AVRO_KINDS else _NESTED | _FORMATTED


def _json_parts(schema: Any, root: Any) -> list[dict[str, Any]]:
    """Return a JSON Schema and its parts: the schemas in allOf, anyOf and oneOf, and the targets of local `$ref`s."""
    parts = []
    waiting = [schema]
    references = 0
    while waiting:
        if not isinstance(part := waiting.pop(), dict):
            continue
        parts.append(part)
        waiting += [inner for word in ("allOf", "anyOf", "oneOf") for inner in part.get(word, ())]
        if part.get("$ref", "").startswith("#/") and (references := references + 1) <= _REFERENCES_MAX:
            target = root
            for name in part["$ref"].split("/")[1:]:
                target = target.get(name) if isinstance(target, dict) else None
            waiting.append(target)
    return parts


def _json_kinds(schema: Any, root: Any) -> Kinds:
    names = {bool: "boolean", int: "integer", float: "number", str: "string", type(None): "null"}
    kinds: set[str] = set()
    for part in _json_parts(schema, root):
        declared = part.get("type", [])
        own = {declared} if isinstance(declared, str) else set(declared)
        choices = [part["const"]] if "const" in part else part.get("enum", [])
        own |= {names.get(type(choice), "object") for choice in choices}
        is_formatted = "format" in part or "enum" in part
        kinds |= {"formatted" if kind == "string" and is_formatted else kind for kind in own}
    return frozenset(kinds or {"string"})


def _protobuf_fields(text: str) -> dict[str, Kinds]:
    """Return the types of the fields of the .proto file's first message, as which the node encodes the JSON."""
    fields: dict[str, Kinds] = {}
    blocks: list[str | None] = []
    for part in _PROTOBUF_PART.finditer(_PROTOBUF_NOISE.sub(" ", text)):
        if part[0].endswith("{"):
            blocks.append(part["block"])
        elif part[0] == "}":
            if blocks == ["message"]:
                break
            blocks.pop()
        elif blocks in (["message"], ["message", "oneof"]):
            name = part["type"].strip().replace("google.protobuf.BoolValue", "bool")
            kind = None if part["repeated"] else _PROTOBUF_KINDS.get(name)
            fields[part["name"]] = _NESTED | _FORMATTED if kind is None else frozenset({kind})
    return fields


def typed_cell(
    cell: str, kinds: Kinds, *, decimal: str | None, doubts_points: bool, time_numbers: str | None = None
) -> Any:
    """Convert a CSV cell to the value that msgspec encodes as its JSON, given the types `kinds` that its field allows.

    The result UNSET means that the field is left out, so that it gets its default. `decimal` is the decimal mark, if
    the user has named one. `doubts_points` says that the file may come from a country where 1.234 means 1234.
    `time_numbers` says what a number means in a field for times. Raise ValueError for a number that is ambiguous.
    """
    text = cell.strip()
    if "string" in kinds and (cell or "null" not in kinds):
        return cell
    if not text:
        return None if "null" in kinds else msgspec.UNSET
    doubts_points = doubts_points or "number" not in kinds  # as a whole number, 1.000 is one or a thousand
    if kinds & {"integer", "number"} and (number := _number(text, decimal, doubts_points=doubts_points)):
        # pandas writes whole numbers as 7.0 in a column that has gaps.
        return msgspec.Raw(number if "number" in kinds else re.sub(r"\.0+$", "", number))
    if (time_types := kinds.intersection(TIME_TYPES)) and (number := _number(text, decimal, doubts_points=False)):
        return time_count(re.sub(r"\.0+$", "", number), max(time_types), time_numbers)
    return _other_than_number(text, kinds)


def _other_than_number(text: str, kinds: Kinds) -> Any:
    if "boolean" in kinds and text.lower() in _TRUTHS:
        return _TRUTHS[text.lower()]
    if kinds & _NESTED and text[0] in "[{":
        with suppress(msgspec.DecodeError, RecursionError):
            return msgspec.Raw(msgspec.json.format(text, indent=-1))
    return text


def _number(text: str, decimal: str | None, *, doubts_points: bool) -> str | None:
    """Return the number in JSON's spelling with all its digits, or None if the text is not a number.

    Raise ValueError if `decimal` is None and the number's commas or points are ambiguous.
    """
    # The code below uses an underscore for the thousands separator, so the input must not have any.
    if "_" in text:
        return None
    if decimal is None:
        has_comma = "," in text and _NUMBER.fullmatch(text.replace(",", "").replace(".", ""))
        if has_comma or (doubts_points and _GROUPED.fullmatch(text.replace(".", "_"))):
            raise ValueError(f"countries read {text[:60]} differently: add --decimal , or --decimal . for its mark")
    else:
        text = text.translate({ord(mark): "_" for mark in ".,' \xa0\u202f"} | {ord(decimal): "."})
        text = text.replace("_", "") if _GROUPED.fullmatch(text) else text
    if (parts := _NUMBER.fullmatch(text)) is None:
        return None
    sign, whole, fraction, exponent = parts.groups("")
    return f"{sign.strip('+')}{whole or 0}{'.' if fraction else ''}{fraction}{exponent}"
