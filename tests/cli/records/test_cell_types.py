"""A schema gives types to the cells of a CSV file, and no number is guessed."""

import msgspec
import pytest

from cli.records.inputs.cell_types import cell_types, typed_cell
from cli.records.inputs.time_cells import TIME_TYPES
from tests.schemas.examples import parse, proto, record

AVRO = {
    "type": "record",
    "name": "R",
    "fields": [
        {"name": "id", "type": "long"},
        {"name": "zip", "type": "string"},
        {"name": "price", "type": ["null", {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}]},
        {"name": "paid", "type": "boolean"},
        {"name": "tags", "type": {"type": "array", "items": "int"}},
        {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    ],
}
JSON_SCHEMA = {
    "$ref": "#/$defs/R",
    "$defs": {
        "R": {
            "properties": {
                "id": {"type": "integer"},
                "zip": {},
                "price": {"anyOf": [{"type": "number"}, {"type": "null"}]},
                "paid": {"enum": [True, False]},
                "tags": {"$ref": "#/$defs/Tags"},
                "day": {"type": "string", "format": "date"},
            }
        },
        "Tags": {"type": "array"},
    },
}
PROTOBUF = """syntax = "proto3"; import "google/protobuf/timestamp.proto"; enum E { A = 0; } // message No {
message R {
  message Inner { bool zip = 1; }
  int64 id = 1; string zip = 2 [json_name = "}"]; oneof cost { double price = 3; }
  optional bool paid = 4; repeated int32 tags = 5; google.protobuf.Timestamp day = 6;
}
message Later { string id = 1; }"""


def types_of(schema_type, schema, **references):
    return cell_types(parse(schema_type, schema, **references).value_types())


def spelled(cell, kinds, decimal=None, *, doubts_points=False, time_numbers=None):
    typed = typed_cell(cell, frozenset(kinds), decimal=decimal, doubts_points=doubts_points, time_numbers=time_numbers)
    return None if typed is msgspec.UNSET else msgspec.json.encode(typed).decode()


@pytest.mark.parametrize(("schema_type", "text"), [("AVRO", AVRO), ("JSON", JSON_SCHEMA), ("PROTOBUF", PROTOBUF)])
def test_each_kind_of_schema_gives_its_types(schema_type, text):
    cells = {"id": " 007.0", "zip": "01234", "price": "+.50", "paid": "TRUE", "tags": "[1, 2]", "day": "2024-01-31"}
    fields = types_of(schema_type, text).fields
    assert [spelled(cells[name], fields[name]) for name in cells] == [
        "7",
        '"01234"',
        "0.50",
        "true",
        "[1,2]",
        '"2024-01-31"',
    ]


MONEY = {"type": "fixed", "name": "Money", "size": 8, "logicalType": "decimal", "precision": 12, "scale": 3}
WRAPPERS = "google/protobuf/wrappers.proto"


@pytest.mark.parametrize(
    ("schema_type", "schema", "references"),
    [
        ("AVRO", record(("net", MONEY), ("grossPrice", "Money")), {}),
        ("AVRO", record(("grossPrice", ["null", "Money"])), {"Money": MONEY}),
        ("AVRO", [record(("id", "int"), name="Other"), record(("grossPrice", "double"))], {}),
        ("AVRO", {"type": "map", "values": MONEY}, {}),
        ("PROTOBUF", proto("message M { double gross_price = 1; }"), {}),
        ("PROTOBUF", proto("message M { google.protobuf.DoubleValue grossPrice = 1; }", WRAPPERS), {}),
        ("PROTOBUF", proto('message M { google.protobuf.Int32Value a = 1 [json_name = "grossPrice"]; }', WRAPPERS), {}),
        ("JSON", {"properties": {"grossPrice": {"$ref": "money.json"}}}, {"money.json": {"type": "integer"}}),
        ("JSON", {"additionalProperties": {"type": "number"}}, {}),
    ],
)
def test_the_decimal_mark_counts_however_a_schema_declares_a_number(schema_type, schema, references):
    types = types_of(schema_type, schema, **references)
    assert spelled("1.234", types.fields.get("grossPrice", types.others), ",") == "1234"


def test_an_empty_cell_leaves_out_a_protobuf_field_with_presence():
    body = "message M { oneof contact { string email = 1; string phone = 2; } optional string a = 3; string b = 4; }"
    fields = types_of("PROTOBUF", proto(body)).fields
    assert [spelled("", fields[name]) for name in ("email", "phone", "a", "b")] == [None, None, None, '""']


def test_an_empty_cell_is_null_or_empty_or_left_to_the_default():
    assert [spelled("", kinds) for kinds in (["null", "string"], ["string"], ["integer"])] == ["null", '""', None]


def test_a_number_that_countries_read_differently_needs_its_decimal_mark():
    for cell in ("1,5", "1,234", "1.234", "1.234,50"):
        with pytest.raises(ValueError, match="--decimal"):
            spelled(cell, ["number"], doubts_points=True)
    with pytest.raises(ValueError, match="--decimal"):
        spelled("1.000", ["integer"])
    assert [spelled(cell, ["number"], ",") for cell in ("1,5", "1.234", "-1 234,50")] == [
        "1.5",
        "1234",
        "-1234.50",
    ]
    for cell in ("1.5", "1.2345", "0.123"):
        with pytest.raises(ValueError, match="can only group thousands"):
            spelled(cell, ["number"], ",")
    assert [spelled(cell, ["number"], ".") for cell in ("1,234", "1.234", "1,5")] == ["1234", "1.234", '"1,5"']
    assert [spelled(cell, ["number"]) for cell in ("1.234", "0", "-", "1_000")] == ["1.234", "0", '"-"', '"1_000"']


def avro_time(logical_type):
    stored = "int" if logical_type in ("date", "time-millis") else "long"
    return types_of("AVRO", ["null", {"type": stored, "logicalType": logical_type}]).whole


@pytest.mark.parametrize("logical_type", TIME_TYPES)
def test_a_number_is_never_guessed_to_be_a_time(logical_type):
    cells = ["45688", "1738310400", "1701011200", "202501310800", "20250131080000", "0830", "0.5", "-1"]
    for cell in cells if logical_type == "date" else [*cells, "20250131"]:
        with pytest.raises(ValueError, match="--time-numbers"):
            spelled(cell, avro_time(logical_type))
    assert spelled("2025-01-31T08:00:00Z", avro_time(logical_type)) == '"2025-01-31T08:00:00Z"'


@pytest.mark.parametrize(
    ("cell", "logical_type", "meaning", "stored"),
    [
        ("1738310400000", "timestamp-millis", None, 1738310400000),
        ("1738310400000000.0", "local-timestamp-micros", None, 1738310400000000),
        ("20250131", "date", None, 20119),
        ("1738310400.5", "timestamp-millis", "seconds", 1738310400500),
        ("86400000", "timestamp-micros", "millis", 86400000000),
        ("20250131080000", "timestamp-millis", "yyyymmdd", 1738310400000),
        ("45688.3333333333", "timestamp-millis", "spreadsheet", 1738310400000),
        ("45688", "date", "spreadsheet", 20119),
        ("0.5", "time-millis", "spreadsheet", 43200000),
    ],
)
def test_a_number_whose_meaning_is_known_becomes_that_time(cell, logical_type, meaning, stored):
    assert spelled(cell, avro_time(logical_type), time_numbers=meaning) == str(stored)


@pytest.mark.parametrize(
    ("cell", "logical_type", "meaning"),
    [
        ("1738310400000", "timestamp-millis", "seconds"),
        ("45688.5", "date", "spreadsheet"),
        ("20251331", "timestamp-millis", "yyyymmdd"),
        ("90000", "time-millis", "seconds"),
    ],
)
def test_a_number_that_does_not_fit_its_stated_meaning_is_refused(cell, logical_type, meaning):
    with pytest.raises(ValueError, match="--time-numbers"):
        spelled(cell, avro_time(logical_type), time_numbers=meaning)
