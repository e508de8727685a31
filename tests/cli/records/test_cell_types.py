"""A schema gives types to the cells of a CSV file, and no number is guessed."""

import json

import msgspec
import pytest

from cli.records.inputs.cell_types import cell_types, typed_cell
from cli.records.inputs.time_cells import TIME_TYPES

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
PROTOBUF = """syntax = "proto3"; enum E { A = 0; } // message No {
message R {
  message Inner { bool zip = 1; }
  int64 id = 1; string zip = 2 [json_name = "}"]; oneof cost { double price = 3; }
  optional bool paid = 4; repeated int32 tags = 5; google.type.Date day = 6;
}
message Later { string id = 1; }"""


def spelled(cell, kinds, decimal=None, *, doubts_points=False, time_numbers=None):
    typed = typed_cell(cell, frozenset(kinds), decimal=decimal, doubts_points=doubts_points, time_numbers=time_numbers)
    return None if typed is msgspec.UNSET else msgspec.json.encode(typed).decode()


@pytest.mark.parametrize(
    ("schema_type", "text"), [("AVRO", json.dumps(AVRO)), ("JSON", json.dumps(JSON_SCHEMA)), ("PROTOBUF", PROTOBUF)]
)
def test_each_kind_of_schema_gives_its_types(schema_type, text):
    cells = {"id": " 007.0", "zip": "01234", "price": "+.50", "paid": "TRUE", "tags": "[1, 2]", "day": "2024-01-31"}
    fields = cell_types(schema_type, text).fields
    assert [spelled(cells[name], fields[name]) for name in cells] == [
        "7",
        '"01234"',
        "0.50",
        "true",
        "[1,2]",
        '"2024-01-31"',
    ]


def test_an_empty_cell_is_null_or_empty_or_left_to_the_default():
    assert [spelled("", kinds) for kinds in (["null", "string"], ["string"], ["integer"])] == ["null", '""', None]


def test_a_number_that_countries_read_differently_needs_its_decimal_mark():
    for cell in ("1,5", "1,234", "1.234", "1.234,50"):
        with pytest.raises(ValueError, match="--decimal"):
            spelled(cell, ["number"], doubts_points=True)
    with pytest.raises(ValueError, match="--decimal"):
        spelled("1.000", ["integer"])
    assert [spelled(cell, ["number"], ",") for cell in ("1,5", "1.234", "-1 234,50", "1.5")] == [
        "1.5",
        "1234",
        "-1234.50",
        '"1.5"',
    ]
    assert [spelled(cell, ["number"], ".") for cell in ("1,234", "1.234", "1,5")] == ["1234", "1.234", '"1,5"']
    assert [spelled(cell, ["number"]) for cell in ("1.234", "0", "-", "1_000")] == ["1.234", "0", '"-"', '"1_000"']


def avro_time(logical_type):
    return cell_types("AVRO", json.dumps(["null", {"type": "long", "logicalType": logical_type}])).whole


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
