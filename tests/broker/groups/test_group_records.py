"""Records in the offsets topic have the bytes of Kafka's schemas, so Kafka's tools can read them."""

from uuid import UUID

import pytest

from broker.groups.offsets import CommittedOffset, TopicPartition
from broker.groups.records import (
    GroupMetadataValue,
    GroupRecord,
    MemberMetadata,
    OffsetRecord,
    group_record,
    offset_record,
    read_record,
)
from wire.codec import DecodeError

T3 = TopicPartition("topic", 3)
OFFSET_KEY = bytes.fromhex("0001 0001 67 0005 746f706963 00000003")
OFFSET_VALUE_3 = bytes.fromhex("0003 000000000000002a 00000007 0004 6e6f7465 00000000000003e8")
OFFSET_VALUE_1 = bytes.fromhex("0001 000000000000002a 0004 6e6f7465 00000000000003e8 00000000000007d0")
GROUP_KEY = bytes.fromhex("0002 0001 67")
GROUP_VALUE = bytes.fromhex(
    "0003 0008 636f6e73756d6572 00000005 0005 72616e6765 0001 6d 00000000000003e8 00000001"
    "0001 6d 0001 69 0001 63 0002 2f68 00000bb8 000007d0 00000001 53 00000001 41"
)
COMMITTED = CommittedOffset(42, 7, "note", 1000)
GROUP = GroupMetadataValue(
    "consumer", 5, "range", "m", 1000, [MemberMetadata("m", "i", "c", "/h", 3000, 2000, b"S", b"A")]
)


def test_offsets_are_written_in_version_3():
    assert offset_record("g", T3, COMMITTED) == (OFFSET_KEY, OFFSET_VALUE_3)
    assert read_record(OFFSET_KEY, OFFSET_VALUE_3) == OffsetRecord("g", T3, COMMITTED)


def test_the_id_of_the_topic_is_in_the_tagged_field_that_kafka_has_for_it():
    value = bytes.fromhex("0004 000000000000002a 00000007 05 6e6f7465 00000000000003e8 01 00 10" + "00" * 15 + "09")
    committed = COMMITTED._replace(topic_id=UUID(int=9))
    assert offset_record("g", T3, committed) == (OFFSET_KEY, value)
    for change in ({}, {"metadata": "x" * 126}, {"metadata": "x" * 127}, {"expire_timestamp_ms": 2000}):
        other = committed._replace(**change)
        assert read_record(*offset_record("g", T3, other)) == OffsetRecord("g", T3, other)


def test_lengths_of_names_and_metadata_are_in_bytes():
    partition, committed = TopicPartition("thème", 2**31 - 1), CommittedOffset(2**63 - 1, -1, "grüße", -1)
    assert read_record(*offset_record("群", partition, committed)) == OffsetRecord("群", partition, committed)


def test_offsets_with_their_own_retention_are_written_in_version_1():
    expiring = CommittedOffset(42, -1, "note", 1000, 2000)
    assert offset_record("g", T3, expiring) == (OFFSET_KEY, OFFSET_VALUE_1)
    assert read_record(OFFSET_KEY, OFFSET_VALUE_1) == OffsetRecord("g", T3, expiring)


def test_groups_are_written_in_version_3():
    assert group_record("g", GROUP) == (GROUP_KEY, GROUP_VALUE)
    assert read_record(GROUP_KEY, GROUP_VALUE) == GroupRecord("g", GROUP)


def test_an_empty_group_has_neither_protocol_nor_leader():
    key, value = group_record("g", GroupMetadataValue("consumer", 6, None, None, 1000))
    assert value == bytes.fromhex("0003 0008 636f6e73756d6572 00000006 ffff ffff 00000000000003e8 00000000")
    assert read_record(key, value) == GroupRecord("g", GroupMetadataValue("consumer", 6, None, None, 1000))


def test_tombstones():
    assert offset_record("g", T3, None) == (OFFSET_KEY, None)
    assert read_record(OFFSET_KEY, None) == OffsetRecord("g", T3, None)
    assert group_record("g", None) == (GROUP_KEY, None)
    assert read_record(GROUP_KEY, None) == GroupRecord("g", None)


@pytest.mark.parametrize(
    ("value", "found"),
    [
        ("0000 000000000000002a 0004 6e6f7465 00000000000003e8", COMMITTED._replace(leader_epoch=-1)),
        ("0002 000000000000002a 0004 6e6f7465 00000000000003e8", COMMITTED._replace(leader_epoch=-1)),
        ("0004 000000000000002a 00000007 05 6e6f7465 00000000000003e8 00", COMMITTED),
    ],
)
def test_other_versions_of_kafka_are_read(value, found):
    assert read_record(OFFSET_KEY, bytes.fromhex(value)) == OffsetRecord("g", T3, found)


def test_unknown_types_of_records_are_skipped():
    assert None is read_record(b"\0\3\0\1g", b"\0\0\0\0\0\1")


@pytest.mark.parametrize(
    ("key", "value"),
    [
        (None, b""),
        (b"", None),
        (b"\0", None),
        (b"\xff\xff", None),
        (OFFSET_KEY[:-1], None),
        (OFFSET_KEY, b""),
        (OFFSET_KEY, b"\0\5" + OFFSET_VALUE_3[2:]),
        (OFFSET_KEY, OFFSET_VALUE_3[:-1]),
        (GROUP_KEY, GROUP_VALUE[:-1]),
    ],
)
def test_malformed_records_are_refused(key, value):
    with pytest.raises(DecodeError):
        read_record(key, value)
