"""`kraft consume --format parquet` against a real node."""

import datetime as dt
import uuid
from decimal import Decimal

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from cli.records.parquet import decoding, extra, tables
from cli.records.parquet.decoding import Decoder
from cli.terminal.failure import Failure
from tests.cli.parquet.harness.stored_records import framed, write
from tests.schemas.examples import ENDLESS_NULLS, ORDER, ORDER_WITH_NOTE, closed, proto, record

pytestmark = pytest.mark.long


@pytest.mark.ci
def test_avro_fields_and_the_records_own_fields_are_typed_columns(site):
    schema = record(
        ("total", {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}),
        ("day", {"type": "int", "logicalType": "date"}),
        ("id", {"type": "string", "logicalType": "uuid"}),
        ("sizes", {"type": "map", "values": {"type": "array", "items": ["int", "null"]}}),
        ("_OFFSET", "string"),
    )
    value = {"total": Decimal("-1.50"), "day": dt.date(1969, 7, 20), "id": uuid.UUID(int=7), "_OFFSET": "own"}
    topic = site.topic()
    schema_id = site.register(f"{topic}-value", schema)
    headers = [{"name": "h", "value": "1"}, {"name": "h", "value": None}]
    content = framed(schema_id, schema, value | {"sizes": {"a": [1, None]}})
    write(site, topic, {"key": "k", "value": content, "timestamp": 1_767_225_600_001, "headers": headers})
    assert site.table(topic).to_pylist() == [
        {
            "total": Decimal("-1.50"),
            "day": dt.date(1969, 7, 20),
            "id": str(uuid.UUID(int=7)),
            "sizes": [("a", [1, None])],
            "value._OFFSET": "own",
            "_value": None,
            "_raw_value": None,
            "_value_rest": None,
            "_value_schema_id": schema_id,
            "_value_type": "Order",
            "_value_absent": None,
            "_key": "k",
            "_raw_key": None,
            "_topic": topic,
            "_partition": 0,
            "_offset": 0,
            "_timestamp": dt.datetime(2026, 1, 1, 0, 0, 0, 1000, dt.UTC),
            "_headers": [{"name": "h", "value": b"1"}, {"name": "h", "value": None}],
            "_tombstone": False,
            "_partitions_count": 1,
        }
    ]


@pytest.mark.ci
def test_value_without_a_schema_is_text_or_bytes(site):
    topic = site.topic()
    write(site, topic, "tea", "", b"\xff", {"key": b"\xfe", "value": None})
    ended = site.export(topic)
    table = pq.read_table(pa.BufferReader(ended.out), columns=["_value", "_raw_value", "_raw_key", "_tombstone"])
    assert table.to_pydict() == {
        "_value": ["tea", "", None, None],
        "_raw_value": [None, None, b"\xff", None],
        "_raw_key": [None, None, None, b"\xfe"],
        "_tombstone": [False, False, False, True],
    }
    assert ended.err == ""


def test_empty_topic_gives_a_valid_file(site):
    table = site.table(site.topic())
    assert (len(table), table.schema.field("_offset").type) == (0, pa.int64())


def test_columns_are_those_of_the_registered_versions_whichever_the_records_have(site):
    topic = site.topic()
    site.register(f"{topic}-key", "long")
    site.register(f"{topic}-value", record(("id", "boolean"), ("unused", "int")))
    old, new = (site.register(f"{topic}-value", schema) for schema in (ORDER, ORDER_WITH_NOTE))
    empty = site.table(topic).schema
    assert (empty.names[:4], empty.field("_key").type) == (["id", "item", "note", "_value"], pa.int64())
    for value in (None, "text", framed(new, ORDER_WITH_NOTE, {"id": 1, "item": "tea", "note": "soon"})):
        write(site, topic, value)
        assert site.table(topic).schema == empty
    write(site, topic, framed(old, ORDER, {"id": 1, "item": "tea"}))
    assert site.table(topic).select(["_value", "_value_absent"]).to_pydict() == {
        "_value": [None, "text", None, None],
        "_value_absent": [None, None, None, "note"],
    }


def test_text_keys_stay_text_beside_a_registered_schema_that_no_key_has(site):
    topic = site.topic()
    site.register(f"{topic}-key", "long")
    write(site, topic, {"key": "k", "value": "v"})
    assert site.table(topic)["_key"].to_pylist() == ["k"]


