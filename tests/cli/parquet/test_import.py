"""`kraft produce --input parquet` against a real node."""

import datetime as dt
import re
import shlex
import subprocess
import uuid
from contextlib import suppress
from decimal import Decimal

import pyarrow as pa
import pytest

from cli.client.http_client import RequestFailure
from cli.records.parquet import decoding
from cli.records.parquet.input_records import ParquetInput, ParquetOptions
from cli.records.parquet.reading.input_file import InputFile
from cli.records.schema_types import fetch_types
from cli.terminal.failure import Failure
from scripts.bench.nodes import KRAFT
from tests.cli.parquet.conftest import file_of
from tests.cli.parquet.harness.stored_records import framed, write
from tests.schemas.examples import ORDER, ORDER_WITH_NOTE, proto, record

pytestmark = pytest.mark.long
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}
MILLIS = {"type": "long", "logicalType": "timestamp-millis"}
TWICE = pa.array([[("a", 1)], [("a", 1), ("a", 2)]], pa.map_(pa.string(), pa.int8()))
NOON = dt.datetime(2026, 1, 31, 12, tzinfo=dt.UTC)


@pytest.mark.ci
def test_row_without_a_schema_becomes_json_with_all_its_digits(site):
    topic = site.topic()
    columns = {
        "id": pa.array([2**64 - 1], pa.uint64()),
        "total": [Decimal("12345678901234567890.10")],
        "weight": pa.array([0.1], pa.float32()),
        "at": pa.array([1], pa.timestamp("ns", "Europe/Berlin")),
        "day": [dt.date(2026, 1, 31)],
        "uuid": pa.array([uuid.UUID(int=1).bytes], pa.uuid()),
        "city": pa.array(["Köln"]).dictionary_encode(),
        "sizes": pa.array([[(1, [b"a", None])]], pa.map_(pa.int8(), pa.large_list(pa.large_binary()))),
        "pair": pa.array([[1, 2]], pa.list_(pa.int16(), 2)),
        "note": [None],
        "lines": pa.array([[{"a": None}] * 2], pa.large_list(pa.struct([("a", pa.null())]))),
    }
    site.load(topic, columns, "--key-field", "id")
    assert site.kraft("consume", topic, "--from-beginning", "-f", "%k %v").out.decode() == (
        '18446744073709551615 {"id":18446744073709551615,"total":12345678901234567890.10,"weight":0.1,'
        '"at":"1970-01-01T00:00:00.000000001Z","day":"2026-01-31","uuid":"00000000-0000-0000-0000-000000000001",'
        '"city":"Köln","sizes":{"1":["YQ==",null]},"pair":[1,2],"note":null,"lines":[{"a":null},{"a":null}]}'
    )


@pytest.mark.ci
def test_columns_of_other_widths_and_units_fit_a_schema(site):
    topic = site.topic()
    schema = record(("id", "long"), ("total", MONEY), ("at", MILLIS), ("note", ["null", "string"], None))
    schema_id = site.register(f"{topic}-value", schema)
    key_id = site.register(f"{topic}-key", "long")
    columns = {"at": [NOON] * 2, "id": pa.array([7, -8], pa.int8()), "total": [Decimal("1.5"), Decimal("-1.27")]}
    site.load(topic, columns, "--schema", "--key-field", "id", "--key-schema")
    expected = site.topic()
    for row in pa.table(columns).to_pylist():
        write(site, expected, {"key": framed(key_id, "long", row["id"]), "value": framed(schema_id, schema, row)})
    found, wanted = (site.kraft("consume", one, "--from-beginning", "-f", "%k%v").out for one in (topic, expected))
    assert found == wanted


def test_null_gives_a_field_its_default_and_whole_floats_are_integers(site):
    topic = site.topic()
    site.register(f"{topic}-value", record(("id", "long"), ("count", "int", 1)))
    site.load(topic, {"id": [7.0, 8.0], "count": [None, 5]}, "--schema")
    assert site.values(topic) == [{"id": 7, "count": 1}, {"id": 8, "count": 5}]


