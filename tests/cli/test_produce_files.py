"""`kraft produce --input csv` and `--input json` read files as people save them, or say why they can't."""

import json
import os
import threading

import pytest

from cli.records import text_input
from cli.records.csv_input import CsvOptions, CsvReader
from cli.records.json_input import JsonReader
from cli.records.text_input import TextInput, runs_of
from cli.terminal.failure import Failure

TABLE = 'id,name,total\n007,"Zoë ""Z"",\nBerlin",1.50\n8,,-5\n'
ROWS = [{"id": "007", "name": 'Zoë "Z",\nBerlin', "total": "1.50"}, {"id": "8", "name": "", "total": "-5"}]
ELEMENTS = ['{"n":1.50,"big":12345678901234567890123,"s":"a \\u00e9 ]é"}', "-12.5E+400", '"x"', "[true,null]", "null"]


def reader_of(kind, source, notices, **options):
    if kind == "json":
        return JsonReader(source, key_field=options.get("key_field"), key_is_json=False, notice=notices.append)
    unset = dict.fromkeys(("separator", "decimal", "null_marker", "key_field", "value_types", "key_types"))
    return CsvReader(source, CsvOptions(**unset | {"skip_lines": 0} | options), notices.append)


@pytest.fixture(params=[1, 1 << 20], ids=["byte by byte", "at once"])
def read(request, tmp_path, monkeypatch):
    """Returns the records of a file, and the notices followed by the failure's message."""
    monkeypatch.setattr(text_input, "READ_BYTES", request.param)

    def read_file(kind, content, encoding=None, **options):
        (tmp_path / "file").write_bytes(content.encode() if isinstance(content, str) else content)
        lines, said = [], []
        with (tmp_path / "file").open("rb") as file:
            source = TextInput(file.fileno(), encoding)
            try:
                for run in runs_of(reader_of(kind, source, said, **options).records(), source):
                    lines += run
            except Failure as failure:
                said.append(failure.message)
        return lines, "\n".join(said)

    return read_file


def values(lines):
    return [json.loads(line.value) for line in lines]


def test_csv_is_read_as_spreadsheets_save_it(read):
    semicolons = 'id;name;total\r\n007;"Zoë ""Z"",\nBerlin";1.50\r\n8;;-5'
    for content in (
        TABLE,
        "\ufeff" + semicolons,
        "sep=;\r\n" + semicolons,
        semicolons.replace(";", "\t").encode("utf-16"),
        semicolons.replace(";", "|").replace("\r\n", "\r"),
        "\r\n;;\r\n" + semicolons.replace("\r\n", "\r\n;;\r\n\r\n") + "\r\n\x1a",
        semicolons.replace("\r\n", ";;\r\n") + ";;",
        ";" + semicolons.replace("\r\n", "\r\n;"),
        semicolons.replace(";", "; "),
    ):
        lines, said = read("csv", content)
        assert (ROWS, "") == (values(lines), said), content
    assert ROWS == values(read("csv", TABLE.encode("cp1252"), "cp1252")[0])
    assert [{"a": "1,5", "b": " 2,5"}] == values(read("csv", "a;b\n1,5; 2,5\n")[0])
    assert [{"a": "x"}, {"a": "y;z"}, {"a": "a"}] == values(read("csv", "a\nx\ny;z\na\n")[0])
    assert [{"a": None, "b": ""}] == values(read("csv", "a,b\nNA,\n", null_marker="NA")[0])


def test_what_is_assumed_about_a_csv_file_is_said(read):
    for content, rows, notice in (
        (",a\n0,x\n", [{"column_1": "0", "a": "x"}], "its field is column_1"),
        (TABLE + "\ufeff" + TABLE, ROWS * 2, "line 5 repeats the header"),
        ("a,b\nTotal,3\n", [{"a": "Total", "b": "3"}], "line 2 looks like a row of totals"),
        ("1,x\n2,y\n", [{"1": "2", "x": "y"}], "line 1 is taken for the header"),
    ):
        lines, said = read("csv", content)
        assert (rows, True) == (values(lines), notice in said), said


