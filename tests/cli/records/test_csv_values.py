"""The cells of a CSV file keep their values: empty texts, doubtful numbers, and the spelling of an export."""

import csv
import io
import json
import random

import pytest

from cli.records.inputs.cell_types import cell_types
from cli.records.inputs.csv_input import CsvOptions, CsvReader
from cli.records.inputs.csv_records import CellOptions
from cli.records.inputs.record_times import TimeField
from cli.records.inputs.text_input import TextInput, runs_of
from cli.records.outputs.record_format import ConsumedRecords
from cli.records.outputs.table_output import CsvTable, with_json_values
from cli.terminal.failure import Failure
from tests.schemas.examples import parse, record

TEXT_OR_NULL = ["null", "string"]


@pytest.fixture
def read(tmp_path):
    def read_file(content, schema=None, schema_type="AVRO", **cells):
        (tmp_path / "file").write_bytes(content.encode() if isinstance(content, str) else content)
        types = schema and cell_types(parse(schema_type, schema).value_types())
        layout = {"columns": (), "separator": None, "skip_lines": 0, "quotes": None, "header_lines": frozenset()}
        options = CsvOptions(**layout, has_one_header=False, cells=CellOptions(value_types=types, **cells))
        with (tmp_path / "file").open("rb") as file:
            source = TextInput(file.fileno(), None)
            return [line for run in runs_of(CsvReader(source, options, print).records(), source) for line in run]

    return read_file


def test_an_empty_text_stays_apart_from_null(read):
    schema = record(("a", TEXT_OR_NULL), ("b", TEXT_OR_NULL), ("c", TEXT_OR_NULL), ("n", ["null", "int"]))
    for text, marker, expected in (
        ('a,b,c,n\n"x"",""\ny",,"",""\n', None, ['x","\ny', None, "", None]),
        ('a, b, c, n\n"",  "", , 1\n', None, ["", "", None, 1]),
        ("a,b,c,n\nNA,,x,\n", "NA", [None, "", "x", None]),
        ('a,b,c,n\n"","","x",""\n', "", [None, None, "x", None]),
    ):
        [line] = read(text, schema, null_marker=marker)
        assert list(json.loads(line.value).values()) == expected


@pytest.mark.parametrize("later", ['"12,50"', "1.234.567"])
def test_a_later_decimal_comma_names_the_rows_that_were_read_with_a_point(read, later):
    schema = record(("item", "string"), ("price", "double"))
    with pytest.raises(Failure, match=r"line 6, column price: .* such as 1\.234 .* in lines 2 to 3, 5\."):
        read(f"item,price\nsofa,1.234\nbed,-2.000\n1.234,1.5\ncar,12.500\ntea,{later}\n", schema)
    with pytest.raises(Failure, match=r"for its mark$"):
        read(f"item,price\nsofa,1.5\ntea,{later}\n", schema)


@pytest.mark.parametrize("is_exact", [False, True])
def test_an_export_is_inert_and_its_import_restores_every_cell(read, is_exact):
    chance = random.Random(1)
    pieces = ["'", "'", "=", "+", "-", "@", "\t", "\r", "\n", " ", '"', ",", "5", "é", '{"base64": "YQ=="}']
    pieces += ["\0"]
    texts = [None, "", "=1+1", "'=1+1", "+49 30 1234", "'quoted'", "-5"]
    texts += ["".join(chance.choices(pieces, k=chance.randrange(5))) for _ in range(300)]
    keys = [None if text is None else text.encode() for text in texts]
    keys[-1] = b"\xff\0"
    values = [json.dumps({"=name": text}).encode() for text in texts]
    count = len(texts)
    table = CsvTable(exact_cells=is_exact, is_for_terminal=False, is_whole=False, has_byte_order_mark=True)
    export = table.format(
        with_json_values(ConsumedRecords("t", 0, range(count), [5] * count, keys, values, [()] * count))
    )

    lines = read(export, key_field="key")
    assert [line.key for line in lines] == keys
    assert [json.loads(line.value)["=name"] for line in lines] == texts
    if not is_exact:
        cells = [cell for row in csv.reader(io.StringIO(export.decode(), newline="")) for cell in row]
        assert [cell for cell in cells if cell[:1] in tuple("=+-@\t\r") and cell[1:].strip("5, ")] == []


def test_a_property_that_an_exported_record_lacks_does_not_become_an_empty_text(read):
    values = [b'{"note": "a"}', b'{"note": ""}', b"{}"]
    table = CsvTable(exact_cells=False, is_for_terminal=False, is_whole=False, has_byte_order_mark=False)
    export = table.format(with_json_values(ConsumedRecords("t", 0, range(3), [5] * 3, [b"k"] * 3, values, [()] * 3)))
    lines = read(export, {"properties": {"note": {"type": "string"}}}, "JSON", key_field="key")
    assert [json.loads(line.value).get("note") for line in lines] == ["a", "", None]


def test_a_row_with_only_an_empty_text_is_a_record(read):
    text = 'name\na\n""\n\nb\n'
    with_format = {"properties": {"name": {"type": ["string", "null"], "format": "uri-reference"}}}
    for lines in (read(text, record(("name", TEXT_OR_NULL))), read(text, with_format, "JSON")):
        assert [json.loads(line.value)["name"] for line in lines] == ["a", "", "b"]


def test_the_time_field_has_the_files_decimal_mark(read):
    time_field = TimeField("at", "spreadsheet", print)
    lines = read("at;n\n45688,5;1\n2025-01-31T12:00:00.000Z;2\n", decimal=",", time_field=time_field)
    assert [line.timestamp_ms for line in lines] == [1738324800000] * 2


def test_apostrophes_of_other_files_stay(read):
    assert [line.value for line in read("a,b\n'=1,\n")] == [b'{"a":"\'=1","b":""}']
