"""Converts the records of `__consumer_offsets` to JSON, for reads with `format=decoded`."""

from typing import Any, Final

import msgspec

from broker.groups.consumer_protocol import decode_assignment, decode_subscription
from broker.groups.group import CONSUMER
from broker.groups.kind import KindRecord
from broker.groups.kinds import read_kind_record
from broker.groups.offsets import CommittedOffset
from broker.groups.records import (
    GroupMetadataValue,
    MemberMetadata,
    OffsetRecord,
    read_departure,
    read_gone_service,
    read_record,
)
from wire.codec import DecodeError
from wire.record_batch import Record

_encode: Final = msgspec.json.Encoder().encode


def decode_group_record(record: Record) -> Record:
    """Return the record with its key and value converted to JSON, or unchanged if Kraft can't decode it."""
    try:
        if (own_key := read_departure(record.key or b"") or read_gone_service(record.key or b"")) is not None:
            return _decode_kind(record, KindRecord(own_key, None if record.value is None else {}))
        known = read_record(record.key, record.value)
        other = read_kind_record(record.key or b"", record.value) if known is None else None
    except DecodeError:
        return record
    if known is None:
        return record if other is None else _decode_kind(record, other[1])
    key: dict[str, Any] = {"group": known.group_id}
    value: dict[str, Any] | None
    if isinstance(known, OffsetRecord):
        key |= {"topic": known.partition.topic, "partition": known.partition.partition}
        value = None if known.committed is None else _offset(known.committed)
    else:
        value = None if known.value is None else _group(known.value)
    return record._replace(key=_encode(key), value=None if value is None else _encode(value))


def _decode_kind(record: Record, known: KindRecord) -> Record:
    """Convert a record of one of the newer kinds of groups, such as those of KIP-848, to JSON.

    The fields have Kafka's names. The key's `type` is the name of the record's schema.
    """
    fields = msgspec.structs.asdict(known.key)
    key = {"group": fields.pop("group_id"), "type": type(known.key).__name__.removesuffix("Key"), **fields}
    return record._replace(key=_encode(key), value=None if known.value is None else _encode(known.value))


def _group(value: GroupMetadataValue) -> dict[str, Any]:
    is_consumer = value.protocol_type == CONSUMER
    return {
        "protocol_type": value.protocol_type,
        "generation": value.generation,
        "protocol": value.protocol,
        "leader": value.leader,
        "current_state_timestamp_ms": value.current_state_timestamp,
        "members": [_member(member, is_consumer=is_consumer) for member in value.members],
    }


def _member(member: MemberMetadata, *, is_consumer: bool) -> dict[str, Any]:
    subscription: Any = member.subscription
    assignment: Any = member.assignment
    # With any other protocol type, only the group's members know what these bytes mean.
    if is_consumer:
        try:
            subscription = decode_subscription(member.subscription).topics
            assignment = [{"topic": topic, "partition": at} for topic, at in decode_assignment(member.assignment)]
        except DecodeError:
            pass
    return {
        "member_id": member.member_id,
        "instance_id": member.group_instance_id,
        "client_id": member.client_id,
        "client_host": member.client_host,
        "rebalance_timeout_ms": member.rebalance_timeout,
        "session_timeout_ms": member.session_timeout,
        "subscription": subscription,
        "assignment": assignment,
    }


def _offset(committed: CommittedOffset) -> dict[str, Any]:
    """Return the fields of a committed offset for JSON.

    `cut_epoch` and `is_own` are left out unless they are set, because they matter only after a log loss and for a
    mirrored topic.
    """
    fields = committed._asdict()
    if committed.cut_epoch < 0:
        del fields["cut_epoch"]
    if not committed.is_own:
        del fields["is_own"]
    return fields
