"""The normal form of an Avro schema: what remains when a library has parsed the schema and printed it again.

Java's library, for example, leaves out `"order":"ascending"`, an empty list of aliases and the name of an array. A
generated class also writes out the types that the registered text only refers to. So this form is made from the parsed
types, and not from the text. It keeps all defaults, logical types and other properties.
"""

import struct
from contextlib import suppress
from typing import Any, Final

from schemas.formats.avro_types import AvroField, AvroType
from schemas.formats.parsed import canonical_json, with_whole_numbers

_KEYWORDS_OF_TYPES: Final = frozenset(
    {"type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"}
)
"""The attribute names that Avro reserves in a type. They never count as custom properties.

If a type has one that means nothing for it, such as `size` in a record, the normal form leaves it out, as Java does.
"""
_KEYWORDS_OF_FIELDS: Final = frozenset({"type", "name", "doc", "aliases", "order", "default"})


def normal_form(root: AvroType) -> bytes:
    """Return the normal form of the schema whose top-level type is `root`.

    The form describes each named type once, in a table, so it does not matter where the text has defined the type.
    """
    named: dict[str, Any] = {}
    waiting: list[AvroType] = []

    def use(avro_type: AvroType) -> Any:
        if not avro_type.name:
            properties = _properties(avro_type.attributes, _KEYWORDS_OF_TYPES)
            return [avro_type.kind, properties, [use(part) for part in avro_type.parts]]
        waiting.append(avro_type)
        return avro_type.name

    root_form = use(root)
    while waiting:
        if (avro_type := waiting.pop()).name not in named:
            fields = [[use(field.type), _describe_field(field)] for field in avro_type.fields]
            named[avro_type.name] = [_describe_named_type(avro_type), fields]
    return canonical_json([root_form, named])


def _describe_named_type(avro_type: AvroType) -> dict[str, Any]:
    attributes = avro_type.attributes
    described = _properties(attributes, _KEYWORDS_OF_TYPES) | _doc_and_aliases(attributes) | {"type": avro_type.kind}
    if namespace := avro_type.name.rpartition(".")[0]:  # Java prints the alias `.Old` as `Old`
        described["aliases"] = sorted({name if "." in name else f"{namespace}.{name}" for name in described["aliases"]})
    if avro_type.kind == "enum":
        described |= {"symbols": attributes["symbols"], "default": attributes.get("default")}
    elif avro_type.kind == "fixed":
        described |= {"size": attributes["size"], "doc": ""}  # Python's library does not print the doc of a fixed
    return described


def _describe_field(field: AvroField) -> dict[str, Any]:
    attributes = field.attributes
    described = _properties(attributes, _KEYWORDS_OF_FIELDS) | _doc_and_aliases(attributes)
    described |= {"name": field.name, "order": str(attributes.get("order", "ascending")).lower()}
    if "default" in attributes:
        described["default"] = _normal_default(field.type, attributes["default"])
    return described


def _properties(attributes: dict[str, Any], keywords: frozenset[str]) -> dict[str, Any]:
    implied = {"scale": 0} if attributes.get("logicalType") == "decimal" else {}
    return implied | {key: with_whole_numbers(value) for key, value in attributes.items() if key not in keywords}


def _doc_and_aliases(attributes: dict[str, Any]) -> dict[str, Any]:
    doc = attributes.get("doc")
    return {"doc": doc if isinstance(doc, str) else "", "aliases": sorted(set(attributes.get("aliases") or ()))}


def _normal_default(avro_type: AvroType, value: Any) -> Any:
    """Return a field's default with one spelling for each float and double in it.

    This is needed because libraries turn `1` and `"1"` into `1.0` when they print a schema, or the reverse.
    """
    kind = avro_type.kind
    if kind == "union" and avro_type.parts and not isinstance(value, str):  # a text may be meant for a later branch
        return _normal_default(avro_type.parts[0], value)
    if kind == "array" and isinstance(value, list):
        return [_normal_default(avro_type.parts[0], item) for item in value]
    if kind == "map" and isinstance(value, dict):
        return {key: _normal_default(avro_type.parts[0], item) for key, item in value.items()}
    if kind == "record" and isinstance(value, dict):
        types = {field.name: field.type for field in avro_type.fields}
        return {key: _normal_default(types[key], item) if key in types else item for key, item in value.items()}
    if kind in ("float", "double") and type(value) in (int, float, str):
        with suppress(ValueError, OverflowError):
            return struct.unpack("f", struct.pack("f", float(value)))[0] if kind == "float" else float(value)
    return value
