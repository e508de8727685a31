"""Encodes and decodes the offsets and classic groups in `__consumer_offsets`.

The format is Kafka's, so that Kafka's tools can read the topic. Its source is OffsetCommitKey, OffsetCommitValue,
GroupMetadataKey and GroupMetadataValue of Kafka's coordinator. A key or value starts with its version (int16), followed
by the fields of that version. A key of version 0 or 1 names an offset (group, topic, partition), and a key of version 2
names a group. Other keys belong to the newer kinds of groups, which `kinds.py` decodes. A value of None is a tombstone.
Invalid bytes raise DecodeError.

Values are read up to version 4. An offset is written in version 4, with Kafka's tagged field for its topic's id (S17).
Further tagged fields, which Kafka's tools skip, mark an offset of a partition with a log loss (G4) and a group's own
offset in a mirrored topic (M4), and count the topic's checked partitions (G9). An offset that needs no tagged field is
written in version 3, or in version 1 if it has its own expiry.
"""

import struct
from typing import Annotated, ClassVar, Final, NamedTuple
from uuid import UUID

from broker.coordination.effects import LogRecord
from broker.coordination.versioned import decode_versioned, encode_versioned, version_of
from broker.groups.offsets import CommittedOffset, TopicPartition
from wire.codec import DecodeError
from wire.schema import NEVER, NO_UUID, Int32, Int64, Message, Versions, between, empty, since, tag

OFFSET_KEY_VERSION: Final = 1
GROUP_KEY_VERSION: Final = 2
DEPARTURE_TYPE: Final = 1100
GONE_SERVICE_TYPE: Final = 1101
OFFSET_VALUE_VERSION: Final = 3
OFFSET_VALUE_VERSION_WITH_EXPIRY: Final = 1
OFFSET_VALUE_VERSION_WITH_TAGS: Final = 4
GROUP_VALUE_VERSION: Final = 3
_VERSION_AND_LENGTH: Final = struct.Struct(">hh")
_LENGTH: Final = struct.Struct(">h")
_PARTITION: Final = struct.Struct(">i")
_VALUE_START: Final = struct.Struct(">hqih")
_TIMESTAMP: Final = struct.Struct(">q")
_TAGGED_VALUE_START: Final = struct.Struct(">hqiB")
_TAGGED_VALUE_END: Final = struct.Struct(">qBBB16s")  # the timestamp, one tagged field, its tag, its size, the topic id
_CHECKED_VALUE_END: Final = struct.Struct(">qBBB16sBBi")  # the same with a second tagged field, the checked count
_CHECKED_COUNT_TAG: Final = 103
_SHORT_TEXT_BYTES_MAX: Final = 126
"""The longest string whose length takes one byte in a flexible version."""


class OffsetCommitKey(Message, frozen=True):
    wire_versions: ClassVar = Versions(0, 1, flexible_from=NEVER)

    group: str = ""
    topic: str = ""
    partition: Int32 = 0


class OffsetCommitValue(Message, frozen=True):
    wire_versions: ClassVar = Versions(0, 4, flexible_from=4)

    offset: Int64 = 0
    leader_epoch: Annotated[Int32, since(3)] = -1
    metadata: str = ""
    commit_timestamp: Int64 = 0
    expire_timestamp: Annotated[Int64, between(1, 1)] = -1
    topic_id: Annotated[UUID, since(4), tag(0)] = NO_UUID
    cut_epoch: Annotated[Int32, since(4), tag(100)] = -1
    tagged_expire_timestamp: Annotated[Int64, since(4), tag(101)] = -1
    """The expiry time of a commit in version 4, which lacks the field `expire_timestamp`."""
    is_own: Annotated[bool, since(4), tag(102)] = False
    checked_count: Annotated[Int32, since(4), tag(_CHECKED_COUNT_TAG)] = 0


class GroupMetadataKey(Message, frozen=True):
    wire_versions: ClassVar = Versions(2, 2, flexible_from=NEVER)

    group: str = ""


