"""`kraft produce --input csv` and `--input json` read files as people save them, or say why they can't."""

import bz2
import gzip
import io
import json
import lzma
import os
import shlex
import subprocess
import tarfile
import threading

import pytest

from cli.records.inputs import line_source, text_input
from cli.records.inputs.csv_input import CsvOptions, CsvReader
from cli.records.inputs.csv_records import CellOptions
from cli.records.inputs.json_input import JsonReader
from cli.records.inputs.text_input import TextInput, runs_of
from cli.terminal.failure import Failure
from tests.programs import skip_without

TABLE = 'id,name,total\n007,"Zoë ""Z"",\nBerlin",1.50\n8,,-5\n'
ROWS = [{"id": "007", "name": 'Zoë "Z",\nBerlin', "total": "1.50"}, {"id": "8", "name": "", "total": "-5"}]
ELEMENTS = ['{"n":1.50,"big":12345678901234567890123,"s":"a \\u00e9 ]é"}', "-12.5E+400", '"x"', "[true,null]", "null"]


def reader_of(kind, source, notices, **options):
    if kind == "json":
        return JsonReader(source, key_field=options.get("key_field"), key_is_json=False, notice=notices.append)
    cells = CellOptions(**{name: options.pop(name) for name in CellOptions.__slots__ if name in options})
    unset = {"separator": None, "columns": (), "quotes": None, "skip_lines": 0, "header_lines": ()}
    return CsvReader(source, CsvOptions(**unset | {"has_one_header": False} | options, cells=cells), notices.append)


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
        assert (values(lines), said) == (ROWS, ""), content
    assert values(read("csv", TABLE.encode("cp1252"), "cp1252")[0]) == ROWS
    assert values(read("csv", "a;b\n1,5; 2,5\n")[0]) == [{"a": "1,5", "b": " 2,5"}]
    assert values(read("csv", "a\nx\ny;z\na\n")[0]) == [{"a": "x"}, {"a": "y;z"}, {"a": "a"}]
    assert values(read("csv", "a,b\nNA,\n", null_marker="NA")[0]) == [{"a": None, "b": ""}]


def test_what_is_assumed_about_a_csv_file_is_said(read):
    for content, rows, notice in (
        (",a\n0,x\n", [{"column_1": "0", "a": "x"}], "its field is column_1"),
        (TABLE + "\ufeff" + TABLE, ROWS * 2, "line 5 repeats the header"),
        ("a,b\nTotal,3\n", [{"a": "Total", "b": "3"}], "line 2 looks like a row of totals"),
        ("1,x\n2,y\n", [{"1": "2", "x": "y"}], "line 1 is taken for the header"),
    ):
        lines, said = read("csv", content)
        assert values(lines) == rows, said
        assert notice in said, said


@pytest.mark.parametrize("title", ["Orders\n", "Orders,,\n,,\n", "Shop,Berlin\nYear,2025\n\n", '"Orders,\nall"\n'])
def test_a_title_is_refused_with_the_option_that_skips_it(read, title):
    lines, said = read("csv", title + TABLE)
    skipped = title.count("\n")
    assert lines == [], said
    assert f"add --skip-lines {skipped}." in said, said
    lines, _ = read("csv", title + TABLE, skip_lines=skipped, key_field="id")
    assert (values(lines), [line.key for line in lines]) == (ROWS, [b"007", b"8"])
    assert [line.number for line in lines] == [skipped + 2, skipped + 4]


@pytest.mark.parametrize("separator", "\t|,;")
def test_stray_quotes_never_join_rows_in_silence(read, separator):
    rows = [("1", '"Heroes', "1977"), ("2", "Low", "1977"), ("3", 'Blue Monday 12"', "1983"), ("4", '"Low"', "1990")]
    content = "".join(separator.join(row) + "\n" for row in [("id", "title", "year"), *rows])
    lines, said = read("csv", content)
    assert "line 2: a quote joins the lines up to 4" in said, said
    assert "--no-quotes" in said, said
    assert len(lines) == (0 if separator in "\t|" else 2)
    lines, said = read("csv", content, quotes=False)
    assert ([tuple(row.values()) for row in values(lines)], said) == (rows, "")
    lines, said = read("csv", content, quotes=True)
    assert (len(lines), said) == (2, "")


def test_quotes_that_a_cell_between_tabs_does_not_need_are_reported_once(read):
    assert read("csv", 'id\ttitle\n1\t"Heroes"\n2\t"Low"\n')[1].count("the quotes around a cell are removed") == 1
    assert read("csv", '"id"\t"title"\n1\t"Heroes"\n')[1] == "", "R puts quotes around all text"


