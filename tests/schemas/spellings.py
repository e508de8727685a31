"""Schemas that libraries print in another way than they were written, each with such a print."""

import json

from tests.schemas.examples import proto, record


def with_field(kind, **attributes):
    return json.dumps({**record(namespace="shop"), "fields": [{"name": "items", "type": kind, **attributes}]})


def proto2(body, *imports):
    return proto(body, *imports, syntax="proto2")


LIST = {"type": "array", "items": "string"}
SIZE = {"type": "enum", "name": "Size", "symbols": ["S", "L"]}
OPTIONS = """message Rule { optional int32 low = 1; optional int32 high = 2; }
extend google.protobuf.FieldOptions { optional Rule rule = 50001; optional bool secret = 50002; }"""
OF_CONFLUENT = 'syntax = "proto3"; package io.confluent; import "confluent/meta.proto";'
DESCRIPTOR = "google/protobuf/descriptor.proto"

AVRO = {
    "a name on an array": (with_field({**LIST, "name": "item", "namespace": "a"}), with_field(LIST)),
    "the usual order": (with_field("int", order="ascending"), with_field("int")),
    "an order in capitals": (with_field("int", order="IGNORE"), with_field("int", order="ignore")),
    "no aliases": (with_field({**SIZE, "aliases": []}, aliases=[]), with_field(SIZE)),
    "repeated aliases": (with_field("int", aliases=["b", "a", "b"]), with_field("int", aliases=["a", "b"])),
    "null for a doc": (with_field({**SIZE, "doc": None, "default": None}, doc=None), with_field(SIZE)),
    "keywords of other types": (with_field({"type": "string", "doc": "a", "size": 3}), with_field("string")),
    "a number as text": (with_field("double", default="1.5"), with_field("double", default=1.5)),
    "an alias without a namespace": (with_field({**SIZE, "aliases": [".A"]}), with_field({**SIZE, "aliases": ["A"]})),
    "a whole number": (with_field(["float", "null"], default=1), with_field(["float", "null"], default=1.0)),
}
PROTOBUF = {
    "a message before a map": (
        proto("message A { message Item {} Item first = 1; map<string, Item> b = 3; map<int32, bool> a = 2; }"),
        proto("message A { Item first = 1; map<int32, bool> a = 2; map<string, Item> b = 3; message Item {} }"),
    ),
    "a group before a map": (
        proto2("message A { message Item {} optional group Part = 1 {} map<string, Item> items = 2; }"),
        proto2("message A { map<string, Item> items = 2; optional group Part = 1 {} message Item {} }"),
    ),
    "a map of a dynamic message": (
        proto("message A { map<string, bool> tags = 1; }"),
        proto("""message A { repeated tagsEntry tags = 1;
            message tagsEntry { option map_entry = true; string key = 1; bool value = 2; } }"""),
    ),
    "an option of Confluent": (
        f'{OF_CONFLUENT} option (.confluent.file_meta).doc = "a";',
        f'{OF_CONFLUENT} option (confluent.file_meta).doc = "a";',
    ),
    "an rpc with braces": (
        proto("message A {} service Shop { rpc Pay(A) returns (A) {} }"),
        proto("message A {} service Shop { rpc Pay(A) returns (A); }"),
    ),
    "numbers out of order": (
        proto2("""message A { reserved 9, 3 to 4; reserved "b", "a"; extensions 200, 100; }
            enum Size { S = 0; L = 2; M = 1; } extend A { optional int32 y = 200; optional int32 x = 100; }"""),
        proto2("""message A { reserved 3 to 4; reserved 9; reserved "a", "b"; extensions 100; extensions 200; }
            enum Size { S = 0; M = 1; L = 2; } extend A { optional int32 x = 100; optional int32 y = 200; }"""),
    ),
    "options in pieces": (
        proto2(
            f"{OPTIONS} message A {{ optional int32 a = 1 [(secret) = true, (rule).high = 2, (rule).low = 1]; }}",
            DESCRIPTOR,
        ),
        proto2(
            f"{OPTIONS} message A {{ optional int32 a = 1 [(rule) = {{ low: 1 high: 2 }}, (secret) = true]; }}",
            DESCRIPTOR,
        ),
    ),
}
