"""The topics of runs with transactions, and which nodes lead their partitions."""

from typing import Final

from broker.coordination.host import key_hash
from broker.transactions.host import TRANSACTIONS_TOPIC
from broker.transactions.transaction import TransactionPartition
from tests.simulation.harness.checkers.watch import TOPIC, Key
from tests.simulation.harness.machines.cluster import SimulatedCluster

LASTING_TOPIC: Final = "audit"
"""Never deleted, so a part of a transaction outlives `TOPIC`. Groups commit offsets for its one partition."""
COORDINATORS: Final = 2
TOPIC_SETTINGS: Final = (
    f"transaction.state.log.num.partitions={COORDINATORS}",
    "offsets.topic.num.partitions=1",
    "log.segment.bytes=2048",
)


def data_partitions(cluster: SimulatedCluster) -> list[TransactionPartition]:
    """The partitions that producers can write to now."""
    topics = filter(None, map(cluster.watch.image.topic, (TOPIC, LASTING_TOPIC)))
    return [TransactionPartition(one.name, at, one.topic_id) for one in topics for at in range(len(one.partitions))]


def key_of(partition: TransactionPartition) -> Key:
    return partition.topic_id, partition.partition


def state_partition(transactional_id: str) -> int:
    return key_hash(transactional_id) % COORDINATORS


def leader_of(cluster: SimulatedCluster, name: str, partition: int) -> int:
    """-1 if there is none."""
    topic = cluster.watch.image.topic(name)
    return -1 if topic is None else topic.partitions[partition].leader


def coordinator_of(cluster: SimulatedCluster, transactional_id: str) -> int:
    return leader_of(cluster, TRANSACTIONS_TOPIC, state_partition(transactional_id))
