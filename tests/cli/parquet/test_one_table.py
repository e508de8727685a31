"""X3: an exported folder is one table for DuckDB, pandas, Polars and Spark."""

import json
import math
import os
import random
import uuid
from contextlib import suppress
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from archive.frames import encode_frame
from tests.cli.parquet.harness.histories import History
from tests.cli.parquet.harness.random_schemas import MAKERS, object_of
from tests.cli.parquet.harness.readers import plain_rows, plain_shape, recipe_rows
from tests.cli.parquet.harness.stored_records import framed, write
from tests.schemas.examples import closed, record

pytestmark = pytest.mark.long
SEED = int(os.environ.get("KRAFT_TEST_SEED", "0"))
READERS = ["duckdb", "pandas", "polars"]


class Lake:
    """A topic with two partitions, its folder, and the values that it should have."""

    def __init__(self, site):
        self.site = site
        self.topic = site.topic(2)
        self.path = Path("lake", self.topic)
        self.values = [], []
        self.ids = {}

    def register(self, schema):
        self.ids[json.dumps(schema)] = self.site.register(f"{self.topic}-value", schema)

    def write(self, partition, schema, value, expected=None):
        content = value and framed(self.ids[json.dumps(schema)], schema, value)
        write(self.site, self.topic, {"partition_id": partition, "value": content})
        self.values[partition].append(expected or value)

    def export(self):
        before = {file: file.read_bytes() for file in self.path.glob("part-*")}
        ended = self.site.kraft("consume", self.topic, "--to", "lake", "--format", "parquet")
        assert {file: file.read_bytes() for file in before} == before
        if not Path("lake/orders").exists():
            Path("lake/orders").symlink_to(self.topic)
        return ended

    def check(self, rows, *, rounds_nested=False):
        rows = sorted(rows, key=lambda row: (row["_partition"], row["_offset"]))
        values = [*self.values[0], *self.values[1]]
        assert [row["_tombstone"] for row in rows] == [value is None for value in values]
        for row, value in zip(rows, values, strict=True):
            rest = {} if is_null(row.get("_value_rest")) else json.loads(row["_value_rest"])
            for name, expected in (value or {}).items():
                if name in rest:
                    assert str(-(2**53) - 1) in json.dumps(rest[name]), "all other values are in their columns"
                elif not (rounds_nested and isinstance(expected, dict | list) and str(2**53 + 1) in str(expected)):
                    assert_same(row[name], expected)

    def check_readers(self, readers, *, has_one_schema=False):
        for reader in readers:
            self.check(recipe_rows(reader))
            rows = None
            with suppress(*([] if has_one_schema else [Exception])):
                rows = plain_rows(reader)
            if rows is not None:
                self.check(rows, rounds_nested=reader == "pandas")


def is_null(cell):
    return cell is None or str(cell) in ("<NA>", "NaT") or (isinstance(cell, float) and math.isnan(cell))


def assert_same(cell, expected):
    if expected is None:
        assert is_null(cell)
    elif isinstance(expected, dict):
        assert all(is_null(cell[name]) for name in cell.keys() - expected.keys())
        for name, member in expected.items():
            assert_same(cell[name], member)
    elif isinstance(expected, list):
        for item, member in zip(cell, expected, strict=True):
            assert_same(item, member)
    elif isinstance(cell, str) and type(expected) in (int, float):  # no other type holds the whole column
        assert type(expected)(Decimal(cell)) == expected
    else:
        assert (cell.item() if hasattr(cell, "item") else cell) == expected


def export_history(site, number):
    """Export a random history, and return its lake, and whether its schema has never changed."""
    chance = random.Random(f"{SEED} {number}")
    history = History(chance)
    lake = Lake(site)
    site.client.api.update_subject_config(f"{lake.topic}-value", {"compatibility": "BACKWARD"})
    lake.register(history.versions[0])
    for _ in range(20):
        action = chance.random()
        if action < 0.2:
            lake.export()
        elif action < 0.4 and number % 4:
            history.change()
            lake.register(history.versions[-1])
        elif action < 0.55:
            lake.write(chance.randrange(2), None, None)
        else:
            schema = chance.choice(history.versions[-2:])
            lake.write(chance.randrange(2), schema, *history.draw(schema))
    lake.export()
    return lake, len(history.versions) == 1


@pytest.mark.parametrize("number", range(24))
def test_x3_readers_give_the_written_values_of_a_random_history_or_their_plain_calls_fail(site, number):
    lake, has_one_schema = export_history(site, number)
    lake.check_readers(READERS, has_one_schema=has_one_schema)


@pytest.mark.usefixtures("spark")
@pytest.mark.parametrize("number", [pytest.param(1, marks=pytest.mark.regression), 0, *range(2, 8)])
def test_x3_spark_gives_the_written_values_of_a_random_history_or_its_plain_call_fails(site, number):
    lake, has_one_schema = export_history(site, number)
    lake.check_readers(["pyspark"], has_one_schema=has_one_schema)


@pytest.mark.parametrize("reader", [*READERS, "pyspark"])
@pytest.mark.parametrize("kind", MAKERS)
@pytest.mark.parametrize("number", [0, 2])  # without dates after the year 9999, which pandas' plain call refuses
def test_x3_plain_call_reads_a_folder_with_any_types_that_began_with_a_tombstone(site, request, reader, kind, number):
    if reader == "pyspark":
        request.getfixturevalue("spark")
    schema, fields = MAKERS[kind](random.Random(f"0 {kind} {number}")).root()
    lake = Lake(site)
    site.register(f"{lake.topic}-value", schema, kind)
    lake.write(0, None, None)
    lake.export()
    site.write_json(lake.topic, [object_of(fields)() for _ in range(5)], "-p", "1")
    lake.export()
    assert plain_shape(reader) == (6, site.table(lake.topic).schema.names)