def test_valid_protobuf_values_are_not_null_and_rounded_ones_are_counted(site):
    topic = site.topic()
    fields = "google.protobuf.Timestamp at = 1; google.protobuf.Duration wait = 2; Size size = 3;"
    imports = "google/protobuf/timestamp.proto", "google/protobuf/duration.proto"
    site.register(f"{topic}-value", proto(f"message O {{ {fields} }} enum Size {{ S = 0; }}", *imports), "PROTOBUF")
    last = "9999-12-31T23:59:59.999999999Z"
    site.write_json(topic, [{"at": "0001-01-01T00:00:00Z", "wait": "315576000000s", "size": 7}, {"at": last}])
    ended = site.export(topic)
    assert pq.read_table(pa.BufferReader(ended.out), columns=["at", "wait", "size", "_value_rest"]).to_pydict() == {
        "at": [dt.datetime.min.replace(tzinfo=dt.UTC), dt.datetime.max.replace(tzinfo=dt.UTC)],
        "wait": ["315576000000s", None],
        "size": ["7", "S"],
        "_value_rest": ['{"size":7}', f'{{"at":"{last}"}}'],
    }
    assert ended.err.startswith("1 cell had to be null or rounded, so the column _value_rest has what was written.")


@pytest.mark.parametrize("field", ["google.protobuf.Any a", "repeated google.protobuf.Any a"])
def test_protobuf_payload_with_unknown_fields_inside_an_any_keeps_its_bytes(site, field):
    def nested(tag, content):
        return bytes([tag, len(content)]) + content

    topic = site.topic()
    schema = proto(f"message A {{ {field} = 1; }} message B {{ int32 n = 1; }}", "google/protobuf/any.proto")
    prefix = b"\0" + site.register(f"{topic}-value", schema, "PROTOBUF").to_bytes(4) + b"\0"
    known, unknown = (
        prefix + nested(0x0A, nested(0x0A, b"type.googleapis.com/shop.B") + nested(0x12, b"\x08\x07" + more))
        for more in (b"", b"\x18\x01")
    )
    write(site, topic, known, unknown)
    assert site.table(topic)["_raw_value"].to_pylist() == [None, unknown]


@pytest.mark.ci
def test_values_that_do_not_decode_keep_their_bytes_and_are_counted(site):
    topic = site.topic()
    good = framed(site.register(f"{topic}-value", ORDER), ORDER, {"id": 1, "item": "tea"})
    bad = [
        good[:-1],
        good + b"x",
        good[:-1] + b"\xff",
        good[:6] + b"\x01",
        b"plain",
        b"\0\0\0\x7f\x7fx",
        b"\0\xff\0\0\0",
    ]
    write(site, topic, good, *bad, None, good)
    ended = site.export(topic)
    table = pq.read_table(pa.BufferReader(ended.out))
    assert table["_raw_value"].to_pylist() == [None, *bad, None, None]
    assert table["item"].to_pylist() == ["tea", *[None] * 8, "tea"]
    assert table["_tombstone"].to_pylist() == [*[False] * 8, True, False]
    assert "7 values did not decode, so the column _raw_value has the bytes." in ended.err
    assert f"The first is at offset 1 of {topic}-0" in ended.err


def test_payload_that_announces_endless_items_keeps_its_bytes(site):
    topic = site.topic()
    schema, payload = ENDLESS_NULLS
    content = b"\0" + site.register(f"{topic}-value", schema).to_bytes(4) + payload
    write(site, topic, content)
    assert site.table(topic)["_raw_value"].to_pylist() == [content]


@pytest.mark.ci
def test_versions_share_a_table_until_their_types_conflict(site):
    topic = site.topic()
    versions = [
        (record(("id", "int"), ("item", "string")), {"id": 1, "item": "tea"}),
        (ORDER_WITH_NOTE, {"id": 2**40, "item": "cake", "note": "soon"}),
        (record(("id", "string")), {"id": "a"}),
    ]
    old, new, other = (framed(site.register(f"{topic}-value", schema), schema, value) for schema, value in versions)
    write(site, topic, old, new, old, other, old)
    ended = site.kraft("consume", topic, "--from-beginning", "--format", "parquet", code=1)
    assert f"offset 3 of {topic}-0" in ended.err
    assert "value.id is string, but was int64 in earlier records" in ended.err
    assert "--to FOLDER" in ended.err
    table = pq.read_table(pa.BufferReader(ended.out), columns=["id", "note"])
    assert table.to_pydict() == {"id": [1, 2**40, 1, 1], "note": [None, "soon", None, None]}


@pytest.mark.ci
def test_conflicting_versions_that_alternate_make_two_files_in_a_folder(site):
    topic = site.topic()
    versions = [(record(("id", kind)), {"id": value}) for kind, value in (("long", 1), ("string", "a"))]
    old, new = (framed(site.register(f"{topic}-value", schema), schema, value) for schema, value in versions)
    write(site, topic, old, new, b"plain", old, new, old)
    ended = site.kraft("consume", topic, "-g", topic, "--to", "lake", "--format", "parquet")
    files = sorted((site.folder / "lake" / topic).glob("part-*.parquet"))
    assert [pq.read_table(file, columns=["id", "_offset"]).to_pydict() for file in files] == [
        {"id": [1, None, 1, 1], "_offset": [0, 2, 3, 5]},
        {"id": ["a", "a"], "_offset": [1, 4]},
    ]
    assert "1 value did not decode" in ended.err