class MemberMetadata(Message, frozen=True):
    member_id: str = ""
    group_instance_id: Annotated[str | None, since(3)] = None
    client_id: str = ""
    client_host: str = ""
    rebalance_timeout: Annotated[Int32, since(1)] = -1
    session_timeout: Int32 = 0
    subscription: bytes = b""
    assignment: bytes = b""


class GroupMetadataValue(Message, frozen=True):
    """A group after its last completed rebalance; `protocol` and `leader` are null if it is empty."""

    wire_versions: ClassVar = Versions(0, 4, flexible_from=4)

    protocol_type: str = ""
    generation: Int32 = 0
    protocol: str | None = None
    leader: str | None = None
    current_state_timestamp: Annotated[Int64, since(2)] = -1
    members: list[MemberMetadata] = empty()


class DepartureKey(Message, frozen=True):
    """Names a member that has left a classic group. `classic/departures.py` explains this record."""

    wire_versions: ClassVar = Versions(DEPARTURE_TYPE, DEPARTURE_TYPE, flexible_from=NEVER)

    group_id: str = ""
    member_id: str = ""


class DepartureValue(Message, frozen=True):
    """An empty value, because the key says everything."""

    wire_versions: ClassVar = Versions(0, 0, flexible_from=0)


class GoneServiceKey(Message, frozen=True):
    """Names a service without members, so that a restart of all nodes keeps its notice (G8).

    The record outlasts the group, which expires if it is empty and has no commit. `lag/watch.py` writes and deletes it.
    """

    wire_versions: ClassVar = Versions(GONE_SERVICE_TYPE, GONE_SERVICE_TYPE, flexible_from=NEVER)

    group_id: str = ""


class GoneServiceValue(Message, frozen=True):
    wire_versions: ClassVar = Versions(0, 0, flexible_from=0)

    stored_at_ms: Int64 = 0
    """The wall time from which the durations in `content` count."""
    content: bytes = b""
    """A `ServiceCopy` of `lag/watched_group.py`, as MessagePack."""


class OffsetRecord(NamedTuple):
    """A decoded record with a group's offset for one partition. `committed` is None if the record deletes it."""

    group_id: str
    partition: TopicPartition
    committed: CommittedOffset | None


class GroupRecord(NamedTuple):
    """A decoded record with the state of a classic group. `value` is None if the record deletes the group."""

    group_id: str
    value: GroupMetadataValue | None


def offset_record(group_id: str, partition: TopicPartition, committed: CommittedOffset | None) -> LogRecord:
    """Return the log record for a committed offset, or its tombstone if `committed` is None.

    The usual values are packed directly instead of with the codec, which is slower. That matters because a commit can
    have 10,000 offsets.
    """
    group = group_id.encode()
    topic = partition.topic.encode()
    start = _VERSION_AND_LENGTH.pack(OFFSET_KEY_VERSION, len(group))
    key = b"".join((start, group, _LENGTH.pack(len(topic)), topic, _PARTITION.pack(partition.partition)))
    if committed is None:
        return LogRecord(key, None)
    offset, leader_epoch, metadata, committed_at_ms, expires_at_ms, cut_epoch, is_own, topic_id, count = committed
    text = metadata.encode()
    if cut_epoch >= 0 or is_own or expires_at_ms is not None or len(text) > _SHORT_TEXT_BYTES_MAX:
        return LogRecord(key, _encode_offset(committed))
    if topic_id is None:
        if count:
            return LogRecord(key, _encode_offset(committed))
        start = _VALUE_START.pack(OFFSET_VALUE_VERSION, offset, leader_epoch, len(text))
        return LogRecord(key, start + text + _TIMESTAMP.pack(committed_at_ms))
    start = _TAGGED_VALUE_START.pack(OFFSET_VALUE_VERSION_WITH_TAGS, offset, leader_epoch, len(text) + 1)
    if count:
        end = _CHECKED_VALUE_END.pack(committed_at_ms, 2, 0, 16, topic_id.bytes, _CHECKED_COUNT_TAG, 4, count)
    else:
        end = _TAGGED_VALUE_END.pack(committed_at_ms, 1, 0, 16, topic_id.bytes)
    return LogRecord(key, start + text + end)


