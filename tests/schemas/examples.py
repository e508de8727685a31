"""Schemas that several tests use, and their parsing without a node."""

import json

from broker.schemas.worker import ParsedSchemas
from schemas.model import Definition, SchemaFile

PARSED = ParsedSchemas()


def record(*fields, name="Order", **more):
    """An Avro record; a field is `(name, type)` or `(name, type, default)`."""
    keys = ("name", "type", "default")
    return {"type": "record", "name": name, "fields": [dict(zip(keys, one, strict=False)) for one in fields], **more}


def closed(required=(), **properties):
    return {"type": "object", "properties": properties, "required": list(required), "additionalProperties": False}


def proto(body, *imports, syntax="proto3"):
    return f'syntax = "{syntax}";\npackage shop;\n' + "".join(f'import "{name}";\n' for name in imports) + body


def text_of(schema):
    return schema if isinstance(schema, str) and schema.startswith(("syntax", "edition")) else json.dumps(schema)


def parse(kind, schema, **references):
    files = [SchemaFile(name, text_of(one)) for name, one in [*references.items(), ("", schema)]]
    return PARSED[Definition(kind, tuple(files))]


ORDER = record(("id", "long"), ("item", "string"))
ORDER_WITH_NOTE = record(("id", "long"), ("item", "string"), ("note", ["null", "string"], None))
ORDERS = {
    "AVRO": ORDER,
    "JSON": closed(["id"], id={"type": "integer"}, item={"type": "string"}),
    "PROTOBUF": proto("message Order { int32 id = 1; string item = 2; }"),
}
"""Each takes `{"id": 1, "item": "tea"}`."""
ENDLESS_NULLS = {"type": "array", "items": "null"}, b"\x80" * 8 + b"\x20\x00"
"""A schema, and ten bytes that are 2^60 items of it."""
