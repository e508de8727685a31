"""Input of `kraft produce`: documents of `kraft consume`, text saved by Windows, files, one value."""

import json
import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cli.records.inputs.line_runs import Line
from cli.records.inputs.line_source import LineFormat, Splitter, runs
from cli.records.inputs.record_documents import DocumentFormat
from cli.records.outputs.record_format import ConsumedRecord, json_document
from cli.terminal.failure import Failure
from wire.record_batch import build_batch, iterate_batches

CONTENT = st.none() | st.binary(max_size=20) | st.text(max_size=10).map(lambda text: text.encode(errors="replace"))
HEADERS = st.lists(st.tuples(st.text(st.characters(codec="utf-8"), max_size=3), CONTENT), max_size=4).map(tuple)
TIMES = st.integers(-1, 1 << 60)


def document(**fields) -> bytes:
    return json.dumps(fields).encode()


@pytest.mark.ci
@given(st.lists(st.tuples(CONTENT, CONTENT, HEADERS, TIMES, st.integers(0, 99)), min_size=1, max_size=5))
def test_a_printed_record_is_parsed_to_the_same_record(records):
    lines = []
    for number, (key, value, headers, timestamp_ms, partition) in enumerate(records, 1):
        printed = json_document(ConsumedRecord("t", partition, 7, timestamp_ms, key, value, headers))
        assert b"\n" not in printed
        lines.append(DocumentFormat().parse(number, printed))
    assert [line.partition for line in lines] == [record[4] for record in records]
    (batch,) = iterate_batches(build_batch([(line.key, line.value, line.headers, line.timestamp_ms) for line in lines]))
    found = [(record.key, record.value, record.headers, record.timestamp_ms) for record in batch.records()]
    assert found == [record[:4] for record in records]


def test_documents_keep_their_partitions_and_fields(kraft, cluster):
    cluster.add_topic("a", 3)
    stdin = b"\xef\xbb\xbf" + b"\r\n\n".join(
        (
            document(value="x", partition_id=2),
            document(value=None, key="k", partition_id=1),
            document(value="y", key="k"),
        )
    )
    ended = kraft("produce", "a", "--input", "ndjson", stdin=stdin)
    assert (ended.code, ended.err) == (0, "")
    assert [record["value"]["data"] for record in cluster.topics["a"][2]][:1] == ["x"]
    assert [record["key"]["data"] for record in cluster.topics["a"][1]][:1] == ["k"]
    assert len(cluster.values("a")) == 3


def test_partitions_missing_in_the_topic_are_replaced_by_key_on_request(kraft, cluster):
    cluster.add_topic("a", 1)
    stdin = b"\n".join(document(value=str(number), key="k", partition_id=number) for number in range(3))
    ended = kraft("produce", "a", "--input", "ndjson", stdin=stdin)
    assert ended.code == 3
    assert "line 2 is of partition 1, but topic a has only 0 to 0: --by-key" in ended.err
    assert cluster.values("a") == []
    assert kraft("produce", "a", "--input", "ndjson", "--by-key", stdin=stdin).code == 0
    assert kraft("produce", "a", "--input", "ndjson", "-p", "0", stdin=stdin).code == 0
    assert cluster.values("a") == ["0", "1", "2"] * 2


@pytest.mark.parametrize(
    ("line", "said"),
    [
        (b"hello", "not JSON: Expecting value at character 1"),
        (b'{"value":"x"', "not JSON"),
        (b"[]", "expected an object a line"),
        (b'[{"value":"x"},', "begins an array: expected documents of kraft consume --format ndjson"),
        (b'{"key":"k"}', "value is missing"),
        (b'{"value":"x","valeu":"y"}', "valeu is none of"),
        (b'{"value":"x","value":"y"}', "value is given twice"),
        (b'{"order":1,"total":5}', "leave out --input ndjson"),
        (b'{"event":"start","id":"a7"}', "leave out --input ndjson"),
        (b'{"topic":"t","payload":"x"}', "leave out --input ndjson"),
        (b'{"value":{"type":"STRING","data":"a","size":9}}', "only the beginning"),
        (b'{"key":null,"payload":"x","headers":["a"]}', "names and values"),
        (b'{"value":{"base64":"?"}}', "value is not valid base64"),
        (b'{"value":"\\ud800"}', "half of a surrogate pair"),
        (b'{"value":"x","headers":{"a":"b"}}', "headers must be a list"),
        (b'{"value":"x","headers":[{"name":1,"value":"b"}]}', "a header must be"),
        (b'{"value":"x","timestamp":"today"}', "today is not a time"),
        (b'{"value":"x","partition_id":-1}', "partition_id must be a whole number"),
        (b'{"value":"x","partition_id":true}', "partition_id must be a whole number"),
        (b'{"value":"\xff"}', "is not text in utf-8"),
        ('{"value":"é"}'.encode("cp1252"), "is not text in utf-8: name the input's encoding"),
        (b"[" * 200_000, "line 1"),
        (b'{"value":"x","offset":' + b"9" * 5000 + b"}", "line 1"),
    ],
)
def test_an_invalid_document_is_refused_with_the_reason(line, said):
    with pytest.raises(Failure, match="line 1") as refused:
        DocumentFormat().parse(1, line)
    assert said in refused.value.message


