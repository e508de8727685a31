"""`kraft produce --input parquet` with several files, and with folders."""

import random
import re
from pathlib import Path

import pyarrow as pa
import pytest

from cli.records.parquet.reading import export_order
from tests.cli.parquet.conftest import file_of
from tests.cli.parquet.harness.stored_records import framed, write
from tests.schemas.examples import record

pytestmark = pytest.mark.long


def save(name, content):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_bytes(content if isinstance(content, bytes) else file_of(content))


def load(site, topic, *arguments, code=0):
    return site.load(topic, b"", *arguments, code=code)


@pytest.mark.ci
def test_folder_is_imported_with_the_columns_of_its_paths(site):
    topic = site.topic()
    save("sales/zip=01234/year=2025/data_10.parquet", {"id": [2]})
    save("sales/zip=01234/year=2025/data_2.parquet", {"id": [1]})
    save("sales/zip=99999/year=__HIVE_DEFAULT_PARTITION__/0", {"id": [3]})
    save("sales/zip=K%C3%B6ln%2F1/year=7/a.parquet", {"id": [4], "year": [2007]})
    for ignored in ("_SUCCESS", ".a.crc", "_temporary/0"):
        save(f"sales/{ignored}", b"")
    save("empty.parquet", {"other": pa.array([], pa.int8())})
    Path("sales/loop").symlink_to(".")
    load(site, topic, "sales", "empty.parquet", "-f", "sales/zip=01234", "--key-field", "zip")
    assert site.values(topic) == [
        {"id": 1, "zip": "01234", "year": 2025},
        {"id": 2, "zip": "01234", "year": 2025},
        {"id": 3, "zip": "99999", "year": None},
        {"id": 4, "zip": "Köln/1", "year": 2007},
    ]


def test_columns_of_paths_get_the_types_of_the_schema(site):
    topic = site.topic()
    day = {"type": "int", "logicalType": "date"}
    site.register(f"{topic}-value", record(("id", "int"), ("zip", "string"), ("month", "int"), ("day", day)))
    save("t/zip=12345/month=01/day=2025-01-31/a.parquet", {"id": [1]})
    load(site, topic, "t", "--schema")
    assert site.values(topic) == [{"id": 1, "zip": "12345", "month": 1, "day": "2025-01-31"}]


def damaged():
    content = file_of({"id": [7], "item": ["cake"]}, compression="none", write_page_checksum=True)
    return content.replace(b"cake", b"lake", 1)


@pytest.mark.parametrize(
    ("last", "message"),
    [
        (b"id,item\n", "can't be read as a Parquet file"),
        (damaged(), "can't be read as a Parquet file"),
        (file_of({"item": ["tea"]}), "no column 'id'"),
        (file_of({"id": ["seven"], "item": ["tea"]}), "does not fit"),
        (file_of({"id": [7]}), "does not fit"),
        (file_of({"id": [1], "item": ["tea"]}) * 2, "several Parquet files"),
    ],
    ids=["text", "damage", "key", "type", "field", "two"],
)
def test_bad_last_file_is_named_before_the_first_write(site, last, message):
    topic = site.topic()
    site.register(f"{topic}-value", record(("id", "long"), ("item", "string")))
    save("t/a.parquet", {"id": [1], "item": ["tea"]})
    save("t/b.parquet", last)
    ended = load(site, topic, "t", "--schema", "--key-field", "id", code=1)
    assert message in ended.err
    assert "t/b.parquet" in ended.err
    assert site.records(topic) == []


def test_path_without_a_plain_table_is_refused(site):
    topic = site.topic()
    Path("empty").mkdir()
    save("delta/_delta_log/0.json", b"{}")
    assert "missing: No such file" in load(site, topic, "missing", code=2).err
    assert "has no files" in load(site, topic, "empty", code=2).err
    assert "deleted rows" in load(site, topic, "delta", code=1).err


@pytest.mark.parametrize("counts", [(3, 3), (3, 3000), (3000, 3)])
def test_stream_of_two_files_is_refused(site, counts):
    topic = site.topic()
    stream = b"".join(file_of({"id": range(count)}) for count in counts)
    assert "several Parquet files" in site.load(topic, stream, code=1).err
    site.load(topic, file_of({"text": ["PAR1PAR1"], "file": [file_of({"id": [1]})]}, compression="none"))
    assert len(site.records(topic)) == 1