@pytest.mark.ci
def test_x3_a_folder_may_have_json_inside_a_list(site):
    lake = Lake(site)
    schema = record(("a", {"type": "array", "items": ["long", "string"]}))
    lake.register(schema)
    lake.write(0, schema, {"a": [7, "b"]})
    lake.export()
    assert pq.read_table("lake/orders")["a"].to_pylist() == [["7", '"b"']]


@pytest.mark.ci
@pytest.mark.parametrize("is_exported_before", [False, True])
def test_x3_a_long_that_becomes_a_double_is_not_rounded(site, is_exported_before):
    lake = Lake(site)
    old, new = (record(("id", "long"), ("total", kind)) for kind in ("long", "double"))
    lake.register(old)
    lake.write(0, None, None)
    lake.export()
    lake.write(1, old, {"id": 2**60 + 1, "total": -(2**53) - 1})
    if is_exported_before:
        lake.export()
    lake.register(new)
    lake.write(1, new, {"id": 2, "total": 2.75})
    assert ("1 cell had to be null or rounded" in lake.export().err) != is_exported_before
    assert pq.read_table("lake/orders", columns=["total", "_value_rest"]).slice(1).to_pydict() == (
        {"total": ["-9007199254740993", "2.75"], "_value_rest": [None, None]}
        if is_exported_before
        else {"total": [-(2.0**53), 2.75], "_value_rest": ['{"total":-9007199254740993}', None]}
    )


def test_x3_a_folder_without_records_has_the_columns_of_a_schema_that_is_registered_later(site):
    lake = Lake(site)
    schema = record(("id", "long"), ("nothing", "null"))
    lake.export()
    lake.register(schema)
    lake.export()
    assert pq.read_table("lake/orders").schema.names[0] == "id"
    lake.write(0, None, None)
    lake.write(0, schema, {"id": 2**60 + 1, "nothing": None})
    lake.export()
    lake.check_readers(READERS, has_one_schema=True)


def test_x3_the_columns_outlast_their_schemas_and_their_files(site):
    lake = Lake(site)
    old, new = record(("a", "int")), record(("b", "int"))
    lake.register(old)
    lake.write(0, old, {"a": 1})
    lake.export()
    for file in lake.path.glob("*.parquet"):
        file.unlink()
    lake.register(new)
    site.client.api.delete_subject_version(f"{lake.topic}-value", "1")
    for _ in range(2):
        lake.write(0, new, {"b": 1})
        lake.export()
        files = sorted(lake.path.glob("*.parquet"))
        assert [pq.read_schema(file).names[:2] for file in files] == [["a", "b"]] * 2
        for file in files:
            file.unlink()


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (("long", 7), ("string", "007"), ["7", "007"]),
        (("long", 7), (["long", "string"], "a"), ["7", '"a"']),
        (("int", 7), ({"type": "int", "logicalType": "date"}, 1), ["7", "1970-01-02"]),
    ],
)
def test_x3_types_that_have_nothing_in_common_are_read_as_text(site, old, new, expected):
    lake = Lake(site)
    for (kind, value), text in zip((old, new), expected, strict=True):
        lake.register(record(("a", kind)))
        lake.write(0, record(("a", kind)), {"a": value}, {"a": text})
        lake.export()
    lake.check_readers(READERS)


def test_x3_a_string_that_becomes_bytes_is_read_and_copied_as_bytes(site):
    lake = Lake(site)
    for kind, value, content in (("string", "abcd", b"abcd"), ("bytes", b"\xff", b"\xff")):
        lake.register(record(("a", kind)))
        lake.write(0, record(("a", kind)), {"a": value}, {"a": content})
        lake.export()
    lake.check_readers(READERS)
    site.load(copy := site.topic(2), b"", lake.path, "--schema", f"{lake.topic}-value")
    assert site.table(copy)["a"].to_pylist() == [b"abcd", b"\xff"]


def test_x3_an_integer_of_json_schema_becomes_a_number(site):
    lake = Lake(site)
    for kind, value in (("integer", 3), ("number", 2.75)):
        site.register(f"{lake.topic}-value", closed(total={"type": kind}), "JSON")
        site.write_json(lake.topic, [{"total": value}], "-p", "0")
        lake.values[0].append({"total": value})
        lake.export()
    lake.check_readers(READERS)


def test_x3_a_folder_of_0_15_keeps_its_columns_and_their_types(site):
    lake = Lake(site)
    schema = record(("id", {"type": "string", "logicalType": "uuid"}), ("total", "long"))
    lake.register(schema)
    value = {"id": uuid.UUID(int=7), "total": 3}
    lake.write(0, schema, value)
    old = site.table(lake.topic).drop_columns(["_value", "_value_absent", "_partitions_count"])
    old = old.set_column(0, "id", pa.array([value["id"].bytes], pa.uuid())).replace_schema_metadata()
    topic = site.client.api.get_topic(lake.topic)
    settings = {"the topic": lake.topic, "--format": "parquet", "--isolation": "read_committed"}
    state = {name: topic[name] for name in ("cluster_id", "topic_id")} | {"settings": settings, "positions": {0: [1]}}
    (lake.path / "_kraft").mkdir(parents=True)
    (lake.path / "_kraft/000000000001.state").write_bytes(encode_frame(b"KEXP", {"state": state, "files": {}}))
    pq.write_table(old, lake.path / f"part-{topic['topic_id']}-0-{0:020}.parquet")
    for partition, written in ((1, None), (0, value)):
        lake.write(partition, schema, written)
        lake.export()
    assert [pq.read_schema(file) for file in lake.path.glob("*.parquet")] == [old.schema] * 4
    for reader in READERS:
        assert len(plain_rows(reader)) == 3
