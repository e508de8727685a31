"""The committed offsets of one group and their retention.

Pure. Has only offsets that are committed in the log: the coordinator adds an offset when its record is below the high
watermark, in the order of the log, so it survives the coordinator (L1). Only a cut moves it back (G4).
Retention is by wall time (S20), as in Kafka (KIP-211, KIP-496). In an empty group it counts from the time at which the
last member left; members keep the offsets of their topics; without group membership it counts from the commit.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from wire.errors import ErrorCode


class TopicPartition(NamedTuple):
    topic: str
    partition: int


class CommittedOffset(NamedTuple):
    """The next offset to read, with the leader epoch of the record before it (-1: unknown).

    `expire_timestamp_ms` is set only for commits with their own retention (versions 2 to 4). `cut_epoch` names the
    last cut of the partition's log that the offset takes into account (`cuts.py`); -1: none. `is_own`: it was set
    here in a mirrored topic, so the mirror leaves it alone (`mirrored_offsets.py`).
    """

    offset: int
    leader_epoch: int = -1
    metadata: str = ""
    commit_timestamp_ms: int = 0
    expire_timestamp_ms: int | None = None
    cut_epoch: int = -1
    is_own: bool = False


class OffsetsToCommit(NamedTuple):
    """A commit and its sender; a consumer that assigns its partitions itself has generation -1 and no member id."""

    group_id: str
    member_id: str
    instance_id: str | None
    generation_id: int
    offsets: Mapping[TopicPartition, CommittedOffset]
    retention_ms: int | None = None
    """From the request; None: the cluster's (`offsets.retention.minutes`)."""
    is_copy: bool = False
    """Whether a mirror has read the offsets at its source."""


StableOffsets = dict[TopicPartition, CommittedOffset | None]
"""The offsets of partitions for which no commit is under way; None: the group has none."""
Codes = Mapping[TopicPartition, ErrorCode]
ChangeResult = Codes | ErrorCode
"""The answer to a change of offsets: an error code for each partition, or one for all."""


def first_error(result: ChangeResult) -> ErrorCode:
    """NONE if no partition was refused."""
    return result if isinstance(result, ErrorCode) else next(filter(None, result.values()), ErrorCode.NONE)


class GroupOffsets:
    """One group's offsets by topic and partition."""

    __slots__ = ("_by_topic",)

    def __init__(self) -> None:
        self._by_topic: dict[str, dict[int, CommittedOffset]] = {}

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

    def commit(self, partition: TopicPartition, committed: CommittedOffset) -> None:
        self._by_topic.setdefault(partition.topic, {})[partition.partition] = committed

    def forget(self, partition: TopicPartition) -> None:
        """Remove an offset, if any."""
        partitions = self._by_topic.get(partition.topic)
        if partitions is not None:
            partitions.pop(partition.partition, None)
            if not partitions:
                del self._by_topic[partition.topic]

    def of_topics(self, names: Iterable[str]) -> list[TopicPartition]:
        """The partitions of these topics that have an offset."""
        return [TopicPartition(name, partition) for name in names for partition in self._by_topic.get(name, ())]

    def expired_partitions(
        self, *, wall_ms: int, retention_ms: int, idle_since_ms: int | None, in_use: Collection[str] | None
    ) -> list[TopicPartition]:
        """The partitions whose offsets have expired.

        `idle_since_ms`: when the group became empty; None if unknown, or if it has no membership. `in_use`: the topics
        of its members; None if unknown, so that none expires.
        """
        found = []
        for partition, committed in self:
            if committed.expire_timestamp_ms is not None:
                is_over = committed.expire_timestamp_ms <= wall_ms
            else:
                since_ms = committed.commit_timestamp_ms
                if idle_since_ms is not None:
                    since_ms = max(since_ms, idle_since_ms)
                is_over = since_ms + retention_ms <= wall_ms
            if is_over and in_use is not None and partition.topic not in in_use:
                found.append(partition)
        return found