def test_resume_continues_in_a_later_file_and_refuses_a_new_earlier_one(site):
    topic = site.topic(3)
    site.register(f"{topic}-value", record(("id", "int")))
    ids = [*range(150), 2**40, *range(151, 300)]
    for name, start in (("b", 0), ("c", 100), ("d", 200)):
        save(f"t/{name}.parquet", {"id": ids[start : start + 100]})
    options = "t", "--schema", "--key-field", "id"
    failed = load(site, topic, *options, code=1)
    assert "row 151 (in t/c.parquet)" in failed.err
    options += "--resume", re.search(r"--resume (\S+)", failed.err)[1]
    site.register(f"{topic}-value", record(("id", "long")))
    save("t/a.parquet", {"id": [-1]})
    assert "the input has changed" in load(site, topic, *options, code=1).err
    Path("t/a.parquet").unlink()
    load(site, topic, *options)
    assert sorted(value["id"] for value in site.values(topic)) == sorted(ids)


def exported(rows, **more):
    """Return the columns of an export with these partitions and offsets, in which every third row is a tombstone."""
    return {
        "_partition": [partition for partition, _ in rows],
        "_offset": [offset for _, offset in rows],
        "_key": [f"k{offset}" for _, offset in rows],
        "_value": [f"v{offset}" if offset % 3 else None for _, offset in rows],
        "_tombstone": [not offset % 3 for _, offset in rows],
    } | {name: [cell] * len(rows) for name, cell in more.items()}


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.ci), *range(1, 9)])
def test_x5_export_is_imported_by_offset_however_its_rows_lie_in_files(site, monkeypatch, seed):
    monkeypatch.setattr(export_order, "SORTED_BYTES", 1500)
    monkeypatch.setattr(export_order, "PIECE_BYTES", 500)
    chance = random.Random(seed)
    topic = site.topic(2)
    rows = [(partition, offset) for partition in range(2) for offset in range(100)]
    files = [[] for _ in range(5)]
    for index, row in enumerate(rows):
        files[chance.randrange(5) if chance.random() < (0.3, 0, 0.01)[seed % 3] else index // 40].append(row)
    for number, own in enumerate(files):
        if chance.random() < 0.3:
            chance.shuffle(own)
        more = {"_value_type": None} if number % 2 else {}
        save(f"t/{chance.random()}.parquet", exported(own, **more))
    load(site, topic, "t")
    found = [(one["partition_id"], one["key"], one["value"]) for one in site.records(topic)]
    assert found == [(partition, f"k{offset}", f"v{offset}" if offset % 3 else None) for partition, offset in rows]


def test_x5_exports_whose_offsets_give_no_order_are_refused(site):
    topic = site.topic()
    for topic_id, offset in (("a-1", 0), ("a-2", 5)):
        save(f"ids/part-{topic_id}-0-{offset:020}.parquet", exported([(0, offset)]))
    assert "different topic ids" in load(site, topic, "ids", code=4).err
    save("twice/a.parquet", exported([(0, 1), (0, 4)]))
    save("twice/b.parquet", exported([(0, 4), (0, 5)]))
    assert "offset 4 of partition 0 is there twice" in load(site, topic, "twice", code=4).err
    save("twice/b.parquet", {"id": [1]})
    assert "lacks the offsets" in load(site, topic, "twice", code=1).err
    assert site.records(topic) == []


def test_x5_exported_folder_with_conflicting_versions_imports_as_the_same_records(site):
    topic, copy = site.topic(2), site.topic(2)
    versions = [record(("id", "long")), record(("id", "string"))]
    ids = [site.register(f"{topic}-value", schema) for schema in versions]
    values = [{"id": 1}, {"id": "two"}, None, {"id": 4}, {"id": "five"}, {"id": 6}, None]
    for _ in range(2):
        for value in values:
            at = int(bool(value) and isinstance(value["id"], str))
            content = value and framed(ids[at], versions[at], value)
            write(site, topic, *({"key": "k", "value": content, "partition_id": own} for own in range(2)))
        site.kraft("consume", topic, "--to", "day=1", "--format", "parquet")
    load(site, copy, f"day=1/{topic}")
    assert site.values(copy) == values * 4
