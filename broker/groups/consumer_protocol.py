"""Encodes and decodes the subscriptions and assignments that the members of a classic group exchange.

Pure. The formats are those of Kafka's protocol type `consumer`. JoinGroup carries a member's subscription, which has
its topics and the partitions that it owns (KIP-429). The leader's SyncGroup carries each member's assignment. Other
bytes raise DecodeError. This module reads versions up to 3, and writes version 1, the lowest with owned partitions.
"""

import struct
from collections.abc import Iterable
from typing import Annotated, ClassVar, Final, NamedTuple

from broker.groups.offsets import TopicPartition
from wire import codec
from wire.codec import DecodeError
from wire.identifiers import NO_GENERATION
from wire.schema import NEVER, Int16, Int32, Message, Versions, empty, since

WRITTEN_VERSION: Final = 1
READ_VERSION_MAX: Final = 3
_VERSION: Final = struct.Struct(">h")


class _TopicPartitions(Message, frozen=True):
    topic: str = ""
    partitions: list[Int32] = empty()


class _Topics(Message, frozen=True):
    """The beginning of a subscription, the same in all versions."""

    wire_versions: ClassVar = Versions(0, 0, flexible_from=NEVER)

    version: Int16 = 0
    topics: list[str] = empty()


class _Subscription(Message, frozen=True):
    wire_versions: ClassVar = Versions(0, READ_VERSION_MAX, flexible_from=NEVER)

    topics: list[str] = empty()
    user_data: bytes | None = None
    owned_partitions: Annotated[list[_TopicPartitions], since(1)] = empty()
    generation_id: Annotated[Int32, since(2)] = NO_GENERATION
    rack_id: Annotated[str | None, since(3)] = None


class _Assignment(Message, frozen=True):
    wire_versions: ClassVar = Versions(0, READ_VERSION_MAX, flexible_from=NEVER)

    assigned_partitions: list[_TopicPartitions] = empty()
    user_data: bytes | None = None


class Subscription(NamedTuple):
    """A member's topics, and the partitions that it owned in the generation `generation_id` (-1 if unknown)."""

    topics: tuple[str, ...]
    owned: tuple[TopicPartition, ...] = ()
    generation_id: int = NO_GENERATION


def encode_subscription(topics: Iterable[str]) -> bytes:
    """Encode a subscription that owns no partitions, as a member sends it that revokes all before it joins again."""
    return _encoded(_Subscription(list(topics)))


def decode_subscription(data: bytes) -> Subscription:
    """Decode a subscription; raises DecodeError."""
    version, rest = _versioned(data)
    try:
        message = codec.decode(_Subscription, rest, version)
    except DecodeError:
        if version != 1:
            raise
        message = codec.decode(_Subscription, rest, 0)  # kafka-go declares version 1, but writes version 0
    return Subscription(tuple(message.topics), tuple(_flat(message.owned_partitions)), message.generation_id)


def decode_topics(data: bytes) -> list[str]:
    """Decode only the topics of a subscription, whatever follows them; raises DecodeError."""
    return codec.decode(_Topics, data, 0).topics


def encode_assignment(partitions: Iterable[TopicPartition]) -> bytes:
    by_topic: dict[str, list[int]] = {}
    for topic, partition in sorted(partitions):
        by_topic.setdefault(topic, []).append(partition)
    return _encoded(_Assignment([_TopicPartitions(*item) for item in by_topic.items()]))


def decode_assignment(data: bytes) -> tuple[TopicPartition, ...]:
    """Decode an assignment; no bytes mean no partitions. Raises DecodeError."""
    if not data:
        return ()
    version, rest = _versioned(data)
    return tuple(_flat(codec.decode(_Assignment, rest, version).assigned_partitions))


def has_user_data(assignment: bytes) -> bool:
    """Whether the leader's assignor has added data of its own to an assignment; raises DecodeError."""
    if not assignment:
        return False
    version, rest = _versioned(assignment)
    return bool(codec.decode(_Assignment, rest, version).user_data)


def _flat(topics: Iterable[_TopicPartitions]) -> Iterable[TopicPartition]:
    return (TopicPartition(listed.topic, partition) for listed in topics for partition in listed.partitions)


def _encoded(message: Message) -> bytes:
    return b"".join([_VERSION.pack(WRITTEN_VERSION), *codec.encode(message, WRITTEN_VERSION)])


def _versioned(data: bytes) -> tuple[int, memoryview]:
    """Split the bytes into their version and the rest. A version above 3 counts as 3, because it only adds fields."""
    if len(data) < _VERSION.size:
        raise DecodeError(f"{len(data)} bytes are too few for a subscription or an assignment")
    version: int = _VERSION.unpack_from(data)[0]
    if version < 0:
        raise DecodeError(f"the consumer protocol has no version {version}")
    return min(version, READ_VERSION_MAX), memoryview(data)[_VERSION.size :]