@pytest.mark.parametrize(
    ("kind", "cells"),
    [
        ("int", [1, 2**31]),
        ("long", pa.array([1, 2**63], pa.uint64())),
        ("long", [1.0, 1.5]),
        ("long", [1, None]),
        ("string", [b"a", b"\xff"]),
        ("double", [1, 2**53 + 1]),
        (MONEY, [Decimal("1.500"), Decimal("1.505")]),
        (MONEY, [Decimal("1.50"), Decimal("123456789.00")]),
        (MILLIS, [NOON, NOON.replace(microsecond=1)]),
        ({"type": "enum", "name": "E", "symbols": ["A"]}, ["A", "B"]),
        ({"type": "fixed", "name": "F", "size": 1}, [b"a", b"ab"]),
        ({"type": "array", "items": "int"}, [[1], [None]]),
        ({"type": "map", "values": "int"}, TWICE),
        (None, pa.array(["1", '1,"b":2'], pa.json_())),
        (None, TWICE),
    ],
)
def test_value_that_would_change_is_refused_after_the_rows_before_it(site, kind, cells):
    topic = site.topic()
    if kind:
        site.register(f"{topic}-value", record(("a", kind)))
    ended = site.load(topic, {"a": cells}, *["--schema"] * bool(kind), code=1)
    assert ended.err.startswith("kraft: row 2: ")
    assert "1 record acknowledged" in ended.err


def test_time_without_a_zone_is_refused_for_a_field_with_one(site):
    topic = site.topic()
    site.register(f"{topic}-value", record(("at", MILLIS)))
    assert "row 1: " in site.load(topic, {"at": [NOON.replace(tzinfo=None)]}, "--schema", code=1).err


@pytest.mark.ci
def test_resume_writes_the_rest_after_a_new_schema_and_refuses_other_rows(site):
    topic = site.topic(3)
    ids = [*range(500), 2**40, *range(501, 700)]
    site.register(f"{topic}-value", record(("id", "int")))
    options = "--schema", "--key-field", "id"
    failed = site.load(topic, {"id": ids}, *options, code=1)
    assert "from row 501 on" in failed.err
    options += "--resume", re.search(r"--resume (\S+)", failed.err)[1]
    site.register(f"{topic}-value", record(("id", "long")))
    assert "the input has changed" in site.load(topic, {"id": [-1, *ids[1:]]}, *options, code=1).err
    site.load(topic, file_of({"id": ids}, row_group_size=7), *options)
    assert sorted(value["id"] for value in site.values(topic)) == sorted(ids)


@pytest.mark.parametrize("cells", [[NOON], [NOON.replace(tzinfo=None)], ["2026-01-31T13:00:00+01:00"], [1769860800000]])
def test_time_field_gives_records_their_timestamps(site, cells):
    topic = site.topic()
    site.load(topic, {"at": cells}, "--time-field", "at")
    assert [one["timestamp"] for one in site.records(topic)] == [1_769_860_800_000]


@pytest.mark.parametrize("late", [None, NOON.replace(year=1969)])
def test_row_without_a_valid_time_is_refused(site, late):
    assert "row 2: " in site.load(site.topic(), {"at": [NOON, late]}, "--time-field", "at", code=1).err


def test_records_that_would_expire_at_once_are_refused(site):
    topic = site.topic()
    site.kraft("topic", "config", topic, "-c", "retention.ms=60000", "--yes")
    old = {"at": [NOON.replace(year=2001)]}
    assert "--allow-expiry" in site.load(topic, old, "--time-field", "at", code=4).err


@pytest.mark.ci
def test_export_imports_as_the_same_records(site):
    topic, copy = site.topic(2), site.topic(2)
    schema_id = site.register(f"{topic}-value", ORDER)
    key = framed(site.register(f"{topic}-key", "string"), "string", "k")
    value = framed(schema_id, ORDER, {"id": 1, "item": "tea"})
    headers = [{"name": "h", "value": b"\xff"}, {"name": "h", "value": None}]
    write(site, topic, {"key": key, "value": value, "headers": headers, "partition_id": 1, "timestamp": 1769860800001})
    write(site, topic, {"key": key, "value": None}, {"key": "plain", "value": "plain"}, value[:-1], "")
    site.load(copy, site.export(topic).out, "--schema", f"{topic}-value", "--key-schema", f"{topic}-key")
    assert site.records(copy) == site.records(topic)


