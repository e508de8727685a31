"""Metrics of topics and partitions, and this broker's totals. Only a partition's leader reports its series.

The names and meanings are those of Kafka's JMX metrics and of kafka_exporter. Only the oldest `TOPICS_MAX` topics have
series of their own. The totals include the other topics too.
"""

from __future__ import annotations

from functools import lru_cache
from itertools import islice
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from api.http.metrics.exposition import Family, LoopTurns, add_rows, counter, gauge, labels_of
from metadata.topic_configs import min_in_sync_replicas

if TYPE_CHECKING:
    from collections.abc import Mapping
    from uuid import UUID

    from broker.node import Node
    from broker.replication.replica import Replica
    from metadata.image import Image, Topic

TOPICS_MAX: Final = 1_000
TRAFFIC: Final = {
    "messages_in": ("messagesin", "Records written."),
    "bytes_in": ("bytesin", "Bytes of record batches written."),
    "bytes_out": ("bytesout", "Bytes of record batches read for consumers and searches."),
    "produces": ("totalproducerequests", "Writes to partitions."),
    "fetches": ("totalfetchrequests", "Reads of partitions, also by followers."),
    "failed_produces": ("failedproducerequests", "Writes that failed by a fault of the broker."),
    "failed_fetches": ("failedfetchrequests", "Reads that failed by a fault of the broker."),
}
"""For each attribute of `TopicCounts`: the part of the metric's name that stands for it, and the metric's HELP text."""
PARTITION_GAUGES: Final = {
    "kafka_topic_partition_current_offset": "The offset after the last committed record.",
    "kafka_topic_partition_oldest_offset": "The offset of the first record.",
    "kafka_log_log_size": "Bytes on the leader's disk.",
    "kafka_cluster_partition_replicascount": "Replicas.",
    "kafka_topic_partition_replicas": "Replicas.",
    "kafka_topic_partition_in_sync_replica": "Replicas in sync.",
    "kafka_topic_partition_under_replicated_partition": "1 if a replica is not in sync.",
    "kafka_topic_partition_leader_is_preferred": "1 if the leader is the first replica.",
    "kafka_cluster_partition_atminisr": "1 if just as many replicas are in sync as acks=all needs.",
    "kafka_cluster_partition_underminisr": "1 if fewer replicas are in sync than acks=all needs.",
}
"""The name and HELP text of each gauge of a partition. The order must match the row that `_Walk.add` builds."""
AT_ONCE: Final = 25
_counts_of: Final = attrgetter(*TRAFFIC)


def named_topics(image: Image) -> frozenset[str]:
    """Return the names of the topics that have series of their own: the oldest `TOPICS_MAX`, the same on every node."""
    return frozenset(topic.name for topic in islice(image.topics.values(), TOPICS_MAX))


@lru_cache(maxsize=2 * TOPICS_MAX)
def _topic_labels(name: str) -> str:
    return labels_of(topic=name)


async def partition_families(node: Node, turns: LoopTurns) -> list[Family]:
    """Return all families about topics and partitions."""
    walk, replicas = _Walk(node), node.replicas()
    for start in range(0, len(replicas), AT_ONCE):
        for replica in replicas[start : start + AT_ONCE]:
            if replica.is_leader and not replica.is_cut_off:  # else the next leader has the series
                walk.add(replica)
        walk.write()
        await turns.pause_if_due()
    return [
        *walk.families(),
        *await _traffic(node, walk.led_topics, turns),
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
        self._partitions = gauge("kafka_topic_partitions", "Partitions of the topic.")
        self._unnamed_partitions = 0
        self._gauges = [gauge(name, meaning) for name, meaning in PARTITION_GAUGES.items()]
        self._labels: list[str] = []
        self._rows: list[tuple[int | None, ...]] = []

    def add(self, replica: Replica) -> None:
        """Count a partition that this broker leads, and collect a row of its gauges for the next `write`."""
        log = replica.log
        topic, index = self._topics.get(log.topic_id) or self._begin_topic(log.topic_id), log.partition
        if topic is None or index >= len(topic.partitions):
            return  # created or deleted since the walk began
        state = topic.partitions[index]
        replicas, in_sync = len(state.replicas), len(state.in_sync_replicas)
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


async def _traffic(node: Node, led_topics: set[str], turns: LoopTurns) -> list[Family]:
    """Return this broker's traffic counters: the totals, and series for the topics that it leads or has led."""
    by_topic = node.counts.by_topic(node.image.topic_ids)
    families = []
    for attribute, (name, meaning) in TRAFFIC.items():
        family = counter(f"kafka_server_brokertopicmetrics_{name}_total", f"{meaning} Without a topic: of all topics.")
        families.append(family.add(node.counts.total(attribute)))
        await turns.pause_if_due()
    named = list(named_topics(node.image))
    for start in range(0, len(named), AT_ONCE):
        shown = [
            (_topic_labels(name), _counts_of(counts))
            for name in named[start : start + AT_ONCE]
            if (counts := by_topic.get(name)) is not None and (name in led_topics or counts.is_used)
        ]
        add_rows(families, [labels for labels, _ in shown], [counts for _, counts in shown])
        await turns.pause_if_due()
    return families


def _replica_counts(node: Node, walk: _Walk, replicas_count: int) -> list[Family]:
    offline = sum(len(directory.logs) for directory in node.directory_states() if directory.is_offline)
    gauges = {
        "partitioncount": (replicas_count, "Replicas on this broker."),
        "leadercount": (walk.led, "Partitions that this broker leads."),
        "underreplicatedpartitions": (walk.under_replicated, "Partitions led here with a replica that is not in sync."),
        "underminisrpartitioncount": (walk.under_minimum, "Partitions led here that refuse writes with acks=all."),
        "offlinereplicacount": (offline, "Replicas in log directories that have failed."),
    }
    counters = {
        "isrshrinks": (node.counts.in_sync_shrinks, "How often replicas of partitions led here fell out of sync."),
        "isrexpands": (node.counts.in_sync_expands, "How often they came back in sync."),
    }
    prefix = "kafka_server_replicamanager"
    waiting = gauge(
        "kafka_server_delayedoperationpurgatory_purgatorysize",
        "Writes that wait for replicas (Produce), and Kafka fetches that wait for records (Fetch).",
    )
    waiting.add(walk.waiting_writes, labels_of(delayedOperation="Produce"))
    return [
        waiting.add(node.counts.waiting_fetches(), labels_of(delayedOperation="Fetch")),
        *(gauge(f"{prefix}_{name}", meaning).add(value) for name, (value, meaning) in gauges.items()),
        *(counter(f"{prefix}_{name}_total", meaning).add(value) for name, (value, meaning) in counters.items()),
        counter("kraft_replica_dropouts_total", "Replicas that fell out of sync, without those that moved away.").add(
            node.counts.replica_dropouts
        ),
    ]