def test_nested_fields_of_versions_are_merged(site):
    topic = site.topic()
    for line, value in (
        (record(("a", "int"), ("b", "null"), name="Line"), {"a": 1, "b": None}),
        (record(("c", "float"), ("b", ["null", "string"]), ("a", "long"), name="Line"), {"c": 0.5, "b": "x", "a": 2}),
    ):
        site.register(f"{topic}-value", record(("lines", {"type": "array", "items": line})))
        site.write_json(topic, [{"lines": [value]}])
    assert site.table(topic)["lines"].to_pylist() == [[{"a": 1, "b": None, "c": None}], [{"a": 2, "b": "x", "c": 0.5}]]


def test_json_that_the_columns_do_not_hold_is_kept(site):
    topic = site.topic()
    schema = closed(id={"type": "integer"}, price={"type": "number"}, at={"type": "string", "format": "date-time"})
    prefix = b"\0" + site.register(f"{topic}-value", schema, "JSON").to_bytes(4)
    odd = '{"more":1,"id":"7","price":0.12345678901234567890,"at":"2026-01-01T01:00:00+01:00"}'
    write(
        site,
        topic,
        prefix + b'{"id":7,"price":1.10,"at":"2026-01-01T00:00:00Z"}',
        prefix + odd.encode(),
        prefix + b"[]",
    )
    ended = site.export(topic)
    assert "2 cells had to be null or rounded" in ended.err
    table = pq.read_table(pa.BufferReader(ended.out))
    assert table["id"].to_pylist() == [7, None, None]
    assert table["at"].to_pylist() == [dt.datetime(2026, 1, 1, tzinfo=dt.UTC)] * 2 + [None]
    assert table["_value_rest"].to_pylist() == [None, odd, None]
    assert table["_raw_value"].to_pylist() == [None, None, prefix + b"[]"]


def test_protobuf_payload_is_read_as_the_message_that_it_names(site):
    topic = site.topic()
    schema = proto("message A { int32 id = 1; } message B { message C { string name = 1; } }")
    prefix = b"\0" + site.register(f"{topic}-value", schema, "PROTOBUF").to_bytes(4)
    write(site, topic, prefix + b"\0\x08\x07", prefix + b"\x04\x02\x00\x0a\x01x", prefix + b"\x02\x08")
    assert site.table(topic).select(["id", "name", "_raw_value", "_value_type"]).to_pydict() == {
        "_value_type": ["shop.A", "shop.B.C", None],
        "id": [7, None, None],
        "name": [None, "x", None],
        "_raw_value": [None, None, prefix + b"\x02\x08"],
    }


def test_protobuf_payload_with_fields_that_its_schema_lacks_is_typed_and_keeps_its_bytes(site):
    topic, copy = site.topic(), site.topic()
    schema = proto("message A { int32 id = 1; B b = 2; } message B { int32 n = 1; }")
    prefix = b"\0" + site.register(f"{topic}-value", schema, "PROTOBUF").to_bytes(4) + b"\0"
    known, with_third, with_inner = (prefix + b"\x08\x07" + rest for rest in (b"", b"\x18\x01", b"\x12\x02\x18\x01"))
    write(site, topic, known, with_third, with_inner)
    ended = site.export(topic)
    table = pq.read_table(pa.BufferReader(ended.out))
    assert (table["id"].to_pylist(), table["_raw_value"].to_pylist()) == ([7] * 3, [None, with_third, with_inner])
    assert f"offset 1 of {topic}-0: it has fields that its schema lacks" in ended.err
    site.load(copy, ended.out, "--schema", f"{topic}-value", "--schema-ids", "keep")
    assert site.records(copy)[1:] == site.records(topic)[1:]
    assert "may mean another schema here" in site.load(copy, ended.out, "--schema", f"{topic}-value", code=1).err


