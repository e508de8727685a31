"""Elects preferred leaders, so that a restarted broker takes its share of the load again (pure).

The rule is Kafka's (`auto.leader.rebalance.enable`). If other brokers lead more than
`leader.imbalance.per.broker.percentage` of a broker's preferred partitions, that broker gets back the partitions in
which it is in sync. Partitions that are being reassigned are skipped.

That election runs at intervals, and once for each broker after a stop of the whole cluster (`ColdStart`).
"""

from collections import defaultdict
from collections.abc import Collection, Container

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


class ColdStart:
    """Notices that no broker has stayed in service, and remembers which brokers have had no preferred election since.

    The first broker that returns after such a stop is elected in all its partitions. This state is only in the active
    controller's memory, so after a change of the controller the periodic election does the remaining work.
    """

    def __init__(self, image: Image) -> None:
        self.waiting_ids: set[int] = set()
        self._serving = _serving_epochs(image)
        """The registrations that may have stayed in service. A new controller's image can list dead brokers too."""

    def observe(self, image: Image, heard_epochs: Container[int]) -> None:
        """Note which brokers are in service. `heard_epochs` are the broker epochs that have sent a heartbeat."""
        serving = _serving_epochs(image)
        self._serving &= serving
        if not self._serving:
            self.waiting_ids = set(image.brokers)
        if not self._serving or any(epoch in heard_epochs for epoch in self._serving):
            self._serving = serving

    def elections(self, image: Image, usable_brokers: Collection[int], *, percentage: int) -> list[PartitionChange]:
        """Return the preferred elections of the waiting brokers that are in sync in all their preferred partitions.

        A broker waits until it needs no election, because a change loses against a follower that joins at that moment.
        """
        if not (ready := self.waiting_ids.intersection(usable_brokers)):
            return []
        for topic in image.topics.values():
            for partition in topic.partitions:
                if partition.replicas[0] not in partition.in_sync_replicas and not partition.is_reassigning:
                    ready.discard(partition.replicas[0])
        changes = preferred_elections(image, ready, percentage=percentage) if ready else []
        if len(changes) < MAX_CHANGES_PER_COMMAND:
            self.waiting_ids -= ready - {change.leader for change in changes}
        return changes


def _serving_epochs(image: Image) -> set[int]:
    """Return the epochs of the brokers in service. An epoch is a log index, so it identifies one registration."""
    return {broker.epoch for broker in image.brokers.values() if broker.in_service}


def may_take_over(partition: Partition, broker_id: int) -> bool:
    """Whether the broker is an in-sync replica of the partition, and another broker leads the partition."""
    return partition.leader not in (-1, broker_id) and broker_id in partition.in_sync_replicas