@pytest.mark.parametrize(
    "content",
    [
        "Preisliste, Mai 2025\nArtikel;Preis, netto\nTee;1,50\nKuchen;2,75\n",
        "Artikel;Preis, netto;Menge\nTee;1,50;2\nKuchen;2,75;3\nSumme;4,25\n",
        "Name,Vorname;Ort;Jahr\nMüller,Hans;Köln;1990\nMeier,Eva;Bonn\n",
        "Stand, 2025\nArtikel\tPreis, netto\nTee\t1,50\n",
    ],
)
def test_commas_that_may_belong_to_cells_are_not_taken_for_the_separator(read, content):
    lines, said = read("csv", content)
    assert lines == [], said
    assert said.startswith("line "), said
    assert "say which with --separator" in said, said


def test_commas_separate_a_file_whose_cells_have_other_separators(read):
    for cell in ("a;b", '"1;2"', "a|b"):
        lines, said = read("csv", f"id,tags\n1,{cell}\n2,{cell}\n3,{cell}\n")
        assert ([row["tags"] for row in values(lines)], said) == ([cell.strip('"')] * 3, "")


def test_the_rows_of_a_joined_file_follow_its_own_order_of_columns(read):
    lines, said = read("csv", 'id,name\n1,tea\n\ufeff"name","id"\ncake,2\nid,name\n3,soup\n', key_field="id")
    assert [(one.key, json.loads(one.value)["name"]) for one in lines] == [
        (b"1", "tea"),
        (b"2", "cake"),
        (b"3", "soup"),
    ]
    assert "line 3 repeats the header, in another order" in said


@pytest.mark.parametrize(
    ("second", "is_refused"),
    [
        ("id,title,price\n2,Low,9", True),
        ("ID,Name,Price\n2,Low,9", True),
        ("id,title,year\n2,Low,9", True),
        ("id,name\n2,Low", True),
        ("id,name,price,tax\n2,Low,9,1\n3,High,9,1\n4,Top,9,1", True),
        ("sku,title\n2,Low", True),
        ("\ufeffsku,title,year\n2,Low,9", True),
        ("sku,title,year\n2,Low,9", False),
    ],
)
def test_another_header_never_becomes_a_record_in_silence(read, second, is_refused):
    content = f"id,name,price\n1,tea,5\n{second}\n"
    lines, said = read("csv", content)
    assert said.startswith("line 3 "), said
    assert "--header-at 3" in said, said
    assert len(lines) == (1 if is_refused else 3)
    lines, said = read("csv", content, header_lines={3})
    header, *rows = (line.split(",") for line in second.removeprefix("\ufeff").splitlines())
    assert (values(lines[1:]), said) == ([dict(zip(header, row, strict=True)) for row in rows], "")


def test_rows_that_only_resemble_a_header_are_read(read):
    assert read("csv", "id,size,note\n1,2,x\nNA,NA,y\nA7,3,z\n2,,id\n")[1] == ""
    assert read("csv", "city,country\nBonn,Germany\nLyon,France\n")[1] == ""
    lines, said = read("csv", "name,type,note\nid,int,key\nname,type,other\n", has_one_header=True)
    assert (len(lines), said) == (2, "")
    assert "a line break may be missing" in read("csv", "id,name\n1,tea\n2,cakeid,name\n3,soup\n4,rice\n")[1]


def test_an_export_is_not_read_back_without_its_keys(kraft, cluster):
    for topic in "ab":
        cluster.add_topic(topic, 1)
    cluster.add_record("a", 0, "tea", key="k1")
    export = kraft("consume", "a", "--from-beginning", "--format", "csv").out.encode()
    refused = kraft("produce", "b", "--input", "csv", stdin=export)
    assert refused.code == 1
    assert "--input ndjson" in refused.err
    assert "--key-field key" in refused.err
    assert "becomes a new value" in kraft("produce", "b", "--input", "csv", "--key-field", "key", stdin=export).err
    assert [record["key"]["data"] for record in cluster.topics["b"][0]] == ["k1"]