@pytest.mark.parametrize("title", ["Orders\n", "Orders,,\n,,\n", "Shop,Berlin\nYear,2025\n\n", '"Orders,\nall"\n'])
def test_a_title_is_refused_with_the_option_that_skips_it(read, title):
    lines, said = read("csv", title + TABLE)
    skipped = title.count("\n")
    assert ([], True) == (lines, f"add --skip-lines {skipped}." in said), said
    lines, _ = read("csv", title + TABLE, skip_lines=skipped, key_field="id")
    assert (ROWS, [b"007", b"8"]) == (values(lines), [line.key for line in lines])
    assert [skipped + 2, skipped + 4] == [line.number for line in lines]


def test_json_keeps_its_spelling_as_an_array_or_as_lines(read):
    for content in (
        f"[{','.join(ELEMENTS)}]",
        "\ufeff[\r\n  " + ",\r\n  ".join(ELEMENTS).replace('":', '":\n ') + "\r\n]\r\n",
        "\n\n".join(ELEMENTS),
        "\r\n".join(ELEMENTS).encode("utf-16"),
    ):
        lines, said = read("json", content)
        assert (ELEMENTS, "") == ([line.value.decode() for line in lines], said), content
    lines, _ = read("json", '{"k":"\\u00e9"}{"k":1.50} {"k":null}\n{"k":[1, 2]}', key_field="k")
    assert ["é".encode(), b"1.50", None, b"[1,2]"] == [line.key for line in lines]
    assert "jq '.[\"data\"]'" in read("json", '{"data": [{"a":1}]}')[1]
    assert "several arrays" in read("json", "[1]\n[2]")[1]


def test_a_fault_is_named_and_only_the_records_before_it_are_read(read, monkeypatch):
    monkeypatch.setattr("cli.records.csv_input.RECORD_CHARACTERS_MAX", 100)
    monkeypatch.setattr("cli.records.json_input.RECORD_CHARACTERS_MAX", 100)
    for kind, content, options, records, cause in (
        ("csv", "a,b\n1,2\n3,4,5\n6,7\n", {}, 1, "line 3 does not have the header's 2 cells, but 3"),
        ("csv", "a,b\n1,2\n3,4,\n", {}, 1, "line 3 does not have the header's 2 cells, but 3"),
        ("csv", "a,b\n1,2\n3", {}, 1, "some are missing"),
        ("csv", 'a,b\n1,2\n3,"x\n5,6\n', {}, 1, "line 3: a cell in quotes is never closed"),
        ("csv", 'a,b\n1,2\n3,"x\n' + "5,6\n" * 50, {}, 1, "line 3: the row is longer than"),
        ("csv", 'a,b\n"1"x,2\n', {}, 0, "line 2: a cell in quotes has more text"),
        ("csv", "a,,b\n1,,2\n3,4,5\n", {}, 1, "line 3 has a value in column 2"),
        ("csv", "a,b, a\n1,2,3\n", {}, 0, "2 columns have the name 'a'"),
        ("csv", "a;b,c\n1;2,3\n", {}, 0, "--separator"),
        ("csv", "a,b\n1,2\n", {"key_field": "c"}, 0, "has only a, b"),
        ("csv", b"a,b\n1,2\n\xe9,3\n", {}, 0, "line 3 is not text in utf-8"),
        ("csv", "a,b\n".encode("utf-16-le"), {}, 0, "--encoding utf-16-le"),
        ("csv", '[{"a":1}]', {}, 0, "--input json"),
        ("csv", b"PK\x03\x04\x14", {}, 0, "save the sheet as CSV"),
        ("json", '[1,\n{"a":}]', {}, 1, "element 2, line 2: not JSON at '}]'"),
        ("json", "[1,2,]", {}, 2, "no comma after the last"),
        ("json", "[1,2", {}, 2, "ends before the ]"),
        ("json", '[1,{"a":"x', {}, 1, "ends before the element does"),
        ("json", "[1] 2", {}, 1, "more after the end"),
        ("json", '{"a":1}\n{"a":NaN}\n', {}, 1, "element 2, line 2: NaN is not a number"),
        ("json", "2024-01-31\n", {}, 0, "not JSON at '2024-01-31'"),
        ("json", '["' + "x" * 200, {}, 0, "the element is longer than"),
        ("json", '{"k":1}\n{"a":2}', {"key_field": "k"}, 1, "has no field 'k' for --key-field: it has a"),
    ):
        lines, said = read(kind, content, **options)
        assert (records, True) == (len(lines), cause in said), (content, said)


