"""Protobuf: a text and its descriptor are one schema; the rules of compatibility; payloads and their JSON."""

import base64
import json
import random

import pytest
from google.protobuf import descriptor_pb2, struct_pb2, type_pb2
from google.type import datetime_pb2

from schemas.errors import MismatchError, RegistryError
from schemas.model import BUILT_IN_FILES, Definition, SchemaFile
from tests.schemas.examples import PARSED, parse, proto

TEXTS = [
    proto(
        """
        option java_package = "a\\"b\\né";
        message Order {
          message First {
            enum Size { option allow_alias = true; S = 0; T = 0 [deprecated = true]; reserved 5 to max; }
          }
          map<string, First> by_name = 3;
          message Second { reserved 2, 4 to 6; reserved "old"; }
          oneof paid { string card = 5 [json_name = "Card"]; Second cash = 4; }
          optional google.protobuf.Timestamp paid_at = 1
            [(confluent.field_meta) = { tags: ["PII"] params: [{key: "a"}] }];
          repeated confluent.type.Decimal prices = 2;
          google.type.Date day = 9;
        }
        service Shop {
          rpc Buy(stream Order) returns (Order) { option deprecated = true; }
          rpc Ask(Order) returns (Order);
        }
        """,
        *(
            "google/protobuf/timestamp.proto",
            "confluent/meta.proto",
            "confluent/type/decimal.proto",
            "google/type/date.proto",
        ),
    ),
    proto(
        """
        extend google.protobuf.MessageOptions { optional double weight = 50000; }
        message Order {
          option (weight) = 1.5;
          required bytes raw = 1 [default = "\\001\\"a"];
          optional string note = 2 [default = "é\\n"];
          optional float share = 3 [default = -inf];
          repeated group Part = 4 { optional int32 count = 1 [default = -1]; }
          extensions 100 to max;
        }
        extend Order { repeated int32 more = 100 [packed = true]; }
        """,
        "google/protobuf/descriptor.proto",
        syntax="proto2",
    ),
    'edition = "2023"; message Order { int32 id = 1 [features.field_presence = IMPLICIT]; reserved old; }',
]


def protobuf(text, **references):
    return parse("PROTOBUF", text, **references)


def from_descriptor(data):
    return PARSED[Definition("PROTOBUF", (SchemaFile("", base64.b64encode(data).decode()),))]


@pytest.mark.parametrize("text", TEXTS, ids=["proto3", "proto2", "editions"])
def test_a_descriptor_is_printed_as_a_text_of_the_same_schema(text):
    original = protobuf(text)
    printed = from_descriptor(original.descriptor)
    assert (original.text, printed.descriptor) == (text, original.descriptor)
    assert protobuf(printed.text).canonical == original.canonical


@pytest.mark.parametrize("module", [descriptor_pb2, struct_pb2, type_pb2, datetime_pb2])
def test_the_descriptor_of_a_generated_class_keeps_all_that_it_says(module):
    given = descriptor_pb2.FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    stored = descriptor_pb2.FileDescriptorProto.FromString(from_descriptor(given.SerializeToString()).descriptor)

    def outline(messages):
        return [
            (
                one.name,
                [(field.name, field.number, field.type, field.type_name) for field in one.field],
                outline(one.nested_type),
            )
            for one in messages
        ]

    assert outline(stored.message_type) == outline(given.message_type)


def test_the_text_that_java_makes_of_a_class_is_the_same_schema():
    written = "message Order { oneof paid { int32 cash = 1; } map<string, int32> counts = 2; } // a comment"
    of_java = """message Order {
        repeated .shop.Order.CountsEntry counts = 2;
        oneof paid { int32 cash = 1; }
        message CountsEntry { option map_entry = true; string key = 1; int32 value = 2; }
    }"""
    assert protobuf(proto(of_java)).canonical == protobuf(proto(written)).canonical
    protobuf(proto('message Order { int32 id = 1 [(confluent.field_meta) = { doc: "d" }]; }')).check_new()


def test_the_order_of_messages_counts_since_payloads_name_them_by_index():
    assert (
        protobuf(proto("message A {} message B {}")).canonical != protobuf(proto("message B {} message A {}")).canonical
    )


def test_an_error_has_line_and_column():
    with pytest.raises(RegistryError, match='line 3, column 13: "Money" is not defined'):
        protobuf(proto("message A { Money m = 1; }"))


def test_the_name_of_a_reference_is_no_path(tmp_path):
    (tmp_path / "a.proto").write_text(proto("message A {}"))
    for name in (f"{tmp_path}/a.proto", f"../../..{tmp_path}/a.proto", "../imports"):
        with pytest.raises(RegistryError, match="not found"):
            protobuf(proto("message B {}", name))
    protobuf(proto("message B {}"), **{f"{tmp_path}/written.proto": proto("message A {}")})
    assert [path.name for path in tmp_path.iterdir()] == ["a.proto"]


