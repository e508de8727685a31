"""Metrics of topics and partitions, and this broker's totals. Only a partition's leader reports its series.

The names and meanings are those of Kafka's JMX metrics and of kafka_exporter. Only the oldest `TOPICS_MAX` topics have
series of their own. The totals include the other topics too.
"""

from __future__ import annotations

from functools import lru_cache
from itertools import islice
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from api.http.metrics.exposition import Family, add_rows, labels_of
from metadata.topic_configs import min_in_sync_replicas

if TYPE_CHECKING:
    from collections.abc import Mapping
    from uuid import UUID

    from broker.node import Node
    from broker.replication.replica import Replica
    from broker.steps import Pace
    from metadata.image import Image, Topic

TOPICS_MAX: Final = 1_000
TRAFFIC: Final = {
    "messages_in": "kafka_server_brokertopicmetrics_messagesin_total",
    "bytes_in": "kafka_server_brokertopicmetrics_bytesin_total",
    "bytes_out": "kafka_server_brokertopicmetrics_bytesout_total",
    "follower_bytes_out": "kraft_follower_read_bytes_total",
    "produces": "kafka_server_brokertopicmetrics_totalproducerequests_total",
    "fetches": "kafka_server_brokertopicmetrics_totalfetchrequests_total",
    "failed_produces": "kafka_server_brokertopicmetrics_failedproducerequests_total",
    "failed_fetches": "kafka_server_brokertopicmetrics_failedfetchrequests_total",
}
"""The metric for each attribute of `TopicCounts`."""
PARTITION_GAUGES: Final = (
    "kafka_topic_partition_current_offset",
    "kafka_topic_partition_oldest_offset",
    "kafka_log_log_size",
    "kafka_cluster_partition_replicascount",
    "kafka_topic_partition_replicas",
    "kafka_topic_partition_in_sync_replica",
    "kafka_topic_partition_under_replicated_partition",
    "kafka_topic_partition_leader_is_preferred",
    "kafka_cluster_partition_atminisr",
    "kafka_cluster_partition_underminisr",
)
"""The gauges of a partition. The order must match the row that `_Walk.add` builds."""
AT_ONCE: Final = 25
_counts_of: Final = attrgetter(*TRAFFIC)


def named_topics(image: Image) -> frozenset[str]:
    """Return the names of the topics that have series of their own: the oldest `TOPICS_MAX`, the same on every node."""
    return frozenset(topic.name for topic in islice(image.topics.values(), TOPICS_MAX))


@lru_cache(maxsize=2 * TOPICS_MAX)
def _topic_labels(name: str) -> str:
    return labels_of(topic=name)


async def partition_families(node: Node, pace: Pace) -> list[Family]:
    """Return all families about topics and partitions."""
    walk = _Walk(node)
    replicas = node.replicas()
    for start in range(0, len(replicas), AT_ONCE):
        for replica in replicas[start : start + AT_ONCE]:
            if replica.is_leader and not replica.is_isolated:  # else the next leader has the series
                walk.add(replica)
        walk.write()
        await pace.pause_if_due()
    return [
        *walk.families(),
        *await _traffic(node, walk.led_topics, pace),
        *_replica_counts(node, walk, len(replicas)),
    ]


class _LedTopic:
    """The facts about a topic that the series of all its partitions need, computed once for each scrape."""

    __slots__ = ("begin", "is_named", "min_in_sync_replicas", "partitions", "speaker")

    def __init__(self, image: Image, topic: Topic, *, is_named: bool, defaults: Mapping[str, str]) -> None:
        self.is_named = is_named
        self.partitions = topic.partitions
        self.min_in_sync_replicas = min_in_sync_replicas(topic.configs, defaults)
        self.begin = _topic_labels(topic.name).removesuffix("}") + ',partition="'
        """The formatted labels of the topic's partitions, up to the partition's number."""
        led = (index for index in range(len(topic.partitions)) if image.leader_of(topic, index) is not None)
        self.speaker = next(led, -1)
        """The topic's first partition that has a leader. That leader reports the series of the topic as a whole."""