def test_a_value_or_whole_files_are_a_record_each(kraft, cluster, away):
    cluster.add_topic("a", 1)
    (away / "one").write_bytes(b"first\nsecond\n")
    (away / "two").write_bytes(b"")
    assert kraft("produce", "a", "hello wörld", "-k", "k", stdin=b"not read\n").code == 0
    assert kraft("produce", "a", "-f", "one", "-f", "two", "-f", "-", stdin=b"a\nb").code == 0
    assert cluster.values("a") == ["hello wörld", "first\nsecond\n", "", "a\nb"]
    assert cluster.topics["a"][0][0]["key"]["data"] == "k"
    absent = kraft("produce", "a", "-f", "one", "-f", "absent")
    assert absent.code == 2
    assert "-f absent: No such file" in absent.err
    assert "1 record acknowledged. To write what is missing from file 2 on" in absent.err
    for arguments in (
        ("x", "-f", "one"),
        ("x", "-D", ";"),
        ("x", "--encoding", "utf-16"),
        ("--input", "ndjson", "-k", "k"),
        ("--encoding", "hex"),
    ):
        assert kraft("produce", "a", *arguments).code == 2, arguments


def test_a_file_of_ndjson_is_not_one_record(kraft, cluster, away):
    cluster.add_topic("a", 1)
    (away / "dump").write_text('{"value":"v"}\n{"value":"w"}\n')
    ended = kraft("produce", "a", "--input", "ndjson", "-f", "dump")
    assert ended.code == 2
    assert "read a file of ndjson with < FILE" in ended.err
    assert cluster.values("a") == []


def test_another_delimiter(kraft, cluster):
    cluster.add_topic("a", 1)
    assert kraft("produce", "a", "-D", r"\0", stdin=b"a\nb\0c\0").code == 0
    assert cluster.values("a") == ["a\nb", "c"]


@given(
    st.lists(st.sampled_from([b"a", b"-", b"=", b"-=", b"=-", b"aa"]), max_size=20),
    st.sampled_from([b"-", b"-=", b"--"]),
)
def test_a_delimiter_is_found_across_pieces_of_input(pieces, delimiter):
    cutter = Splitter(delimiter)
    found = [text for piece in pieces for text in cutter.feed(piece)]
    expected = b"".join(pieces).split(delimiter)
    assert found == expected[:-1]
    assert cutter.finish() == [text for text in expected[-1:] if text]


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("stdin", "said", "options", "values"),
    [
        (b"\xef\xbb\xbfa\nb\n", "keep a byte-order mark:", ["--encoding", "utf-8"], ["a", "b"]),
        (b"a\r\nb\r\n", "keep the CR of each CRLF:", ["-D", r"\r\n"], ["a", "b"]),
        (b"a\rb\r", "keep CRs, which end its lines:", ["-D", r"\r"], ["a", "b"]),
        (
            b"\xef\xbb\xbfa\r\nb",
            "keep a byte-order mark and the CR of each CRLF:",
            ["--encoding", "utf-8", "-D", r"\r\n"],
            ["a", "b"],
        ),
        ("äö\nb".encode("utf-16-le"), "has zero bytes:", ["--encoding", "utf-16-le"], ["äö", "b"]),
    ],
)
def test_marks_of_windows_are_kept_with_a_hint(kraft, cluster, stdin, said, options, values):
    cluster.add_topic("kept", 1)
    cluster.add_topic("dropped", 1)
    ended = kraft("produce", "kept", stdin=stdin)
    assert (ended.code, len(ended.err.splitlines())) == (0, 1)
    assert said in ended.err
    assert all(option in ended.err for option in options)
    assert cluster.values("kept") != values
    ended = kraft("produce", "dropped", *options, stdin=stdin)
    assert (ended.code, ended.err) == (0, "")
    assert cluster.values("dropped") == values


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_a_mark_decides_for_documents_and_refuses_plain_lines(kraft, cluster, encoding):
    cluster.add_topic("a", 1)
    lines = "\ufeffä\nਊ\n".encode(encoding)  # the second letter has the byte of a newline
    refused = kraft("produce", "a", "-q", stdin=lines)
    assert (refused.code, cluster.values("a")) == (1, [])
    assert f"--encoding {encoding[:6]} " in refused.err
    assert kraft("produce", "a", "--encoding", encoding[:6], stdin=lines).code == 0
    assert kraft("produce", "a", "--input", "ndjson", stdin='\ufeff{"value":"ਊ"}\r\n'.encode(encoding)).code == 0
    assert kraft("produce", "a", "--input", "csv", stdin="\ufeffa,b\nਊ,ä\n".encode(encoding)).code == 0
    assert cluster.values("a") == ["ä", "ਊ", "ਊ", '{"a":"ਊ","b":"ä"}']