def test_export_without_a_schema_imports_as_the_same_records(site):
    topic, copy = site.topic(), site.topic()
    write(site, topic, '{"a": 1.50}', "", b"\xff", {"key": "", "value": None}, {"key": b"\xfe", "value": "\0"})
    assert "JSON" not in site.load(copy, site.export(topic).out).err
    assert site.records(copy) == site.records(topic)


def test_message_that_is_not_the_schemas_first_is_refused(site):
    topic = site.topic()
    schema = proto("message Created { int32 id = 1; } message Deleted { int32 id = 1; }")
    prefix = b"\0" + site.register(f"{topic}-value", schema, "PROTOBUF").to_bytes(4)
    write(site, topic, prefix + b"\x02\x02\x08\x07")
    ended = site.load(site.topic(), site.export(topic).out, "--schema", f"{topic}-value", code=1)
    assert "row 1: the value is a shop.Deleted" in ended.err


@pytest.mark.parametrize("is_in_header", [False, True])
def test_raw_value_that_would_get_a_meaning_here_is_refused(site, is_in_header):
    """C5"""
    topic = site.topic()
    content = framed(site.register(f"{topic}-value", ORDER), ORDER, {"id": 1, "item": "tea"})
    columns = {"_tombstone": [False], "_raw_value": [content]}
    if is_in_header:
        columns |= {"_raw_value": [content[5:]], "_headers": [[{"name": "__value_schema_id", "value": content[:5]}]]}
    assert "may mean another schema here" in site.load(topic, columns, code=1).err
    site.load(topic, columns, "--schema-ids", "keep")
    assert site.values(topic) == [{"id": 1, "item": "tea"}]


@pytest.mark.parametrize("options", [("--key-field", "item"), ("--by-key",)])
def test_keys_that_change_do_not_keep_their_old_partitions(site, options):
    topic, copy = site.topic(4), site.topic(4)
    key = framed(site.register(f"{topic}-key", "string"), "string", "k")
    value = framed(site.register(f"{topic}-value", ORDER), ORDER, {"id": 1, "item": "tea"})
    write(site, topic, *({"key": key, "value": value, "partition_id": partition} for partition in range(4)))
    site.load(copy, site.export(topic).out, *options)
    assert len({one["partition_id"] for one in site.records(copy)}) == 1


def test_plain_keys_that_get_a_schema_do_not_keep_their_old_partitions(site):
    topic, copy = site.topic(4), site.topic(4)
    site.register(f"{copy}-key", "long")
    write(site, topic, *({"key": key, "value": "v", "partition_id": at} for at in range(4) for key in ("7", None)))
    assert "encodes that key anew" in site.load(copy, site.export(topic).out, "--key-schema", code=4).err
    site.load(copy, site.export(topic).out, "--key-schema", "--by-key")
    assert len({one["partition_id"] for one in site.records(copy) if one["key"]}) == 1
    assert len(site.records(copy)) == 8


def test_added_column_does_not_replace_a_value_that_is_no_record(site):
    topic = site.topic()
    write(site, topic, framed(site.register(f"{topic}-value", "string"), "string", "tea"))
    table = site.table(topic).append_column("__index_level_0__", [[3]])
    assert "remove the column __index_level_0__" in site.load(site.topic(), file_of(table), code=1).err


def test_raw_value_does_not_keep_an_id_that_only_the_export_has_known(site):
    """C5"""
    columns = {"_tombstone": [False], "_raw_value": [b"\0\0\x7f\0\0x"], "_value_schema_id": [0x7F0000], "id": [7]}
    assert "may mean another schema here" in site.load(site.topic(), columns, code=1).err


@pytest.mark.ci
def test_p7_printed_command_resumes_at_a_raw_value_with_the_option_that_it_needs(site):
    topic = site.topic()
    raws = [b"a", b"b", b"\0\0\x7f\0\0x"]
    columns = {"_tombstone": [False] * 3, "_raw_value": raws, "_value_schema_id": [None, None, 0x7F0000]}
    said = site.load(topic, columns, "--resume-at", "2", code=1).err
    _, _, _, *words = shlex.split(said.partition("If you choose --schema-ids keep:")[2].partition(" < ")[0])
    site.kraft(*words, stdin=file_of(columns))
    assert [record.value for record in site.client.read(topic)] == raws[1:]