def test_json_keeps_its_spelling_as_an_array_or_as_lines(read):
    for content in (
        f"[{','.join(ELEMENTS)}]",
        "\ufeff[\r\n  " + ",\r\n  ".join(ELEMENTS).replace('":', '":\n ') + "\r\n]\r\n",
        "\n\n".join(ELEMENTS),
        "\r\n".join(ELEMENTS).encode("utf-16"),
    ):
        lines, said = read("json", content)
        assert ([line.value.decode() for line in lines], said) == (ELEMENTS, ""), content
    lines, _ = read("json", '{"k":"\\u00e9"}{"k":1.50} {"k":null}\n{"k":[1, 2]}', key_field="k")
    assert [line.key for line in lines] == ["é".encode(), b"1.50", None, b"[1,2]"]
    assert "jq '.[\"data\"]'" in read("json", '{"data": [{"a":1}]}')[1]
    assert "several arrays" in read("json", "[1]\n[2]")[1]


def test_json_lines_give_the_same_records_in_a_block_as_one_by_one(read):
    keys = {'"a"': b"a", '"\\u00e9\\n"': "é\n".encode(), '""': b"", "-0": b"-0", "1.0e3": b"1.0e3", "null": None}
    for fields in (list(keys)[:3], list(keys)[:5], list(keys)):
        content = "".join(f'{{"k": 0, "k": {field}}}\r\n' for field in fields * 2)
        expected = [(n, keys[field], f'{{"k":0,"k":{field}}}'.encode()) for n, field in enumerate(fields * 2, 1)]
        lines, said = read("json", content, key_field="k")
        assert ([line[:3] for line in lines], said) == (expected, "")
    lines, _ = read("json", '{"a\\"b":1}\n' * 3, key_field='a"b')
    assert [line.key for line in lines] == [b"1"] * 3


def test_a_fault_among_json_lines_is_named_with_its_element_and_line(read):
    for bad, cause in (
        ('{"k":NaN}', "NaN is not a number of JSON"),
        ('{"k":1,}', "not JSON at"),
        ("\x0c", "not JSON at"),
        ('{"other":1}', "the element has no field 'k'"),
        ("12", "the element is not an object"),
    ):
        lines, said = read("json", f'{{"k":1}}\n{{"k":2}}\n\n{{"k":3}}\n{bad}\n{{"k":4}}\n', key_field="k")
        assert [line.key for line in lines] == [b"1", b"2", b"3"]
        assert said.startswith(f"element 4, line 5: {cause}"), said


def test_an_unusual_row_is_noticed_among_many_usual_ones(read):
    usual = "".join(f"{n},a\n" for n in range(450))
    for odd, records, notice in (
        ("n,k", 900, "line 452 repeats the header"),
        (",", 900, ""),
        ("1,a,b", 450, "line 452 does not have the header's 2 cells"),
        ('1,"a\nb"', 901, ""),
        ("1,", 901, ""),
    ):
        lines, said = read("csv", f"n,k\n{usual}{odd}\n{usual}", key_field="k")
        assert (len(lines), said[: len(notice) or None]) == (records, notice)
        assert lines[449][:3] == (451, b"a", b'{"n":"449","k":"a"}')
        assert [line.number for line in lines if not line.key] == ([452] if odd == "1," else [])


def test_records_with_and_without_keys_keep_them_when_blocks_are_joined(read, monkeypatch):
    monkeypatch.setattr(text_input, "_BLOCK_LINES", 2)
    lines, _ = read("csv", "k,v\na,1\nb,2\n,3\n,4\nc,5\n", key_field="k")
    assert [line.key for line in lines] == [b"a", b"b", None, None, b"c"]


