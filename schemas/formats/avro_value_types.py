"""Derives the `SchemaTypes` of an Avro schema."""

from typing import Any, Final

from msgspec.structs import replace

from schemas.errors import MismatchError
from schemas.formats.avro_logical_types import is_decimal, is_time
from schemas.formats.avro_types import AvroField, AvroType
from schemas.formats.avro_values import JsonConverter, to_json
from schemas.formats.parsed import compact_json
from schemas.formats.type_table import TypeTable
from schemas.value_types import SchemaTypes, ValueField, ValueType

_SCALARS: Final = {
    "null": ValueType(kind="null"),
    "boolean": ValueType(kind="boolean"),
    "int": ValueType(kind="integer", bits=32),
    "long": ValueType(kind="integer", bits=64),
    "float": ValueType(kind="float", bits=32),
    "double": ValueType(kind="float", bits=64),
    "string": ValueType(kind="string"),
    "bytes": ValueType(kind="bytes"),
    "fixed": ValueType(kind="bytes"),
}
_UUID_BYTES: Final = 16


def avro_value_types(root: AvroType, converter: JsonConverter) -> SchemaTypes:
    """Return the types of a schema. `converter` is that of Kraft's own JSON form."""
    table = TypeTable()

    def index_of(kind: AvroType) -> int:
        if kind.name:
            return table.define(kind, lambda: replace(make(kind), name=kind.name, stored=kind.kind))
        return table.add(replace(make(kind), stored=kind.kind))

    def make(kind: AvroType) -> ValueType:
        match kind.kind:
            case "record":
                fields = (
                    ValueField(name=field.name, type=index_of(field.type), default=_default_of(field, converter))
                    for field in kind.fields
                )
                return ValueType(kind="record", fields=tuple(fields))
            case "union":
                return ValueType(kind="union", branches=tuple(map(index_of, kind.parts)))
            case "array":
                return ValueType(kind="list", item=index_of(kind.parts[0]))
            case "map":
                return ValueType(kind="map", key=index_of(AvroType("string")), item=index_of(kind.parts[0]))
            case "enum":
                return ValueType(kind="enum", symbols=tuple(kind.attributes["symbols"]))
        return _scalar(kind)

    return SchemaTypes(root=index_of(root), messages={}, types=table.types)


def _scalar(kind: AvroType) -> ValueType:
    attributes = kind.attributes
    logical = attributes.get("logicalType")
    size = attributes["size"] if kind.kind == "fixed" else None
    if is_decimal(kind):
        return ValueType(kind="decimal", precision=attributes["precision"], scale=attributes.get("scale", 0), size=size)
    if is_time(kind):
        form, _, unit = attributes["logicalType"].rpartition("-")
        if not form:
            return ValueType(kind="date")
        return ValueType(kind="time" if form == "time" else "timestamp", unit=unit, is_local=form == "local-timestamp")
    if logical == "uuid" and (kind.kind == "string" or size == _UUID_BYTES):
        return ValueType(kind="uuid", size=size)
    return replace(_SCALARS[kind.kind], size=size, format=logical if isinstance(logical, str) else None)


def _default_of(field: AvroField, converter: JsonConverter) -> str | None:
    """Return a field's default in Kraft's JSON form, or None if it has none that fits its type."""
    if "default" not in field.attributes:
        return None
    try:
        return compact_json(to_json(field.type, _as_read(converter.default_of(field)), converter)).decode()
    except (MismatchError, RecursionError, UnicodeEncodeError):
        return None


def _as_read(written: Any) -> Any:
    """Return a value that `AvroPayloads` writes in the form in which it reads it, which differs only for unions."""
    match written:
        case tuple((_, branch)):
            return _as_read(branch)
        case dict():
            return {name: _as_read(member) for name, member in written.items()}
        case list():
            return [_as_read(item) for item in written]
    return written
