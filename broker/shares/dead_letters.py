"""Copies the records that a share group has given up to its topic of dead letters (KIP-1191).

A copy has the record's own headers, and after them those that say where it comes from. It is repeated until it
succeeds, so a failure of a broker may leave two. Invariant (Q2): a record is finished only when its copy is committed.
"""

from dataclasses import replace
from typing import Final, NamedTuple

from broker.groups.share.settings import ShareSettings
from broker.groups.share.state import RecordState, SharedPartition
from broker.replication.replica import ACKS_ALL, Replica
from broker.shares.calls import AppendDeadLetters
from broker.shares.context import ShareContext
from logstore.append_rules import check_append
from logstore.log_config import FOREVER_MS, TimestampType
from metadata.integers import MAX_INT32
from metadata.topic_configs import TAKES_DEAD_LETTERS
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import assemble_batch, stamp_log_append_time
from wire.records import TIMESTAMP_MAX, encode_headers, invalid, read_varint, varint

HEADER_PREFIX: Final = "__dlq.errors."
OWN_HEADER_PREFIX: Final = b"__dlq.original."
"""Replaces `HEADER_PREFIX` in a record's own headers, so that no producer can forge those of the broker."""
APPEND_TIMEOUT_MS: Final = 5_000
GRACE_S: Final = 1.0
MESSAGES: Final = {
    RecordState.REJECTED: "a worker has rejected the record",
    RecordState.EXHAUSTED: "the record has used up its deliveries",
}
_NO_KEY_AND_VALUE: Final = varint(-1) * 2


class Origin(NamedTuple):
    group_id: str
    topic: str
    partition: int


class Letter(NamedTuple):
    timestamp_ms: int
    fields: bytes
    """The encoded key, value and headers."""


def letter_of(
    record: tuple[int, bytes], origin: Origin, facts: tuple[int, int, RecordState], *, copies_record: bool
) -> Letter:
    """The copy of a record of `JobBatch.record`; `facts`: its offset, delivery count and state.

    Raises RefusedError(INVALID_RECORD).
    """
    timestamp_ms, fields = record
    offset, delivery_count, state = facts
    try:
        key_bytes, at = read_varint(fields, 0)
        value_bytes, at = read_varint(fields, at + max(key_bytes, 0))
        value_end = at + max(value_bytes, 0)
        count, at = read_varint(fields, value_end)
    except IndexError:
        raise invalid("a record ends before its headers") from None
    added = {
        "topic": origin.topic,
        "partition": origin.partition,
        "offset": offset,
        "group": origin.group_id,
        "delivery.count": delivery_count,
        "message": MESSAGES[state],
    }
    headers = encode_headers([(HEADER_PREFIX + name, str(value).encode()) for name, value in added.items()])
    content = fields[:value_end] if copies_record else _NO_KEY_AND_VALUE
    pieces = (content, varint(count + len(added)), _renamed(fields[at:], count), headers[len(varint(len(added))) :])
    return Letter(max(-1, min(timestamp_ms, TIMESTAMP_MAX)), b"".join(pieces))


def _renamed(headers: bytes, count: int) -> bytes:
    """Return `count` encoded headers with `OWN_HEADER_PREFIX` in the names that look like the broker's."""
    reserved = HEADER_PREFIX.encode()
    if reserved not in headers:
        return headers
    pieces, at = [], 0
    try:
        for _ in range(count):
            name_bytes, name_at = read_varint(headers, at)
            name_end = name_at + max(name_bytes, 0)
            value_bytes, at = read_varint(headers, name_end)
            at += max(value_bytes, 0)
            name = headers[name_at:name_end]
            if name.startswith(reserved):
                name = OWN_HEADER_PREFIX + name.removeprefix(reserved)
            pieces += [varint(len(name)), name, headers[name_end:at]]
    except IndexError:
        raise invalid("a record ends within its headers") from None
    if at != len(headers):  # a reader of the copy would take the rest for the broker's headers
        raise invalid("a record does not end with its last header")
    return b"".join(pieces)


def _batch_of(letters: list[Letter]) -> bytearray:
    base_ms, parts = letters[0].timestamp_ms, []
    for index, (timestamp_ms, fields) in enumerate(letters):
        head = b"\x00" + varint(timestamp_ms - base_ms) + varint(index)
        parts += [varint(len(head) + len(fields)), head, fields]
    return assemble_batch(parts, count=len(letters), timestamps=(base_ms, max(one.timestamp_ms for one in letters)))


async def send_letters(context: ShareContext, settings: ShareSettings, origin: Origin, letters: list[Letter]) -> None:
    """Return when the copies are committed. Raises RefusedError or OutcomeUnknownError, which say what helps."""
    image, name = context.node.image, settings.dead_letter_topic
    topic = image.topic(name)
    if topic is None:
        reason = f"there is no topic {name}: `kraft topic create {name} -c {TAKES_DEAD_LETTERS}=true`"
        raise RefusedError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, reason)
    if topic.configs.get(TAKES_DEAD_LETTERS) != "true":
        reason = f"topic {name} takes none: `kraft topic config {name} -c {TAKES_DEAD_LETTERS}=true`"
        raise RefusedError(ErrorCode.INVALID_CONFIG, reason)
    partition = origin.partition % len(topic.partitions)
    leader = context.node.presumed_leader(image, topic, partition)
    if leader is None:
        raise RefusedError(ErrorCode.LEADER_NOT_AVAILABLE, f"{name}-{partition} has no leader: start its brokers")
    call = AppendDeadLetters(SharedPartition(topic.topic_id, partition), _batch_of(letters))
    await context.ask_leader(leader.broker_id, call, APPEND_TIMEOUT_MS / 1000 + GRACE_S)


async def append_letters(replica: Replica, batch: bytearray, *, now_ms: int) -> None:
    """Append copies as the leader of the topic of dead letters.

    They keep the times of their records, unless the topic deletes by age: an old job would be gone at once.
    """
    config = replica.log.config
    unlimited = replace(config, max_message_bytes=MAX_INT32, message_timestamp_type=TimestampType.LOG_APPEND_TIME)
    checked = check_append(batch, unlimited, now_ms=now_ms)
    if 0 <= config.retention_ms < FOREVER_MS:
        stamp_log_append_time(batch, 0, timestamp_ms=now_ms)
        checked.batches[0].max_timestamp = now_ms
    await replica.append(batch, acks=ACKS_ALL, timeout_ms=APPEND_TIMEOUT_MS, checked=checked)
