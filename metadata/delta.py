"""The difference between two images: ids of changed topics, partitions and brokers, without their new state.

Deltas merge, so a slow reader can process several entries at once. Invariant: a merged delta covers every difference
between the images before its first and after its last entry, except answers and producer ids. It may also name a topic
or broker that changed back.
"""

from collections.abc import Iterator, Mapping
from uuid import UUID

from msgspec import Struct

from metadata.image import Image, Topic

Indexes = frozenset[int]


class Delta(Struct, frozen=True, kw_only=True):
    """What has changed between two images, by kind.

    `changed_partitions` includes the partitions of created topics, but not those of deleted topics.
    """

    created_topics: frozenset[UUID] = frozenset()
    deleted_topics: Mapping[UUID, Topic] = {}
    """The last state of each deleted topic."""
    changed_partitions: Mapping[UUID, Indexes] = {}
    """New partitions, and those with changed replicas, leadership or epochs, by topic."""
    changed_configs: frozenset[UUID] = frozenset()
    """Existing topics whose configs changed."""
    changed_brokers: frozenset[int] = frozenset()
    """Brokers that were registered, fenced, unfenced or unregistered, or have begun to stop.

    Such a change can end a leadership without any change of the partition itself (see `Image.leader_of`).
    """
    changed_group_configs: frozenset[str] = frozenset()
    """Groups whose settings changed."""
    metadata_version_changed: bool = False
    replication_throttle_changed: bool = False
    broker_configs_changed: bool = False
    """Whether dynamic settings have changed, or the defaults that nodes have stated from their files."""
    remote_changed: bool = False
    access_changed: bool = False
    transaction_version_changed: bool = False

    @property
    def is_empty(self) -> bool:
        """Whether nothing changed but the applied index."""
        return self == NOTHING

    def partitions(self) -> Iterator[tuple[UUID, int]]:
        """The changed partitions as (topic id, partition)."""
        for topic_id, indexes in self.changed_partitions.items():
            for partition in sorted(indexes):
                yield topic_id, partition

    def merge(self, later: "Delta") -> "Delta":
        """Return one delta for this delta and the `later` one.

        A topic that was created and deleted again is left out.
        """
        gone = later.deleted_topics.keys()
        partitions = {t: indexes for t, indexes in self.changed_partitions.items() if t not in gone}
        for topic_id, indexes in later.changed_partitions.items():
            partitions[topic_id] = partitions.get(topic_id, frozenset()) | indexes
        unseen = {t: topic for t, topic in later.deleted_topics.items() if t not in self.created_topics}
        created = (self.created_topics - gone) | later.created_topics
        return Delta(
            created_topics=created,
            deleted_topics={**self.deleted_topics, **unseen},
            changed_partitions=partitions,
            changed_configs=((self.changed_configs - gone) | later.changed_configs) - created,
            changed_brokers=self.changed_brokers | later.changed_brokers,
            changed_group_configs=self.changed_group_configs | later.changed_group_configs,
            metadata_version_changed=self.metadata_version_changed or later.metadata_version_changed,
            replication_throttle_changed=self.replication_throttle_changed or later.replication_throttle_changed,
            broker_configs_changed=self.broker_configs_changed or later.broker_configs_changed,
            remote_changed=self.remote_changed or later.remote_changed,
            access_changed=self.access_changed or later.access_changed,
            transaction_version_changed=self.transaction_version_changed or later.transaction_version_changed,
        )

    @classmethod
    def between(cls, before: Image, after: Image) -> "Delta":
        """Compute the exact difference of two images by comparing all topics, as is needed after loading a snapshot."""
        created = frozenset(after.topics.keys() - before.topics.keys())
        both = [(before.topics[t], topic) for t, topic in after.topics.items() if t not in created]
        partitions = {t: _all_indexes(after.topics[t]) for t in created}
        for old, new in both:
            if old.partitions is not new.partitions and (changed := _changed_indexes(old, new)):
                partitions[new.topic_id] = changed
        broker_ids = before.brokers.keys() | after.brokers.keys()
        group_ids = before.group_configs.keys() | after.group_configs.keys()
        return cls(
            created_topics=created,
            deleted_topics={t: topic for t, topic in before.topics.items() if t not in after.topics},
            changed_partitions=partitions,
            changed_configs=frozenset(new.topic_id for old, new in both if old.configs != new.configs),
            changed_brokers=frozenset(b for b in broker_ids if before.brokers.get(b) != after.brokers.get(b)),
            changed_group_configs=frozenset(
                g for g in group_ids if before.group_configs.get(g) != after.group_configs.get(g)
            ),
            metadata_version_changed=before.cluster_metadata_version != after.cluster_metadata_version,
            replication_throttle_changed=(
                before.replication_throttle_bytes_per_s != after.replication_throttle_bytes_per_s
            ),
            broker_configs_changed=(
                before.broker_configs != after.broker_configs or before.file_defaults != after.file_defaults
            ),
            remote_changed=before.remote != after.remote,
            access_changed=before.access != after.access,
            transaction_version_changed=before.transaction_version != after.transaction_version,
        )


NOTHING = Delta()


def _all_indexes(topic: Topic) -> Indexes:
    return frozenset(range(len(topic.partitions)))


def _changed_indexes(old: Topic, new: Topic) -> Indexes:
    appended = range(len(old.partitions), len(new.partitions))
    pairs = enumerate(zip(old.partitions, new.partitions, strict=False))
    return frozenset(appended).union(
        index for index, (before, after) in pairs if before is not after and before != after
    )
