"""The committed offsets of one group, and the rules for when they expire.

Pure. A group has only offsets that are committed in the log. The coordinator adds each offset when its record is below
the high watermark, in the order of the log, so the offset survives a change of the coordinator (L1). The coordinator
itself moves an offset back only after a log loss (G4).

Retention uses the wall clock (S20), and follows Kafka's rules (KIP-211, KIP-496). In an empty group it counts from the
time at which the last member left. While a group has members, the offsets of their topics do not expire. In a group
that never had members, retention counts from the commit.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple
from uuid import UUID

from broker.state_limits import OFFSET_BYTES, OFFSETS_TOPIC_BYTES
from wire.errors import ErrorCode


class TopicPartition(NamedTuple):
    topic: str
    partition: int


class OffsetLag(NamedTuple):
    """A group's lag in records, in one partition or in several."""

    known_count: int = 0
    is_lower_bound: bool = False
    """Whether more may wait, because it is unknown where a consumer without a commit has begun."""

    @property
    def lag(self) -> int | None:
        """The figure to show. It is None instead of a 0 that may be false."""
        return None if self.is_lower_bound and not self.known_count else self.known_count


PartitionLags = list[tuple[TopicPartition, OffsetLag | None]]
"""A group's lag in each of its partitions, or None where the leader has not responded."""


class CommittedOffset(NamedTuple):
    """A group's position in one partition: the offset of the next record to read."""

    offset: int
    leader_epoch: int = -1
    """The leader epoch of the record before `offset`, or -1 if it is unknown."""
    metadata: str = ""
    commit_timestamp_ms: int = 0
    expire_timestamp_ms: int | None = None
    """When the offset expires, if its commit had a retention of its own (OffsetCommit versions 2 to 4)."""
    cut_epoch: int = -1
    """The leader epoch of the last log loss that the offset takes into account (`log_losses.py`), or -1 for none."""
    is_own: bool = False
    """Whether the offset was set here in a mirrored topic, so that the mirror leaves it alone
    (`mirrored_offsets.py`)."""
    topic_id: UUID | None = None
    """The id of the topic in which the offset was committed (S17). It is None if stored before metadata version 6."""
    checked_count: int = 0
    """How many partitions of the topic the group has been checked for (`missing_offsets.py`), or 0 if unknown."""


class OffsetsToCommit(NamedTuple):
    """A request to commit offsets, with the identity of its sender.

    A consumer that assigns its partitions itself sends the generation -1 and no member id.
    """

    group_id: str
    member_id: str
    instance_id: str | None
    generation_id: int
    offsets: Mapping[TopicPartition, CommittedOffset]
    retention_ms: int | None = None
    """The retention that the request asks for, or None for the cluster's `offsets.retention.minutes`."""
    is_copy: bool = False
    """Whether the sender is a mirror, which has copied the offsets from its source cluster."""


StableOffsets = dict[TopicPartition, CommittedOffset | None]
"""The offsets of the partitions for which no commit is under way. None means that the group has no offset there."""
Codes = Mapping[TopicPartition, ErrorCode]
ChangeResult = Codes | ErrorCode
"""The answer to a change of offsets: an error code for each partition, or one for all."""


def first_error(result: ChangeResult) -> ErrorCode:
    """Return the first error code in the result, or NONE if nothing was refused."""
    return result if isinstance(result, ErrorCode) else next(filter(None, result.values()), ErrorCode.NONE)


class GroupOffsets:
    """One group's offsets by topic and partition."""

    __slots__ = ("_by_topic", "_checked_counts", "memory_bytes", "metadata_length")

    def __init__(self) -> None:
        self._by_topic: dict[str, dict[int, CommittedOffset]] = {}
        self._checked_counts: dict[str, int] = {}
        self.memory_bytes = 0
        self.metadata_length = 0
        """The length of all commits' metadata together. Most groups have none, so that nothing needs to be read."""

    def __len__(self) -> int:
        return sum(map(len, self._by_topic.values()))

    def __bool__(self) -> bool:
        return bool(self._by_topic)

    def __iter__(self) -> Iterator[tuple[TopicPartition, CommittedOffset]]:
        for topic, partitions in self._by_topic.items():
            for partition, committed in partitions.items():
                yield TopicPartition(topic, partition), committed

    @property
    def by_topic(self) -> Mapping[str, Mapping[int, CommittedOffset]]:
        return self._by_topic

    def get(self, partition: TopicPartition) -> CommittedOffset | None:
        return self._by_topic.get(partition.topic, {}).get(partition.partition)

    def checked_count(self, topic: str) -> int:
        """Return the highest `checked_count` that an offset in the topic has had, or 0 if the group has none there."""
        return self._checked_counts.get(topic, 0)

    def commit(self, partition: TopicPartition, committed: CommittedOffset) -> None:
        topic, index = partition
        if topic not in self._by_topic:
            self._by_topic[topic] = {}
            self._checked_counts[topic] = 0
            self.memory_bytes += OFFSETS_TOPIC_BYTES + len(topic)
        partitions = self._by_topic[topic]
        if index not in partitions:
            length = len(committed.metadata)
            self.memory_bytes += OFFSET_BYTES + length
            self.metadata_length += length
        elif committed.metadata != partitions[index].metadata:
            growth = len(committed.metadata) - len(partitions[index].metadata)
            self.memory_bytes += growth
            self.metadata_length += growth
        partitions[index] = committed
        if committed.checked_count > self._checked_counts[topic]:  # noqa: PLR1730 - each commit would pay for a call
            self._checked_counts[topic] = committed.checked_count

    def forget(self, partition: TopicPartition) -> None:
        """Remove an offset, if any."""
        partitions = self._by_topic.get(partition.topic)
        if partitions is not None and (former := partitions.pop(partition.partition, None)) is not None:
            self.memory_bytes -= OFFSET_BYTES + len(former.metadata)
            self.metadata_length -= len(former.metadata)
            if not partitions:
                self.memory_bytes -= OFFSETS_TOPIC_BYTES + len(partition.topic)
                del self._by_topic[partition.topic]
                del self._checked_counts[partition.topic]

    def of_topics(self, names: Iterable[str]) -> list[TopicPartition]:
        """The partitions of these topics that have an offset."""
        return [TopicPartition(name, partition) for name in names for partition in self._by_topic.get(name, ())]

    def expired_partitions(
        self, *, wall_ms: int, retention_ms: int, idle_since_ms: int | None, in_use: Collection[str] | None
    ) -> list[TopicPartition]:
        """Return the partitions whose offsets have expired at `wall_ms`.

        `idle_since_ms` is the time at which the group became empty. It is None if that time is unknown, or if the group
        has members or never had any. `in_use` has the topics to which members are subscribed, whose offsets do not
        expire. If `in_use` is None, those topics are unknown, and no offset expires.
        """
        if in_use is None:
            return []
        expired = []
        for partition, committed in self:
            if committed.expire_timestamp_ms is not None:
                expiry_ms = committed.expire_timestamp_ms
            elif idle_since_ms is not None:
                expiry_ms = max(committed.commit_timestamp_ms, idle_since_ms) + retention_ms
            else:
                expiry_ms = committed.commit_timestamp_ms + retention_ms
            is_over = expiry_ms <= wall_ms
            if is_over and partition.topic not in in_use:
                expired.append(partition)
        return expired
