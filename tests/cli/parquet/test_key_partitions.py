"""X2: a copy through ndjson or Parquet keeps each key in one partition, or lets the user choose."""

import json
from collections import defaultdict

import pytest

from cli.records.inputs.line_runs import RUN_RECORDS
from tests.cli.parquet.conftest import file_of
from tests.cli.parquet.harness.stored_records import write

pytestmark = pytest.mark.long
FORMATS = pytest.mark.parametrize("form", ["ndjson", "parquet"])
KEYS = [f"user-{number}" for number in range(30)]


def export(site, topic, form, *options):
    return site.kraft("consume", topic, "--from-beginning", "--format", form, *options).out


def load(site, topic, form, content, *options, code=0):
    return site.kraft("produce", topic, "--input", form, *options, stdin=content, code=code)


def partitions_of_keys(site, topic):
    found = defaultdict(set)
    for record in site.records(topic):
        found[json.dumps(record["key"])].add(record["partition_id"])
    return found


def scattered(site, partitions=2):
    """Return a topic whose keys are where no hash puts them."""
    topic = site.topic(partitions)
    write(site, topic, *({"key": key, "value": "old", "partition_id": at % 2} for at, key in enumerate(KEYS)))
    return topic


@FORMATS
@pytest.mark.ci
def test_keys_are_refused_by_another_number_of_partitions_until_the_user_chooses(site, form):
    topic = scattered(site)
    content = export(site, topic, form)
    same, by_key, kept = site.topic(2), site.topic(6), site.topic(6)
    load(site, same, form, content)
    assert partitions_of_keys(site, same) == partitions_of_keys(site, topic)

    assert f"had 2 partitions, and {by_key} has 6" in load(site, by_key, form, content, code=4).err
    assert site.records(by_key) == []
    load(site, by_key, form, content, "--by-key")
    write(site, by_key, *({"key": key, "value": None} for key in KEYS))
    assert list(map(len, partitions_of_keys(site, by_key).values())) == [1] * len(KEYS)

    load(site, kept, form, content, "--keep-partitions")
    assert partitions_of_keys(site, kept) == partitions_of_keys(site, topic)


@FORMATS
def test_a_late_key_is_refused_before_the_first_write_and_records_without_keys_are_not(site, form):
    topic, copy = site.topic(1), site.topic(3)
    site.kraft("produce", topic, stdin=b"v\n" * (2 * RUN_RECORDS))
    unkeyed = export(site, topic, form)
    site.kraft("produce", topic, "v", "-k", "late")
    assert f"{2 * RUN_RECORDS + 1} has a key" in load(site, copy, form, export(site, topic, form), code=4).err
    assert site.records(copy) == []
    load(site, copy, form, unkeyed)
    assert {record["partition_id"] for record in site.records(copy)} == {0}


def test_exports_without_the_number_keep_their_partitions(site):
    topic = scattered(site)
    lines = [
        {name: record[name] for name in ("offset", "partition_id", "key", "value")} for record in site.records(topic)
    ]
    contents = {
        "ndjson": "\n".join(map(json.dumps, lines)).encode(),
        "parquet": file_of(site.table(topic).drop_columns("_partitions_count")),
    }
    for form, content in contents.items():
        copy = site.topic(6)
        load(site, copy, form, content)
        assert partitions_of_keys(site, copy) == partitions_of_keys(site, topic)


def test_groups_drains_filters_and_streams_give_the_number_too(site):
    topic, copy = scattered(site), site.topic(6)
    record = '{"partition_id":1,"timestamp_type":"CREATE_TIME","key":{"type":"STRING","data":"k"},"value":null}'
    contents = [
        export(site, topic, "ndjson", "-g", f"{topic}-member", "-n", len(KEYS)),
        export(site, topic, "ndjson", "-g", f"{topic}-drain", "--drain"),
        export(site, topic, "ndjson", "--key", KEYS[3], "--json-values"),
        f'{{"event":"start","id":"0,0"}}\n{record}\n'.encode(),
        f"retry: 1000\nid: 0,0\n\ndata: {record}\n\n".encode(),
    ]
    for content in contents:
        assert "had 2 partitions" in load(site, copy, "ndjson", content, code=4).err


@pytest.mark.parametrize(("form", "decoding"), [("ndjson", ["--decode"]), ("parquet", [])])
def test_a_decoded_key_keeps_its_partition_only_if_it_gets_its_bytes_back(site, form, decoding):
    topic, copy = site.topic(2), site.topic(2)
    site.register(f"{topic}-key", "long")
    site.register(f"{copy}-key", "int")
    lines = (json.dumps({"key": number, "value": "v", "partition_id": number % 2}) for number in range(10))
    load(site, topic, "ndjson", "\n".join(lines).encode(), "--key-schema")
    content = export(site, topic, form, *decoding)
    for options in ([], ["--key-schema"]):
        assert "encodes that key anew" in load(site, copy, form, content, *options, code=4).err
    load(site, copy, form, content, "--key-schema", f"{topic}-key")
    assert partitions_of_keys(site, copy) == partitions_of_keys(site, topic)


def test_a_key_with_a_translated_id_is_refused_until_the_user_chooses(site):
    topic, copy = site.topic(2), site.topic(2)
    site.register(f"{topic}-key", "long")
    site.register(f"{copy}-key", "long")
    load(site, topic, "ndjson", b'{"key":7,"value":"v","partition_id":1}', "--key-schema")
    document = json.loads(export(site, topic, "ndjson"))
    document["key"] = "\0\0\0\x7f\x7f\x0e"  # as from a cluster in which this schema has another id
    translated = ("ndjson", json.dumps(document).encode(), "--schema-ids", "translate")
    assert "encodes that key anew" in load(site, copy, *translated, code=4).err
    load(site, copy, *translated, "--keep-partitions")
    assert partitions_of_keys(site, copy) == partitions_of_keys(site, topic)
