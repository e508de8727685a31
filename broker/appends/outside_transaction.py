"""Appends outside a transaction at the leader of a partition, over the record link to that broker.

The names of the call and of its fields are part of the protocol between brokers. Invariant (S15): a refusal means that
nothing was written, and it has the type and the details that the leader's replica gave it.
"""

from collections.abc import Collection
from typing import Final
from uuid import UUID

from msgspec import Struct

from broker.access.identity import Identity
from broker.appends.clock_skew import correct_timestamps
from broker.appends.host import AppendHost, HeldBytes
from broker.calls.messages import BrokerCall
from broker.errors import ExpectedOffsetError
from broker.schemas.validation import check_at_leader
from metadata.access.acls import Operation, ResourceType
from metadata.image import Broker, Topic
from wire.errors import ErrorCode, InvalidRecord, InvalidRecordsError, RefusedError
from wire.record_batch import iterate_batches

GRACE_S: Final = 1.0
"""How much longer than the append's own timeout a caller waits, because the leader's answer is more precise."""


class Appended(Struct, frozen=True, array_like=True, tag=0):
    base_offset: int
    last_offset: int
    timestamp_ms: int
    """The time of the append if the topic uses `LogAppendTime`, or -1 if each record kept its own timestamp."""
    is_duplicate: bool


class _InvalidRecords(Struct, frozen=True, array_like=True, tag=1):
    code: int
    message: str
    records: list[InvalidRecord]


class _UnexpectedOffset(Struct, frozen=True, array_like=True, tag=2):
    expected_offset: int
    log_end_offset: int


class AppendRecords(BrokerCall[Appended | _InvalidRecords | _UnexpectedOffset], frozen=True, array_like=True):
    """Asks a leader to append batches, as `Replica.append` does. The leader writes the offsets into `batches`."""

    topic_id: UUID
    partition: int
    batches: bytearray
    acks: int
    timeout_ms: int
    sent_ms: int
    """The time of sending by the sender's wall clock, for `correct_timestamps`."""
    expected_offset: int | None = None
    clients: tuple[Identity, ...] = ()
    """The clients that wrote these records. The leader checks by its own ACLs that each of them may write."""


async def append_at(host: AppendHost, leader: Broker, call: AppendRecords) -> Appended:
    """Append at `leader`, which may be this broker or another.

    Raise RefusedError if nothing was written, which includes NoLinkError. Otherwise a failure raises
    OutcomeUnknownError.
    """
    match answer := await host.calls.records.call(leader, call, timeout_s=call.timeout_ms / 1000 + GRACE_S):
        case _InvalidRecords():
            raise InvalidRecordsError(ErrorCode(answer.code), answer.message, answer.records)
        case _UnexpectedOffset():
            raise ExpectedOffsetError(expected_offset=answer.expected_offset, log_end_offset=answer.log_end_offset)
    return answer


async def append_records(
    host: AppendHost, held: HeldBytes, call: AppendRecords
) -> Appended | _InvalidRecords | _UnexpectedOffset:
    """Handle `AppendRecords` as the partition's leader. Refusals with details are returned, so that they keep them."""
    topic = check_led_here(host, call.topic_id, call.partition, call.clients, Operation.WRITE)
    replica = host.replica(call.topic_id, call.partition)
    batches = call.batches
    now_ms = host.clock.wall_ms()
    held.reserve(size_bytes := len(batches))
    try:
        correct_timestamps(batches, iterate_batches(batches), sent_ms=call.sent_ms, now_ms=now_ms)
        checked = await check_at_leader(
            host.schemas, topic, batches, replica.log.config, now_ms=now_ms, writers=call.clients
        )
        appended = await replica.append(
            batches, acks=call.acks, timeout_ms=call.timeout_ms, expected_offset=call.expected_offset, checked=checked
        )
    except InvalidRecordsError as refused:
        return _InvalidRecords(refused.code, refused.message, list(refused.records))
    except ExpectedOffsetError as refused:
        return _UnexpectedOffset(refused.expected_offset, refused.log_end_offset)
    finally:
        held.release(size_bytes)
    return Appended(appended.base_offset, appended.last_offset, appended.timestamp_ms, appended.is_duplicate)


def check_led_here(
    host: AppendHost, topic_id: UUID, partition: int, clients: Collection[Identity], operation: Operation
) -> Topic:
    """Return the topic of a forwarded request. Refuse it if this broker does not lead, or a client lacks the right.

    The sender has checked both by its own image, but that image may be older or newer than this broker's.
    """
    image = host.image
    if image.partition(topic_id, partition) is None:
        reason = f"broker {host.broker_id} does not know the partition yet, or its topic was deleted"
        raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, reason)
    topic = image.topics[topic_id]
    leader = host.presumed_leader(image, topic, partition)
    if leader is None or leader.broker_id != host.broker_id:
        reason = f"broker {host.broker_id} does not lead partition {partition} of topic {topic.name!r}"
        raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, reason)
    if not host.authorizer.is_off:
        for client in clients:
            if not host.authorizer.may(client, operation, ResourceType.TOPIC, topic.name, logs_refusal=False):
                reason = f"{client.principal} needs {operation.name} on topic {topic.name!r}"
                raise RefusedError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, reason)
    return topic