@pytest.mark.parametrize("kind", ["JSON", "PROTOBUF"])
def test_ordinary_values_are_in_their_columns_and_have_no_rest(site, kind):
    moment = dt.datetime(2026, 1, 31, 12, 30, 0, 250_000, dt.UTC)
    cases = {
        "at": (
            {"type": "string", "format": "date-time"},
            "google.protobuf.Timestamp",
            "2026-01-31T12:30:00.250Z",
            moment,
        ),
        "count": ({"type": "integer"}, "sint64", -(2**63), -(2**63)),
        "price": ({"type": "number"}, "double", 0.1, 0.1),
        "paid": ({"type": "boolean"}, "bool", True, True),
        "tags": ({"type": "array", "items": {"type": "string"}}, "repeated string", ["a"], ["a"]),
        "sizes": (
            {"type": "object", "additionalProperties": {"type": "integer"}},
            "map<string, int32>",
            {"a": 1},
            [("a", 1)],
        ),
        "line": (closed(id={"type": "integer"}), "Line", {"id": 7}, {"id": 7}),
        "day": ({"type": "string", "format": "date"}, None, "2026-01-31", moment.date()),
        "id": ({"type": "string", "format": "uuid"}, None, str(uuid.UUID(int=10)), str(uuid.UUID(int=10))),
        "wait": (None, "google.protobuf.Duration", "-1.5s", "-1.500s"),
        "content": (None, "bytes", "/w==", b"\xff"),
    }
    types = {name: case[kind == "PROTOBUF"] for name, case in cases.items() if case[kind == "PROTOBUF"]}
    fields = " ".join(f"{own} {name} = {number};" for number, (name, own) in enumerate(types.items(), 1))
    imports = "google/protobuf/timestamp.proto", "google/protobuf/duration.proto"
    messages = proto(f"message O {{ {fields} }} message Line {{ int32 id = 1; }}", *imports)
    topic = site.topic()
    site.register(f"{topic}-value", closed(**types) if kind == "JSON" else messages, kind)
    site.write_json(topic, [{name: cases[name][2] for name in types}])
    expected = {name: cases[name][3] for name in types} | {"_value_rest": None}
    assert site.table(topic).select(list(expected)).to_pylist() == [expected]


def test_payload_that_announces_a_huge_text_keeps_its_bytes(site):
    topic = site.topic()
    schema_id = site.register(f"{topic}-value", record(("a", "string"), ("b", "double")))
    content = b"\0" + schema_id.to_bytes(4) + b"\xfe" + b"\xff" * 8 + b"\x01"
    write(site, topic, content)
    assert site.table(topic)["_raw_value"].to_pylist() == [content]


def test_binary_keys_that_look_like_schema_ids_do_not_stop_the_decoding_of_values(site, monkeypatch):
    monkeypatch.setattr(decoding, "UNKNOWN_SCHEMAS_MAX", 2)
    topic = site.topic()
    value = framed(site.register(f"{topic}-value", ORDER), ORDER, {"id": 1, "item": "tea"})
    write(site, topic, *({"key": b"\0\x7f\0\0%c" % number, "value": value} for number in range(3)))
    assert site.table(topic)["item"].to_pylist() == ["tea"] * 3


def test_file_whose_footer_would_outgrow_the_memory_is_refused(site, monkeypatch):
    monkeypatch.setattr(tables, "FOOTER_ENTRIES_MAX", 5)
    topic = site.topic()
    write(site, topic, "tea")
    assert "use --to FOLDER" in site.kraft("consume", topic, "--from-beginning", "--format", "parquet", code=1).err


def test_schemas_of_keys_and_in_headers_are_used(site):
    topic = site.topic()
    key = framed(site.register(f"{topic}-key", "long"), "long", 5)
    value = framed(site.register(f"{topic}-value", ORDER), ORDER, {"id": 1, "item": "tea"})
    guid = uuid.UUID(site.client.api.get_schema_by_id(int.from_bytes(value[:5]))["guid"])
    for named in (value[:5], b"\1" + guid.bytes):
        write(site, topic, {"key": key, "value": value[5:], "headers": [{"name": "__value_schema_id", "value": named}]})
    assert site.table(topic).select(["_key", "item"]).to_pylist() == [{"_key": 5, "item": "tea"}] * 2


def test_export_that_fails_while_it_decodes_leaves_no_readable_file(site, monkeypatch):
    def fail(*_):
        raise Failure("the node is gone")

    topic = site.topic()
    write(site, topic, framed(site.register(f"{topic}-value", ORDER), ORDER, {"id": 1, "item": "tea"}))
    monkeypatch.setattr(Decoder, "decode", fail)
    ended = site.kraft("consume", topic, "--from-beginning", "--format", "parquet", code=1)
    with pytest.raises(pa.ArrowInvalid):
        pq.read_table(pa.BufferReader(ended.out))


@pytest.mark.parametrize(
    ("options", "message"),
    [(("-g", "g"), "needs --to or --drain"), (("--decode",), "always decodes"), (("-f", "%v"), "can't be combined")],
)
def test_options_that_do_not_go_with_parquet_are_refused(site, options, message):
    assert message in site.kraft("consume", "t", "--format", "parquet", *options, code=2).err


def test_old_library_is_named(site, monkeypatch):
    monkeypatch.setattr(extra, "version", lambda _: "17.0.0")
    assert "pip install 'pyarrow>=22'" in site.kraft("consume", "t", "--format", "parquet", code=1).err
