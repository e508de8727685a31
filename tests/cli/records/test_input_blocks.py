"""`kraft produce` converts usual lines in blocks, which must give what the input's author has written."""

import csv
import io
import json
import tempfile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cli.records.inputs.csv_input import CsvOptions, CsvReader
from cli.records.inputs.csv_records import CellOptions
from cli.records.inputs.line_runs import RUN_RECORDS, Line, RunScale
from cli.records.inputs.line_source import runs
from cli.records.inputs.record_documents import DocumentFormat
from cli.records.inputs.text_input import TextInput, runs_of
from cli.terminal.failure import Failure

TEXTS = st.text('a7 ,;"\\é😀\n\r\x0c\x85\u2028', max_size=4) | st.text("a7é\x0c\u2028", max_size=3)
JSON_TEXTS = st.sampled_from(
    ["1.50", "-0", "1E+400", "12345678901234567890123", "true", "[ ]", '{"a" : [1.0, "\\u00e9"]}']
)
CONTENTS = st.one_of(
    st.just(("null", None)),
    st.builds(lambda text, is_ascii: (json.dumps(text, ensure_ascii=is_ascii), text.encode()), TEXTS, st.booleans()),
    JSON_TEXTS.map(lambda text: (text, text.encode())),
    st.sampled_from(
        [
            ('"\\u0022"', b'"'),
            ('"\\u0000"', b"\0"),
            ('{"base64":"/w=="}', b"\xff"),
            ('{"b\\u0061se64":"/w=="}', b"\xff"),
        ]
    ),
)
"""Pairs of JSON and the bytes that it stands for."""
DOCUMENTS = st.fixed_dictionaries(
    {"value": CONTENTS},
    optional={
        "key": CONTENTS,
        "timestamp": st.sampled_from([("0", 0), ("1700000000000", 1_700_000_000_000), ("null", None)]),
        "partition_id": st.sampled_from([("0", 0), ("7", 7), ("null", None)]),
        "headers": st.sampled_from(
            [("[]", ()), ('[{"name":"é","value":null},{"name":"é","value":""}]', (("é", None), ("é", b"")))]
        ),
    },
)
FAULTS = {
    '{"value":"a","value":"b"}': "value is given twice",
    '{"key":"a","value":"\\u0022\\u0022","key":0}': "key is given twice",
    '{"value":"\\u0022\\u0022","key":0,"key":0}': "key is given twice",
    '{"value":"a","timestamp":null,"timestamp":1}': "timestamp is given twice",
    '{"value":[{"n":1,"\\u006e":1}]}': "n is given twice",
    '{"value":"a","headers":[{"name":"a","name":"a","value":null}]}': "name is given twice",
    '{"value":"\\ud800"}': "value holds half of a surrogate pair",
    '{"value":"\\udc00"}': "value holds half of a surrogate pair",
    '{"value":"a","timestamp":1700000000}': "timestamp 1700000000 looks like seconds",
    '{"value":"a","partition_id":-1}': "partition_id must be a whole number",
    '{"value":{"type":"STRING","data":"a","size":9}}': "value is only the beginning",
    '{"value":{"base64":"!"}}': "value is not valid base64",
    '{"key":"a"}': "value is missing",
}


def documents_in(texts):
    """Return the records of these lines, and the message of the failure after them."""
    lines = []
    singly = RunScale(1 / RUN_RECORDS)  # a failure drops the run that is not full yet
    try:
        for run in runs(None, DocumentFormat(), ahead=["\n".join([*texts, ""]).encode()], scale=singly):
            lines += run
    except Failure as failure:
        return lines, failure.message
    return lines, None


@pytest.mark.ci
@given(st.lists(DOCUMENTS, min_size=1, max_size=4), st.sampled_from(["", " "]))
def test_a_block_of_documents_gives_the_records_that_it_spells(documents, blank):
    texts = []
    expected = []
    for number, document in enumerate(documents, 1):
        members = [f'"{name}":{blank}{text}{blank}' for name, (text, _) in document.items()]
        texts.append(f"{{{','.join(members)}}}{blank}")
        meant = {name: content for name, (_, content) in document.items()}
        details = meant.get("headers", ()), meant.get("timestamp"), meant.get("partition_id")
        expected.append(Line(number, meant.get("key"), meant["value"], *details))
    assert documents_in(texts) == (expected, None)


@pytest.mark.parametrize(("fault", "said"), FAULTS.items())
def test_a_fault_among_usual_documents_ends_the_records_at_its_line(fault, said):
    usual = '{"key": "k", "value": "v"}'
    lines, message = documents_in([*[usual] * 700, fault, usual])
    assert lines == [Line(number, b"k", b"v") for number in range(1, 701)]
    assert message.startswith(f"line 701: {said}")


def rows_in(text, separator=None):
    """Return the records of a CSV file with the key in the column `id`, and all that is said about it."""
    options = CsvOptions(
        columns=(),
        separator=separator,
        skip_lines=0,
        quotes=True,
        header_lines=frozenset(),
        has_one_header=False,
        cells=CellOptions(key_field="id"),
    )
    lines = []
    said = []
    with tempfile.TemporaryFile() as file:
        file.write(text.encode())
        file.seek(0)
        source = TextInput(file.fileno(), None)
        try:
            for run in runs_of(CsvReader(source, options, said.append).records(), source):
                lines += run
        except Failure as failure:
            said.append(failure.message)
    return lines, said


@pytest.mark.ci
@given(
    st.lists(st.tuples(TEXTS, TEXTS), min_size=2, max_size=5),
    st.sampled_from(["note", "größe", 'in "m"', "__class__"]),
    st.sampled_from([",", ";", "\t"]),
    st.sampled_from(["\n", "\r\n", "\r"]),
    st.sampled_from(["", "user-"]),
)
def test_a_block_of_rows_gives_the_cells_that_were_written(cells, name, separator, line_end, prefix):
    def spelled(row):
        csv.writer(target := io.StringIO(), delimiter=separator).writerow(row)
        return target.getvalue().removesuffix("\r\n") + line_end

    names = ["text", "id", name]
    rows = [[first, f"{prefix}{index}", last] for index, (first, last) in enumerate(cells)]
    text = spelled(names)
    expected = []
    for row in rows:
        number = len(io.StringIO(text, newline="").readlines()) + 1
        expected.append((number, row[1].encode(), list(zip(names, row, strict=True))))
        text += spelled(row)
    for content in (text, text.removesuffix(line_end)):
        lines, _ = rows_in(content, separator)
        assert [(line.number, line.key, list(json.loads(line.value).items())) for line in lines] == expected


@pytest.mark.parametrize(
    ("unusual", "records_count", "said"),
    [
        ("a\nb,c,d", 50, "line 52 does not have the header's 2 cells, but 1"),
        ("id,city", 100, "line 52 repeats the header"),
        (" ID , City", 50, "line 52 looks like the header of another file"),
        ("x,CITY", 101, "line 52 becomes a record, but may be another header"),
        (" , ", 100, None),
    ],
)
def test_an_unusual_row_is_noticed_in_a_file_without_numbers(unusual, records_count, said):
    usual = "kim,Oslo\n" * 50
    lines, messages = rows_in(f"id,city\n{usual}{unusual}\n{usual}")
    assert len(lines) == records_count
    assert [message[: len(said or "")] for message in messages] == ([said] if said else [])