def test_a_fault_is_named_and_only_the_records_before_it_are_read(read, monkeypatch):
    monkeypatch.setattr("cli.records.inputs.csv_input.RECORD_CHARACTERS_MAX", 100)
    monkeypatch.setattr("cli.records.inputs.json_input.RECORD_CHARACTERS_MAX", 100)
    for kind, content, options, records, cause in (
        ("csv", "a,b\n1,2\n3,4,5\n6,7\n", {}, 1, "line 3 does not have the header's 2 cells, but 3"),
        ("csv", "a,b\n1,2\n3,4,\n", {}, 1, "line 3 does not have the header's 2 cells, but 3"),
        ("csv", "a,b\n1,2\n3", {}, 1, "some are missing"),
        ("csv", 'a,b\n1,2\n3,"x\n5,6\n', {}, 1, "line 3: a cell in quotes is never closed"),
        ("csv", 'a,b\n1,2\n3,"x\n' + "5,6\n" * 50, {}, 1, "line 3: the row is longer than"),
        ("csv", 'a,b\n"1"x,2\n', {}, 0, "line 2: a cell in quotes has more text"),
        ("csv", "a,,b\n1,,2\n3,4,5\n", {}, 1, "line 3 has a value in column 2"),
        ("csv", "a,b, a\n1,2,3\n", {}, 0, "columns 1, 3 have the name 'a'"),
        ("csv", "a;b,c\n1;2,3\n", {}, 0, "--separator"),
        ("csv", "a,b\n1,2\n", {"key_field": "c"}, 0, "has only a, b"),
        ("csv", b"a,b\n1,2\n\xe9,3\n", {}, 0, "line 3 is not text in utf-8"),
        ("csv", "a,b\n".encode("utf-16-le"), {}, 0, "or utf-16-le for UTF-16"),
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
        assert len(lines) == records, (content, said)
        assert cause in said, (content, said)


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
        assert (values(first), pipe.closed) == ([{"a": "1"}], False)


@pytest.mark.parametrize(
    ("kind", "broken", "whole", "position"),
    [
        ("csv", b"n,m\n1,x\n2,x\n3\n4,x", b"n,m\n1,x\n2,x\n3,x\n4,x", "line 4"),
        (
            "json",
            b'[{"n":"1"},{"n":"2"},{n:3}]',
            b'[{"n":"1"},{"n":"2"},{"n":"3"},{"n":"4"}]',
            "element 3",
        ),
    ],
)
def test_a_refusal_says_what_was_written_and_how_to_go_on(kraft, cluster, kind, broken, whole, position):
    cluster.add_topic("a", 1)
    command = ("produce", "a", "--input", kind, "--key-field", "n")
    ended = kraft(*command, stdin=broken)
    assert ended.code == 1, ended
    assert f"2 records acknowledged. To write what is missing from {position} on" in ended.err, ended
    assert kraft(*command, "--resume-at", position[-1], stdin=whole).code == 0
    assert [record["key"]["data"] for record in cluster.topics["a"][0]] == ["1", "2", "3", "4"]


def test_a_file_that_is_given_in_the_wrong_way_gets_the_right_command(kraft, cluster, away):
    cluster.add_topic("a", 1)
    (away / "my data.ndjson").write_text('{"a":1}\n')
    (away / "copy.ndjson").write_text('{"topic_name": "a"}\n')
    assert "kraft produce a --input json < 'my data.ndjson'" in kraft("produce", "a", "my data.ndjson").err
    assert "--input ndjson < copy.ndjson" in kraft("produce", "a", "copy.ndjson").err
    assert kraft("produce", "a", "x" * 5000).err == ""
    assert "Parquet file" in kraft("produce", "a", stdin=b"PAR1\x15\x04\nPAR1").err
    written = cluster.values("a")
    for arguments, said in (
        (("--input", "json", "copy.ndjson"), "kraft produce a --input json < copy.ndjson"),
        (("--key-field", "id"), "--key-field can't be combined with --input lines"),
        (("--input", "csv", "-D", ";"), "--delimiter can't be combined with --input csv"),
        (("--input", "csv", "--decimal", ","), "--decimal is for --schema"),
    ):
        ended = kraft("produce", "a", *arguments, stdin=b"a\n1\n")
        assert ended.code == 2, ended
        assert said in ended.err, ended
    assert cluster.values("a") == written


@pytest.mark.parametrize(
    ("content", "last"),
    [
        ("user,items\n1,10|20|30\n2,11|12\n", {"user": "2", "items": "11|12"}),
        ("id,place\n1,52.5;13.4\n2,48.1;11.6\n", {"id": "2", "place": "48.1;11.6"}),
        ("name,value\nage,30\nname,Bob\n", {"name": "name", "value": "Bob"}),
        ('id|tags|note\n1|"a|b"|"two\nlines"\n', {"id": "1", "tags": "a|b", "note": "two\nlines"}),
        ('id\tfile\tcode\n1\ta.c\t"f() {\n\tg();\n}"\n', {"id": "1", "file": "a.c", "code": "f() {\n\tg();\n}"}),
    ],
)
def test_ordinary_files_that_resemble_a_doubtful_one_are_read(read, content, last):
    lines, said = read("csv", content)
    assert values(lines[-1:]) == [last], said


def test_a_harmless_notice_does_not_hide_a_later_one(read):
    assert "line 5 becomes a record" in read("csv", "id,size\n1,2\n2,3\nNA,x\nid,weight\n")[1]
    assert "line 3: a quote joins" in read("csv", 'a\n"x"\n"y\nz"\n', separator="\t")[1]
    assert read("csv", "word,kind\n" + "word,noun\n" * 50)[1].count("may be another header") == 5


def test_columns_name_the_cells_of_a_file_without_a_header(read):
    columns, body = ("id", "name", "total"), TABLE.partition("\n")[2]
    for content, options in ((body, {}), ("\ufeff" + body, {}), ("a,b,c\n" + body, {"skip_lines": 1})):
        lines, said = read("csv", content, columns=columns, key_field="id", **options)
        assert (values(lines), [line.key for line in lines], said) == (ROWS, [b"007", b"8"], "")
    lines, said = read("csv", TABLE, columns=columns)
    assert (values(lines), said) == (ROWS, "line 1 repeats the header, and is skipped")
    assert [list(row.values()) for row in values(read("csv", "1;;\n2;b;5\n2;2;2\n", columns=columns)[0])] == [
        ["1", "", ""],
        ["2", "b", "5"],
        ["2", "2", "2"],
    ]
    for content in ("1,a\n", "1,a,5,6\n"):
        lines, said = read("csv", content, columns=columns)
        assert not lines
        assert said.startswith("line 1 does not have a cell for each of the 3 names in --columns, but ")
    assert "line 1 has only one value: if it is a title" in read("csv", "Orders,,\n" + body, columns=columns)[1]
    assert "--columns has only id, name, total" in read("csv", body, columns=columns, key_field="key")[1]
    assert "name its columns with --columns" in read("csv", body)[1]


def test_a_blank_in_the_first_row_of_a_file_without_a_header_changes_no_cell(read):
    lines, _ = read("csv", "1, indented\n2,  more\n3,plain\n", columns=("id", "text"))
    assert [row["text"] for row in values(lines)] == [" indented", "  more", "plain"]


@pytest.mark.parametrize("columns", ["", "a,,b", "a, a"])
def test_columns_need_names_of_their_own(kraft, columns):
    assert "give each column its own name" in kraft("produce", "t", "--input", "csv", "--columns", columns).err


def tar_of(content):
    with tarfile.open(fileobj=(archive := io.BytesIO()), mode="w") as file:
        (member := tarfile.TarInfo("rows")).size = len(content)
        file.addfile(member, io.BytesIO(content))
    return archive.getvalue()


@pytest.mark.sampled(2)
@pytest.mark.parametrize("pack", [gzip.compress, bz2.compress, lzma.compress, tar_of])
@pytest.mark.parametrize(
    ("words", "content", "value"),
    [
        ((), b"a\n", "a"),
        (("--input", "csv", "--columns", "a, b"), b"1,2\n", '{"a":"1","b":"2"}'),
        (("--input", "json"), b"[7]", "7"),
    ],
)
def test_compressed_input_is_refused_with_a_command_that_works(kraft, cluster, pack, words, content, value):
    cluster.add_topic("t", 1)
    ended = kraft("produce", "t", *words, stdin=pack(content))
    assert (ended.code, cluster.values("t")) == (1, [])
    *_, unpacking, command = ended.err.splitlines()[0].partition("its records: ")[2].split(" | ")
    program = shlex.split(unpacking.partition(" < ")[0])
    skip_without(program[0])
    unpacked = subprocess.run(program, input=pack(content), capture_output=True, check=True).stdout
    assert kraft(*shlex.split(command)[1:], stdin=unpacked).code == 0
    assert cluster.values("t") == [value]


def test_binary_records_between_long_delimiters_are_written_as_they_are(kraft, cluster):
    cluster.add_topic("t", 1)
    packed = gzip.compress(b"a\r\nb\r\n")
    assert (kraft("produce", "t", "-D", r"\r\n", stdin=packed).code, cluster.values("t")) == (1, [])
    records = ["PK\x03\x04\n1", "PK\x03\x04\n2"]
    ended = kraft("produce", "t", "-D", "-END", stdin="-END".join(records).encode())
    assert (ended.code, cluster.values("t")) == (0, records)
    assert "the first record is a compressed or binary file" in ended.err


def test_compression_is_recognised_in_a_pipe_that_delivers_single_bytes(kraft, cluster, monkeypatch):
    monkeypatch.setattr(line_source, "READ_BYTES", 1)
    cluster.add_topic("t", 1)
    assert "compressed with bzip2" in kraft("produce", "t", stdin=bz2.compress(b"a\n")).err
    assert (kraft("produce", "t", stdin=b"BZh9").code, cluster.values("t")) == (0, ["BZh9"])
