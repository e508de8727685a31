"""A schema gives types to the cells of a CSV file, and no number is guessed."""

import json

import msgspec
import pytest

from cli.records.cell_types import cell_types, typed_cell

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


def spelled(cell, kinds, decimal=None, *, doubts_points=False):
    typed = typed_cell(cell, frozenset(kinds), decimal=decimal, doubts_points=doubts_points)
    return None if typed is msgspec.UNSET else msgspec.json.encode(typed).decode()


@pytest.mark.parametrize(
    ("schema_type", "text"), [("AVRO", json.dumps(AVRO)), ("JSON", json.dumps(JSON_SCHEMA)), ("PROTOBUF", PROTOBUF)]
)
def test_each_kind_of_schema_gives_its_types(schema_type, text):
    cells = {"id": " 007.0", "zip": "01234", "price": "+.50", "paid": "TRUE", "tags": "[1, 2]", "day": "20240131"}
    fields = cell_types(schema_type, text).fields
    assert ["7", '"01234"', "0.50", "true", "[1,2]", '"20240131"'] == [
        spelled(cells[name], fields[name]) for name in cells
    ]


def test_an_empty_cell_is_null_or_empty_or_left_to_the_default():
    assert ["null", '""', None] == [spelled("", kinds) for kinds in (["null", "string"], ["string"], ["integer"])]


def test_a_number_that_countries_read_differently_needs_its_decimal_mark():
    for cell in ("1,5", "1,234", "1.234", "1.234,50"):
        with pytest.raises(ValueError, match="--decimal"):
            spelled(cell, ["number"], doubts_points=True)
    with pytest.raises(ValueError, match="--decimal"):
        spelled("1.000", ["integer"])
    assert ["1.5", "1234", "-1234.50", '"1.5"'] == [
        spelled(cell, ["number"], ",") for cell in ("1,5", "1.234", "-1 234,50", "1.5")
    ]
    assert ["1234", "1.234", '"1,5"'] == [spelled(cell, ["number"], ".") for cell in ("1,234", "1.234", "1,5")]
    assert ["1.234", "0", '"-"', '"1_000"'] == [spelled(cell, ["number"]) for cell in ("1.234", "0", "-", "1_000")]