def test_utf_16_without_a_mark_needs_its_byte_order(kraft, cluster):
    cluster.add_topic("a", 1)
    ended = kraft("produce", "a", "--encoding", "utf-16", stdin="a\n".encode("utf-16-le"))
    assert (ended.code, cluster.values("a")) == (1, [])
    assert "line 1 is not text in utf-16" in ended.err


def test_documents_without_the_option_give_a_hint(kraft, cluster):
    cluster.add_topic("a", 1)
    printed = json_document(ConsumedRecord("a", 0, 0, 0, None, b"x", ()))
    assert "--input ndjson converts them back" in kraft("produce", "a", stdin=printed).err


@pytest.mark.parametrize(
    ("text", "encoding"), [(b"good\nbad \xff\nafter\n", "utf-8"), ("good\nbad".encode("utf-16") + b"\0", "utf-16")]
)
def test_undecodable_text_stops_before_its_line(kraft, cluster, text, encoding):
    cluster.add_topic("a", 1)
    ended = kraft("produce", "a", "--encoding", encoding, stdin=text)
    assert ended.code == 1
    assert f"line 2 is not text in {encoding}" in ended.err
    assert "1 record acknowledged. To write what is missing from line 2 on" in ended.err
    assert cluster.values("a") == ["good"]


def test_a_character_may_come_in_two_pieces():
    reader, writer = os.pipe()
    found = runs(reader, LineFormat(), encoding="utf-16")
    encoded = "ü\ny\n".encode("utf-16")
    os.write(writer, encoded[:3])
    os.write(writer, encoded[3:7])
    assert [line.value for line in next(found)] == ["ü".encode()]
    os.write(writer, encoded[7:])
    os.close(writer)
    assert [(line.number, line.value) for run in found for line in run] == [(2, b"y")]
    os.close(reader)


@pytest.mark.parametrize(
    ("line", "record"),
    [
        (b'{"key": 7, "value": {"total": 1.50, "a": ["\\u00e9"]} }', (b"7", b'{"total": 1.50, "a": ["\\u00e9"]}')),
        (b'{"value":1e400,"k\\u0065y":false}', (b"false", b"1e400")),
        (
            (
                b'{"topic":"t","partition":1,"offset":1,"tstype":"create","ts":5,"broker":1,'
                b'"headers":["a","b","n",null],"key":"\xff\\u0001","payload":"\xfe\xc3\xa9"}'
            ),
            (b"\xff\x01", b"\xfe\xc3\xa9", (("a", b"b"), ("n", None)), 5, 1),
        ),
        (
            (
                b'{"partition_id":1,"offset":0,"timestamp":5,"timestamp_type":"CREATE_TIME","headers":[{"name":"a",'
                b'"value":"Yg=="}],"key":{"type":"BINARY","data":"/wE="},"value":{"type":"JSON","data":{"a":1.0}}}'
            ),
            (b"\xff\x01", b'{"a":1.0}', (("a", b"b"),), 5, 1),
        ),
        (
            b'data: {"timestamp_type":"CREATE_TIME","headers":[{"name":"a","value":"Yg=="}],"key":null,"value":null}',
            (None, None, (("a", b"b"),)),
        ),
    ],
)
def test_json_and_the_lines_of_kcat_and_of_streams_are_records(line, record):
    assert DocumentFormat().parse(1, line) == Line(1, *record)


def test_the_events_of_a_stream_are_no_records_and_a_gap_is_reported(kraft, cluster):
    cluster.add_topic("a", 1)
    record = b'{"timestamp_type":"CREATE_TIME","value":{"type":"STRING","data":"v"}}'
    lines = b'{"event":"start","id":"0,0"}\n%b\n\n{"event":"end","id":"1,0","reason":"finished"}\n' % record
    assert kraft("produce", "a", "--input", "ndjson", stdin=lines)[::2] == (0, "")
    events = b'retry: 1000\nid: 0\n\nevent: gap\nid: 1\ndata: {"message":"too large"}\n\ndata: %b\n\n' % record
    ended = kraft("produce", "a", "--input", "ndjson", stdin=events)
    assert ended[::2] == (0, "line 6: the stream lacks records: too large\n")
    assert cluster.values("a") == ["v", "v"]


def test_blank_lines_among_keys_and_values_are_no_records(kraft, cluster):
    cluster.add_topic("a", 1)
    assert kraft("produce", "a", "-K", ":", stdin=b"a:1\n\nb:2\n \r\n\n").code == 0
    assert cluster.values("a") == ["1", "2"]