class _Walk:
    """Collects the series of the partitions that this broker leads during one scrape, and counts these partitions."""

    def __init__(self, node: Node) -> None:
        self.led = self.under_replicated = self.under_minimum = self.waiting_writes = 0
        self.led_topics: set[str] = set()
        """The topics in which this broker leads a partition, as far as they have series of their own."""
        self._image = node.image
        self._defaults = node.topic_defaults
        self._purgatory = node.purgatory
        self._named = named_topics(node.image)
        self._topics: dict[UUID, _LedTopic] = {}
        self._partitions = Family("kafka_topic_partitions")
        self._unnamed_partitions = 0
        self._gauges = [Family(name) for name in PARTITION_GAUGES]
        self._labels: list[str] = []
        self._rows: list[tuple[int | None, ...]] = []

    def add(self, replica: Replica) -> None:
        """Count a partition that this broker leads, and collect a row of its gauges for the next `write`."""
        log = replica.log
        topic = self._topics.get(log.topic_id) or self._begin_topic(log.topic_id)
        index = log.partition
        if topic is None or index >= len(topic.partitions):
            return  # created or deleted since the walk began
        state = topic.partitions[index]
        replicas = len(state.replicas)
        in_sync = len(state.in_sync_replicas)
        spare = in_sync - state.in_sync_replicas_needed(topic.min_in_sync_replicas)
        is_under_replicated = in_sync < replicas and state.is_under_replicated
        self.led += 1
        self.under_replicated += is_under_replicated
        self.under_minimum += spare < 0
        self.waiting_writes += self._purgatory.count(replica.safe_key)
        if index == topic.speaker:
            self._add_topic(log.topic_name, topic)
        if topic.is_named:
            self._labels.append(f'{topic.begin}{index}"}}')
            self._rows.append((
                log.high_watermark if replica.knows_high_watermark else None,
                replica.earliest_offset,
                log.size_bytes,
                replicas,
                replicas,
                in_sync,
                int(is_under_replicated),
                int(state.leader == state.replicas[0]),
                int(spare == 0),
                int(spare < 0),
            ))  # fmt: skip

    def write(self) -> None:
        """Add the rows that were collected since the last call to the gauges."""
        add_rows(self._gauges, self._labels, self._rows)
        self._labels.clear()
        self._rows.clear()

    def _begin_topic(self, topic_id: UUID) -> _LedTopic | None:
        topic = self._image.topics.get(topic_id)
        if topic is None:
            return None
        is_named = topic.name in self._named
        if is_named:
            self.led_topics.add(topic.name)
        led = self._topics[topic_id] = _LedTopic(self._image, topic, is_named=is_named, defaults=self._defaults)
        return led

    def _add_topic(self, name: str, topic: _LedTopic) -> None:
        if topic.is_named:
            self._partitions.add(len(topic.partitions), _topic_labels(name))
        else:
            self._unnamed_partitions += len(topic.partitions)

    def families(self) -> list[Family]:
        if self._unnamed_partitions:
            self._partitions.add(self._unnamed_partitions)
        return [self._partitions, *self._gauges]


async def _traffic(node: Node, led_topics: set[str], pace: Pace) -> list[Family]:
    """Return this broker's traffic counters: the totals, and series for the topics that it leads or has served."""
    by_topic = node.counts.by_topic(node.image.topic_ids)
    families = []
    for attribute, name in TRAFFIC.items():
        families.append(Family(name).add(node.counts.total(attribute)))
        await pace.pause_if_due()
    named = list(named_topics(node.image))
    for start in range(0, len(named), AT_ONCE):
        shown = [
            (_topic_labels(name), _counts_of(counts))
            for name in named[start : start + AT_ONCE]
            if (counts := by_topic.get(name)) is not None and (name in led_topics or counts.is_used)
        ]
        add_rows(families, [labels for labels, _ in shown], [counts for _, counts in shown])
        await pace.pause_if_due()
    return families


def _replica_counts(node: Node, walk: _Walk, replicas_count: int) -> list[Family]:
    offline = sum(len(directory.logs) for directory in node.directory_states() if directory.is_offline)
    values = {
        "kafka_server_replicamanager_partitioncount": replicas_count,
        "kafka_server_replicamanager_leadercount": walk.led,
        "kafka_server_replicamanager_underreplicatedpartitions": walk.under_replicated,
        "kafka_server_replicamanager_underminisrpartitioncount": walk.under_minimum,
        "kafka_server_replicamanager_offlinereplicacount": offline,
        "kafka_server_replicamanager_isrshrinks_total": node.counts.in_sync_shrinks,
        "kafka_server_replicamanager_isrexpands_total": node.counts.in_sync_expands,
    }
    waiting = Family("kafka_server_delayedoperationpurgatory_purgatorysize")
    waiting.add(walk.waiting_writes, labels_of(delayedOperation="Produce"))
    return [
        waiting.add(node.listeners.waiting_fetch_count(), labels_of(delayedOperation="Fetch")),
        *(Family(name).add(value) for name, value in values.items()),
        Family("kraft_replica_dropouts_total").add(node.counts.replica_dropouts),
    ]
