"""`kraft consume --format csv` and `--json-values` lose nothing, and start no formula."""

import csv
import io
import tracemalloc

import pytest

from cli.records.outputs.record_format import ConsumedRecords
from cli.records.outputs.table_output import RECORD_COLUMNS, CsvTable, with_json_values

HEADER = ",".join(RECORD_COLUMNS)


def fill(cluster, *values):
    cluster.add_topic("a", 1)
    for value in values:
        cluster.add_record("a", 0, value, key="7")


def records_of(*values, headers=()):
    count = len(values)
    return ConsumedRecords("t", 0, range(count), [5] * count, [None] * count, values, [headers] * count)


def test_formulas_stay_text_and_numbers_are_unchanged(kraft, cluster):
    formulas = ["=1+1", "+A1", "-2+3", "@SUM(A1)", "\t=1", " =1", "-1e", "\uff1d1"]
    others = ["-5", "+1.5e-3", "-1.234,50", "-", 'a,"b"\r\nc', "a=1", ""]
    fill(cluster, *formulas, *others)
    for options, mark in (((), "'"), (("--exact-cells",), "")):
        ended = kraft("consume", "a", "--from-beginning", "--format", "csv", *options)
        cells = [row["value"] for row in csv.DictReader(io.StringIO(ended.out, newline=""))]
        assert [cell.replace("\r", "") for cell in cells] == [mark + formula for formula in formulas] + [
            text.replace("\r", "") for text in others
        ]
        assert ("Put a ' before 8 cells" in ended.err) == bool(mark)


def test_fields_become_columns_and_later_fields_stay_in_the_value():
    table, said = CsvTable(exact_cells=False, is_for_terminal=False, is_whole=False, has_byte_order_mark=False), []
    first = records_of(b'{"n": 1.50, "Key": "", "=x": "=y"}', b'{"n":null,"deep":{"a": [1]}}', b"text", None)
    later = records_of(b'{"n":-5,"new":1e400}', b"\xff", b"a\0", headers=[("h", b"v")])
    printed = table.format(with_json_values(first)) + table.format(with_json_values(later))
    printed += b"".join(table.finish(said.append))
    headers = '"[{""name"": ""h"", ""value"": ""v""}]"'
    assert printed.decode().splitlines() == [
        f"{HEADER},n,value.Key,'=x,deep",
        't,0,0,5,,,,1.50,"",\'=y,',
        't,0,1,5,,,,,,,"{""a"":[1]}"',
        "t,0,2,5,,text,,,,,",
        "t,0,3,5,,,,,,,",
        f't,0,0,5,,"{{""new"":1e400}}",{headers},-5,,,',
        f't,0,1,5,,"{{""base64"": ""/w==""}}",{headers},,,,',
        f't,0,2,5,,"{{""base64"": ""YQA=""}}",{headers},,,,',
    ]
    assert "2 cells" in said[0]
    assert "fields of 1 record" in said[1]


def test_an_export_that_ends_has_the_columns_of_all_its_records(kraft, cluster):
    cluster.add_topic("a", 2)
    cluster.add_record("a", 0, '{"name":"Müller\\nKöln"}')
    cluster.add_record("a", 1, '{"late":1}')
    for span in (("--from-beginning",), ("-o", "start", "-n", "2")):
        ended = kraft("consume", "a", *span, "--format", "csv", "--json-values", "--bom")
        assert ended.out.startswith("\ufefftopic_name,")
        assert ended.err == ""
        rows = csv.DictReader(io.StringIO(ended.out[1:], newline=""))
        assert {(row["name"], row["late"], row["value"]) for row in rows} == {("Müller\nKöln", "", ""), ("", "1", "")}


@pytest.mark.ci
def test_a_whole_table_keeps_its_rows_out_of_memory():
    table = CsvTable(exact_cells=False, is_for_terminal=False, is_whole=True, has_byte_order_mark=False)
    tracemalloc.start()
    try:
        for number in range(100):
            assert table.format(with_json_values(records_of(b'{"f%d":"%b"}' % (number, b"x" * 200_000)))) == b""
        widths = {line.count(b",") for piece in table.finish(print) for line in piece.splitlines()}
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert widths == {len(RECORD_COLUMNS) + 99}
    assert peak_bytes < 5_000_000


def test_json_values_are_printed_as_json_on_one_line(kraft, cluster):
    fill(cluster, '{\n  "n": 1.50\n}', "no JSON", '{"a":1} {"b":2}', '"\\ud800"')
    ended = kraft("consume", "a", "--from-beginning", "--format", "ndjson", "--json-values")
    printed = [
        line.partition('"key": "7", "value": ')[2].rpartition(', "headers"')[0] for line in ended.out.splitlines()
    ]
    assert printed == ['{"n":1.50}', '"no JSON"', r'"{\"a\":1} {\"b\":2}"', r'"\"\\ud800\""']


def test_an_empty_topic_has_a_header_and_options_without_effect_are_refused(kraft, cluster):
    fill(cluster)
    assert kraft("consume", "a", "--from-beginning", "--format", "csv").out == f"{HEADER}\n"
    for options in (("--json-values",), ("--exact-cells",), ("--bom",), ("--format", "csv", "-f", "%v")):
        assert kraft("consume", "a", "--from-beginning", *options).code == 2
    assert kraft("topic", "list", "--format", "csv").code == 2
