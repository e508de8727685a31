"""Readers choose how much of a value they get, and group records as JSON."""

import json

import pytest

from api.http.reads.group_records import decode_group_record
from broker.groups.consumer_protocol import encode_assignment, encode_subscription
from broker.groups.offsets import CommittedOffset, TopicPartition
from broker.groups.records import GroupMetadataValue, MemberMetadata, group_record, offset_record
from tests.api.http.harness.sent_batches import send
from wire.records import Record


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        (b"abcdef", {"type": "STRING", "data": "abcd", "size": 6}),
        (b"abcd", {"type": "STRING", "data": "abcd"}),
        ("abcü€".encode(), {"type": "STRING", "data": "abc", "size": 8}),
        ("ab€d".encode(), {"type": "STRING", "data": "ab", "size": 6}),
        ("\N{GRINNING FACE}!".encode(), {"type": "STRING", "data": "\N{GRINNING FACE}", "size": 5}),
        (b"\xff\xfe\xfd\x00\x01", {"type": "BINARY", "data": "//79AA==", "size": 5}),
        (b"\x80\x80\x80\x80\x80", {"type": "BINARY", "data": "gICAgA==", "size": 5}),
        (b"", {"type": "STRING", "data": ""}),
        (None, None),
    ],
)
async def test_long_values_are_truncated_between_characters(api, value, shown):
    await api.topic()
    await send(api, value)
    fetched = await api.fetch(query="offset=0&max_value_bytes=4")
    assert [record["value"] for record in fetched.body["records"]] == [shown]
    path = "/v3/clusters/-/topics/t/records:stream?offset=earliest&timeout=0&max_value_bytes=4"
    lines = (await api("GET", path, headers={"Accept": "application/x-ndjson"})).body
    assert [line["value"] for line in lines if "offset" in line] == [shown]


async def test_a_part_of_a_document_is_refused_as_json(api):
    await api.topic()
    await send(api, b'{"a":1}')
    answer = await api.fetch(query="offset=0&format=json&max_value_bytes=4")
    assert answer.status == 400
    assert "max_value_bytes" in answer.body["message"]


async def test_other_topics_have_nothing_to_decode(api):
    await api.topic()
    await send(api, b'{"a":1}', b"\xff")
    records = (await api.fetch(query="offset=0&format=decoded")).body["records"]
    assert [record["value"]["type"] for record in records] == ["STRING", "BINARY"]


def decoded(stored):
    found = decode_group_record(Record(5, 7, stored.key, stored.value, ()))
    return json.loads(found.key), found.value and json.loads(found.value)


def test_the_records_of_a_group_are_its_offsets_and_members():
    at = TopicPartition("orders", 2)
    key = {"group": "billing", "topic": "orders", "partition": 2}
    value = {"offset": 42, "leader_epoch": 3, "metadata": "m", "commit_timestamp_ms": 9, "expire_timestamp_ms": None}
    value |= {"topic_id": None, "checked_count": 0}
    assert decoded(offset_record("billing", at, CommittedOffset(42, 3, "m", 9))) == (key, value)
    assert decoded(offset_record("billing", at, None)) == (key, None)
    member = MemberMetadata(
        "m1", None, "app", "/10.0.0.1", 1, 2, encode_subscription(["orders"]), encode_assignment([at])
    )
    for protocol, shown in (("consumer", ["orders"]), ("connect", "AAEAAAABAAZvcmRlcnP/////AAAAAA==")):
        group, described = decoded(group_record("billing", GroupMetadataValue(protocol, 1, "range", "m1", 3, [member])))
        assert (group, described["members"][0]["subscription"]) == ({"group": "billing"}, shown)


@pytest.mark.parametrize("key", [None, b"", b"\x00", b"\x00\x09new kind", b"\x00\x01\xff"])
def test_records_of_unknown_kinds_stay_as_they_are(key):
    record = Record(0, 0, key, b"value", ())
    assert record is decode_group_record(record)