def test_row_whose_raw_value_was_dropped_does_not_become_a_record_of_defaults(site):
    topic = site.topic()
    site.register(f"{topic}-value", proto("message A { int32 id = 1; }"), "PROTOBUF")
    ended = site.load(topic, {"_tombstone": [False, True, False], "id": [7, None, None]}, "--schema", code=1)
    assert "row 3: it has only nulls" in ended.err


def test_raw_value_whose_schema_the_user_may_not_read_is_refused(site, monkeypatch):
    """C5"""
    columns = {"_tombstone": [False], "_raw_value": [b"\0\0\x7f\0\0x"]}
    site.load(site.topic(), columns)

    def refuse(*arguments):
        try:
            fetch_types(*arguments)
        except RequestFailure as failure:
            failure.status = 403
            raise

    monkeypatch.setattr(decoding, "fetch_types", refuse)
    assert "may mean another schema here" in site.load(site.topic(), columns, code=1).err


def test_export_that_duckdb_has_filtered_imports_with_another_schema(site):
    import duckdb  # noqa: PLC0415 - the environment of the fast tests lacks it

    topic, copy, plain = site.topic(), site.topic(), site.topic()
    for schema, value in ((ORDER, {"id": 1, "item": "a"}), (ORDER_WITH_NOTE, {"id": 2, "item": "b", "note": "c"})):
        content = framed(site.register(f"{topic}-value", schema), schema, value)
        named = [{"name": "__value_schema_id", "value": content[:5]}]
        write(site, topic, {"value": content[5:], "headers": named}, content)
    (site.folder / "all.parquet").write_bytes(site.export(topic).out)
    duckdb.sql("COPY (FROM 'all.parquet' WHERE _offset % 2 = 0) TO 'some.parquet'")
    some = (site.folder / "some.parquet").read_bytes()
    site.register(f"{copy}-value", proto("message O { int32 id = 1; string item = 2; string note = 3; }"), "PROTOBUF")
    site.load(copy, some, "--schema")
    assert site.values(copy) == [{"id": 1, "item": "a", "note": ""}, {"id": 2, "item": "b", "note": "c"}]
    assert "now written as JSON" in site.load(plain, some).err
    assert site.values(plain) == [{"id": 1, "item": "a", "note": None}, {"id": 2, "item": "b", "note": "c"}]


def test_input_that_is_no_intact_file_is_refused(site):
    topic = site.topic()
    whole = file_of({"item": ["tea-and-cake"]}, compression="none", write_page_checksum=True, write_statistics=False)
    twice = file_of(pa.Table.from_arrays([[1], [2]], ["a", "a"]))
    for content in (b"", b"id,item\n", whole[:-1], whole.replace(b"tea-", b"sea-"), twice):
        assert "can't be read as a Parquet file" in site.load(topic, content, code=1).err
    assert "no column 'id' for --key-field: it has item" in site.load(topic, whole, "--key-field", "id", code=1).err
    assert site.records(topic) == []


def test_no_damaged_byte_crashes_the_reader_or_changes_a_value_unnoticed(tmp_path):
    columns = {"id": [1, 2], "tags": [["tea"], None], "total": [Decimal("1.50"), None]}
    whole = file_of(columns, write_page_checksum=True, store_schema=False)
    expected = [b'{"id":1,"tags":["tea"],"total":1.50}', b'{"id":2,"tags":null,"total":null}']
    pages_end = len(whole) - 8 - int.from_bytes(whole[-8:-4], "little")

    def read(content):
        (tmp_path / "file").write_bytes(content)
        reader = ParquetInput([InputFile(tmp_path / "file", "file", {})], ParquetOptions(None, None, {}), print)
        reader.check_rows()
        return [line.value for run in reader.records(reader.rows(1)) for line in run]

    for at in range(len(whole)):
        with suppress(Failure):
            found = read(whole[:at] + bytes([whole[at] ^ 0x15]) + whole[at + 1 :])
            # The footer has no checksum, so a name in it can change unnoticed.
            assert at >= pages_end or found == expected


def test_file_may_come_through_a_pipe(site):
    topic = site.topic()
    command = [KRAFT, "-b", site.node.http_servers, "produce", topic, "--input", "parquet"]
    subprocess.run(command, input=file_of({"id": [1, 2]}), check=True, capture_output=True)
    assert site.values(topic) == [{"id": 1}, {"id": 2}]