def _encode_offset(committed: CommittedOffset) -> bytes:
    offset, leader_epoch, metadata, committed_at_ms, expires_at_ms, cut_epoch, is_own, topic_id, count = committed
    expiry = -1 if expires_at_ms is None else expires_at_ms
    if cut_epoch >= 0 or is_own or topic_id is not None or count:
        tagged = topic_id or NO_UUID, cut_epoch, expiry, is_own, count
        value = OffsetCommitValue(offset, leader_epoch, metadata, committed_at_ms, -1, *tagged)
        return encode_versioned(value, OFFSET_VALUE_VERSION_WITH_TAGS)
    version = OFFSET_VALUE_VERSION if expires_at_ms is None else OFFSET_VALUE_VERSION_WITH_EXPIRY
    return encode_versioned(OffsetCommitValue(offset, leader_epoch, metadata, committed_at_ms, expiry), version)


def group_record(group_id: str, value: GroupMetadataValue | None) -> LogRecord:
    """Return the log record for a classic group, or its tombstone if `value` is None."""
    key = encode_versioned(GroupMetadataKey(group_id), GROUP_KEY_VERSION)
    return LogRecord(key, None if value is None else encode_versioned(value, GROUP_VALUE_VERSION))


def read_record(key: bytes | None, value: bytes | None) -> OffsetRecord | GroupRecord | None:
    """Decode the record of an offset or a classic group, and return None for any other record. Raises DecodeError."""
    if key is None:
        raise DecodeError("a record of the offsets topic has no key")
    version = version_of(key)
    if version <= OFFSET_KEY_VERSION:
        name = decode_versioned(OffsetCommitKey, key)
        committed = None if value is None else _committed(decode_versioned(OffsetCommitValue, value))
        return OffsetRecord(name.group, TopicPartition(name.topic, name.partition), committed)
    if version == GROUP_KEY_VERSION:
        group = decode_versioned(GroupMetadataKey, key).group
        return GroupRecord(group, None if value is None else decode_versioned(GroupMetadataValue, value))
    return None


def read_departure(key: bytes) -> DepartureKey | None:
    """Decode the key of a departure, and return None for any other key. Raises DecodeError."""
    return decode_versioned(DepartureKey, key) if version_of(key) == DEPARTURE_TYPE else None


def gone_service_record(group_id: str, value: GoneServiceValue | None) -> LogRecord:
    """Return the log record for a service that is gone, or its tombstone if `value` is None."""
    key = encode_versioned(GoneServiceKey(group_id), GONE_SERVICE_TYPE)
    return LogRecord(key, None if value is None else encode_versioned(value, 0))


def read_gone_service(key: bytes) -> GoneServiceKey | None:
    """Decode the key of a gone service, and return None for any other key. Raises DecodeError."""
    return decode_versioned(GoneServiceKey, key) if version_of(key) == GONE_SERVICE_TYPE else None


def _committed(value: OffsetCommitValue) -> CommittedOffset:
    expires_at_ms = max(value.expire_timestamp, value.tagged_expire_timestamp)
    return CommittedOffset(
        offset=value.offset,
        leader_epoch=value.leader_epoch,
        metadata=value.metadata,
        commit_timestamp_ms=value.commit_timestamp,
        expire_timestamp_ms=None if expires_at_ms < 0 else expires_at_ms,
        cut_epoch=value.cut_epoch,
        is_own=value.is_own,
        topic_id=None if value.topic_id == NO_UUID else value.topic_id,
        checked_count=value.checked_count,
    )
