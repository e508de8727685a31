"""Elects preferred leaders, so that a restarted broker takes its share of the load again (pure).

The rule is Kafka's (`auto.leader.rebalance.enable`). If other brokers lead more than
`leader.imbalance.per.broker.percentage` of a broker's preferred partitions, that broker gets back the partitions in
which it is in sync. Partitions that are being reassigned are skipped.
"""

from collections import defaultdict
from collections.abc import Collection

from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.commands import PartitionChange
from metadata.deciding.elections import change_leader
from metadata.image import Image, Partition, Topic


def preferred_elections(image: Image, usable_brokers: Collection[int], *, percentage: int) -> list[PartitionChange]:
    """Check all partitions, and return up to `MAX_CHANGES_PER_COMMAND` changes that elect preferred leaders."""
    preferred: dict[int, int] = defaultdict(int)
    led_by_others: dict[int, list[tuple[Topic, int, Partition]]] = defaultdict(list)
    for topic in image.topics.values():
        for index, partition in enumerate(topic.partitions):
            first = partition.replicas[0]
            preferred[first] += 1
            if partition.leader != first and not partition.is_reassigning:
                led_by_others[first].append((topic, index, partition))
    changes = []
    for broker_id, partitions in led_by_others.items():
        if broker_id in usable_brokers and 100 * len(partitions) > percentage * preferred[broker_id]:
            changes += [
                change_leader(topic.topic_id, index, partition, broker_id, image.brokers, unclean=False)
                for topic, index, partition in partitions
                if may_take_over(partition, broker_id)
            ]
    return changes[:MAX_CHANGES_PER_COMMAND]


def may_take_over(partition: Partition, broker_id: int) -> bool:
    """Whether the broker is an in-sync replica of the partition, and another broker leads the partition."""
    return partition.leader not in (-1, broker_id) and broker_id in partition.in_sync_replicas
