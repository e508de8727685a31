"""Decides which missing offsets the coordinator stores for a group (G9). Pure.

A Kafka consumer without an offset starts where `auto.offset.reset` says. Its default, `latest`, skips what the
partition has got until then. So the coordinator stores an offset where `earliest` and `latest` have meant the same:
- 0 in a partition that was added to a topic in which the group had an offset. A group whose consumers have only ever
  assigned their partitions themselves gets none, because it may never read that partition.
- The end of an empty partition, while the group is subscribed to its topic and has an offset in it.

Each offset is stored with the number of its topic's partitions that the group has been checked for. A commit only
carries that number along. So any coordinator can tell which partitions were added, whenever that has happened and
without a clock, and an offset that a user has deleted stays deleted.

A stored offset takes its time and its expiry from the group's last commit in the topic, so it is no activity.
"""

from collections.abc import Collection, Iterator, Mapping
from operator import attrgetter
from typing import Final, NamedTuple

from broker.groups.group import CONSUMER, Group, GroupState
from broker.groups.offsets import CommittedOffset, GroupOffsets, TopicPartition
from metadata.image import Image, Topic
from metadata.topic_configs import MIRROR_SOURCE

STORED_AT_ONCE: Final = 500
KEY_BYTES_AT_ONCE: Final = 1 << 18
"""Each key has the group's id, which may be long, and a write must fit into one batch."""

NewOffsets = dict[TopicPartition, CommittedOffset]


class EmptyPartition(NamedTuple):
    """A partition that its leader has found empty."""

    topic: Topic
    """The topic as it was before the leader was asked. So a later log loss outdates the offset (G4)."""
    partition: int
    end_offset: int


def open_topic(group: Group, name: str, image: Image) -> Topic | None:
    """Return the topic if missing offsets may be stored in it. A mirror or a restore brings its own offsets."""
    if group.state is GroupState.DEAD:
        return None
    topic = image.topic(name)
    if topic is None or MIRROR_SOURCE in topic.configs or name not in group.offsets.by_topic:
        return None
    return topic


def added_partitions(group: Group, name: str, image: Image) -> range:
    """Return the partitions in which the group starts at 0 unless it has an offset, before the log has that 0 too."""
    topic = open_topic(group, name, image)
    checked_count = group.offsets.checked_count(name)
    if topic is None or not checked_count or group.protocol_type != CONSUMER:
        return range(0)
    return range(checked_count, len(topic.partitions))


def is_unchecked(group: Group, name: str, image: Image) -> bool:
    """Whether `for_added` has something to store. Offsets that were stored without a number get the present one."""
    if open_topic(group, name, image) is None:
        return False
    return not group.offsets.checked_count(name) or bool(added_partitions(group, name, image))


def without_offset(group: Group, topic: Topic) -> Iterator[int]:
    present = group.offsets.by_topic.get(topic.name, {})
    return (index for index in range(len(topic.partitions)) if index not in present)


def for_added(group: Group, name: str, image: Image, changing: Collection[TopicPartition]) -> NewOffsets:
    """Return the next offsets to store for added partitions, or nothing if that must wait for one of `changing`."""
    topic = open_topic(group, name, image)
    if topic is None or not is_unchecked(group, name, image):
        return {}
    added = added_partitions(group, name, image)[: _count_at_once(group)]
    checked_count = added.stop if added else len(topic.partitions)
    missing = [index for index in added if index not in group.offsets.by_topic[name]]
    if any(TopicPartition(name, index) in changing for index in missing):
        return {}  # a transaction that aborts leaves its partition without an offset
    if not missing:
        return _carrier(group.offsets, name, checked_count, but=changing)
    last = _last_commit(group.offsets, name)
    return {TopicPartition(name, index): _offset(0, topic, index, last, checked_count) for index in missing}


def for_empty(
    group: Group, name: str, found: Collection[EmptyPartition], image: Image, changing: Collection[TopicPartition]
) -> NewOffsets:
    """Return the next offsets to store for the empty partitions of one topic."""
    topic = open_topic(group, name, image)
    if topic is None:
        return {}
    last = _last_commit(group.offsets, name)
    checked_count = group.offsets.checked_count(name)
    offsets: NewOffsets = {}
    for empty in found:
        partition = TopicPartition(name, empty.partition)
        is_missing = group.offsets.get(partition) is None and partition not in changing
        if is_missing and empty.topic.topic_id == topic.topic_id and len(offsets) < _count_at_once(group):
            offsets[partition] = _offset(empty.end_offset, empty.topic, empty.partition, last, checked_count)
    return offsets


def for_deletion(
    offsets: GroupOffsets, deleted: Collection[TopicPartition], changing: Collection[TopicPartition]
) -> NewOffsets:
    """Return the offsets to store again with a deletion, so that no deleted partition passes for an added one."""
    counts: dict[str, int] = {}
    for name, index in deleted:
        if checked_count := offsets.checked_count(name):
            counts[name] = max(counts.get(name, checked_count), index + 1)
    unusable = {*deleted, *changing}
    carriers: NewOffsets = {}
    for name, checked_count in counts.items():
        carriers |= _carrier(offsets, name, checked_count, but=unusable)
    return carriers


def _carrier(offsets: GroupOffsets, name: str, checked_count: int, *, but: Collection[TopicPartition]) -> NewOffsets:
    """Return one of the group's offsets in the topic with this number, and otherwise unchanged."""
    for index, committed in offsets.by_topic[name].items():
        if (partition := TopicPartition(name, index)) not in but:
            return {partition: committed._replace(checked_count=checked_count)}
    return {}


def _last_commit(offsets: GroupOffsets, name: str) -> CommittedOffset:
    commits: Mapping[int, CommittedOffset] = offsets.by_topic[name]
    return max(commits.values(), key=attrgetter("commit_timestamp_ms"))


def _offset(offset: int, topic: Topic, index: int, last: CommittedOffset, checked_count: int) -> CommittedOffset:
    return CommittedOffset(
        offset,
        commit_timestamp_ms=last.commit_timestamp_ms,
        expire_timestamp_ms=last.expire_timestamp_ms,
        cut_epoch=max(topic.loss_epochs_of(index), default=-1),
        topic_id=topic.topic_id,
        checked_count=checked_count,
    )


def _count_at_once(group: Group) -> int:
    return min(STORED_AT_ONCE, KEY_BYTES_AT_ONCE // (len(group.group_id.encode()) + 1))