@pytest.mark.parametrize(("kind", "content"), [("csv", b"a\n1\n"), ("json", b'[{"a":"1"},')])
def test_a_record_of_a_pipe_does_not_wait_for_the_next_one(kind, content):
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb"), os.fdopen(writing, "wb", buffering=0) as pipe:
        pipe.write(content)
        giving_up = threading.Timer(20, pipe.close)
        giving_up.start()
        source = TextInput(reading, None)
        first = next(runs_of(reader_of(kind, source, []).records(), source))
        giving_up.cancel()
        assert ([{"a": "1"}], False) == (values(first), pipe.closed)


@pytest.mark.parametrize(
    ("kind", "broken", "whole", "place"),
    [
        ("csv", b"n,m\n1,x\n2,x\n3\n4,x", b"n,m\n1,x\n2,x\n3,x\n4,x", "line 4 (--resume-at 4)"),
        (
            "json",
            b'[{"n":"1"},{"n":"2"},{n:3}]',
            b'[{"n":"1"},{"n":"2"},{"n":"3"},{"n":"4"}]',
            "element 3 (--resume-at 3)",
        ),
    ],
)
def test_a_refusal_says_what_was_written_and_how_to_go_on(kraft, cluster, kind, broken, whole, place):
    cluster.add_topic("a", 1)
    command = ("produce", "a", "--input", kind, "--key-field", "n")
    ended = kraft(*command, stdin=broken)
    assert (1, True) == (ended.code, f"2 records acknowledged; resume at {place}" in ended.err), ended
    assert 0 == kraft(*command, "--resume-at", place[-2], stdin=whole).code
    assert ["1", "2", "3", "4"] == [record["key"]["data"] for record in cluster.topics["a"][0]]


def test_a_file_that_is_given_in_the_wrong_way_gets_the_right_command(kraft, cluster, away):
    cluster.add_topic("a", 1)
    (away / "my data.ndjson").write_text('{"a":1}\n')
    (away / "copy.ndjson").write_text('{"topic_name": "a"}\n')
    assert "kraft produce a --input json < 'my data.ndjson'" in kraft("produce", "a", "my data.ndjson").err
    assert "--input ndjson < copy.ndjson" in kraft("produce", "a", "copy.ndjson").err
    assert "" == kraft("produce", "a", "x" * 5000).err
    assert "Parquet file" in kraft("produce", "a", stdin=b"PAR1\x15\x04\nPAR1").err
    written = cluster.values("a")
    for arguments, said in (
        (("--input", "json", "copy.ndjson"), "kraft produce a --input json < copy.ndjson"),
        (("--key-field", "id"), "--key-field does not go with --input lines"),
        (("--input", "csv", "-D", ";"), "--delimiter does not go with --input csv"),
        (("--input", "csv", "--decimal", ","), "--decimal is for --schema"),
    ):
        ended = kraft("produce", "a", *arguments, stdin=b"a\n1\n")
        assert (2, True) == (ended.code, said in ended.err), ended
    assert written == cluster.values("a")