@pytest.mark.parametrize(
    ("reader", "writer", "problem"),
    [
        ("int64 b = 1; string c = 2;", "bool a = 1; double d = 3;", None),
        ("repeated bytes a = 1;", "string a = 1;", None),
        ("oneof o { int32 a = 1; int32 b = 2; }", "int32 a = 1;", None),
        ("A next = 1; int32 n = 2;", "A next = 1;", None),
        ("sint32 a = 1;", "int32 a = 1;", "A.a = 1: the reader's sint32 cannot read the writer's int32"),
        ("map<string, string> a = 1;", "map<string, int32> a = 1;", "A.a = 1 (value)"),
        ("repeated int32 a = 1;", "optional int32 a = 1;", "A.a = 1: the reader's number is repeated"),
        ("oneof o { int32 a = 1; int32 b = 2; }", "int32 a = 1; int32 b = 2;", "A.o: the writer may set several"),
        ("oneof o { int32 a = 1; }", "oneof o { int32 a = 1; int32 b = 2; }", "A.o: the reader lacks field 2"),
        ("", "message B {}", "A.B: the reader lacks this message"),
    ],
)
def test_compatibility_names_the_field(reader, writer, problem):
    reader, writer = (protobuf(proto(f"message A {{ {fields} }}")) for fields in (reader, writer))
    assert [one.startswith(problem) for one in reader.problems_reading(writer)] == [True] * bool(problem)


def test_a_change_in_an_import_counts():
    text = proto("message A { Money m = 1; }", "money.proto")
    old, new = (
        protobuf(text, **{"money.proto": proto(f"message Money {{ {kind} n = 1; }}")}) for kind in ("int32", "string")
    )
    assert new.problems_reading(old)[0].startswith("Money.n = 1")


def test_json_has_the_names_of_the_file_and_all_fields():
    schema = protobuf(
        proto("message A { int64 order_id = 1; string item = 2; } message B { message C { bool on = 1; } }")
    )
    payload = schema.encode(b'{"order_id":9007199254740993}', is_v2=False)
    assert json.loads(schema.decode(payload, is_v2=False)) == {"order_id": "9007199254740993", "item": ""}
    assert "orderId" in json.loads(schema.decode(payload, is_v2=True))
    assert schema.decode(b"\x04\x02\x00" + b"\x08\x01", is_v2=False) == b'{"on":true}'
    for document in (b'{"order":1}', b'{"item":1}', b"[]", b'""'):
        with pytest.raises(MismatchError):
            schema.encode(document, is_v2=False)
    for garbage in (b"", b"\x02\x04", b"\x01", b"\x00\xff"):
        with pytest.raises(MismatchError):
            schema.validate(garbage)


def test_a_whole_number_is_not_rounded_through_a_float():
    schema = protobuf(proto("message A { int64 n = 1; double d = 2; }"))
    assert schema.decode(schema.encode(b'{"n":1e3,"d":0.1}', is_v2=False), is_v2=False) == b'{"n":"1000","d":0.1}'
    payload = schema.encode(b'{"n":9007199254740993.0}', is_v2=False)
    assert schema.decode(payload, is_v2=False) == b'{"n":"9007199254740993","d":0.0}'
    for number in (b"9007199254740993.5", b"1.00000000000000000001"):
        with pytest.raises(MismatchError):
            schema.encode(b'{"n":%s}' % number, is_v2=False)


def test_all_built_in_files_are_there():
    protobuf(proto("message A {}", *sorted(BUILT_IN_FILES))).check_new()


@pytest.mark.parametrize("syntax", ["proto2", "proto3"])
def test_plain_fields_are_written_as_the_librarys_parser_of_json_writes_them(syntax, monkeypatch):
    text = f"""syntax = "{syntax}"; enum Size {{ S = 0; M = 1; }} message Order {{
        optional string a = 1; optional uint64 b = 2; optional float c = 3; optional bool d = 4; optional Size e = 5;
        repeated double f = 6; optional bytes g = 7; optional Order h = 8; oneof o {{ int32 i = 9; int32 j = 10; }}
        optional sint32 k_l = 11; repeated Size m = 12; optional string self = 13; }}"""
    choices = {
        "a": ["", "é", "\ud800"],
        "b": [0, 2**64 - 1, "7"],
        "c": [0, -0.0, 0.1, "NaN", "-Infinity", 3.4028235e38],
        "d": [False, True],
        "e": ["S", "M", 1, 5],
        "f": [[], [1, 0.5], ["NaN"]],
        "g": ["AA=="],
        "h": [{}, {"a": "x"}],
        **{name: [0, 1] for name in ("i", "j", "k_l", "kL", "unknown")},
        "m": [["M", 0], [7]],
        "self": ["x"],
    }
    rng = random.Random(1)
    documents = [
        json.dumps({name: rng.choice([None, *choices[name]]) for name in rng.sample(list(choices), 3)}).encode()
        for _ in range(1500)
    ]

    def outcomes():
        schema, found = parse("PROTOBUF", text), []
        for document in documents:
            try:
                found.append(schema.encode(document, is_v2=False))
            except MismatchError as mismatch:
                found.append(str(mismatch))
        return found

    quick = outcomes()
    monkeypatch.setattr("schemas.formats.protobuf_schema._plain_names", lambda _: frozenset())
    assert quick == outcomes()
    assert sum(isinstance(outcome, bytes) for outcome in quick) > 700
