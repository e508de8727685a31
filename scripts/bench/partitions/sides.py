"""The cluster of one checkout, on this machine's disk or with a limited volume for each node."""

import shutil
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any, Final

from confluent_kafka import Producer

from kraft_log.client import Client
from scripts.bench.nodes import Cluster, Node, cluster
from scripts.bench.partitions.clients import VALUE
from scripts.bench.partitions.volume_server import Limits
from scripts.bench.partitions.volumes import Volume, limited_volume
from scripts.bench.raw_http import create_topic
from scripts.bench.replication import kafka_port

NODES: Final = 3
SETTLED_S_MAX: Final = 240


class Side:
    """One side of a comparison. The first node is the one that clients ask first, and no row stops it."""

    def __init__(self, made: Cluster) -> None:
        self.cluster = made
        self.volumes: list[Volume] = []
        self.port = kafka_port(made.nodes[0].directory)
        self._topics: set[str] = set()

    @property
    def nodes(self) -> list[Node]:
        return self.cluster.nodes

    def topic(self, partitions: int) -> str:
        """Return the topic with so many partitions, and create it if it is missing."""
        name = f"keyed-{partitions}"
        if name not in self._topics:
            self.create_topic(name, partitions)
            self.settle()
        return name

    def create_topic(self, name: str, partitions: int) -> None:
        """Create a topic and write a record to each partition, since that also creates files."""
        self._topics.add(name)
        with self.nodes[0].connect() as connection:
            create_topic(connection, name, partitions, NODES)
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{self.port}", "log_level": 0})
        for partition in range(partitions):
            producer.produce(name, VALUE, partition=partition)
        if producer.flush(SETTLED_S_MAX):
            raise SystemExit(f"bench: a topic of {partitions} partitions takes no records")
        producer.close()

    def delete_topic(self, name: str) -> None:
        self._topics.discard(name)
        with self._client() as client:
            client.api.delete_topic(name)

    def settle(self) -> None:
        """Wait until all replicas are in sync and the preferred ones lead, so that each run has the same work."""
        deadline_s = time.monotonic() + SETTLED_S_MAX
        while time.monotonic() < deadline_s:
            rows = self._partitions()
            if all(len(row["in_sync_replica_ids"]) == NODES for row in rows):
                if all(row["leader_id"] == row["replica_ids"][0] for row in rows):
                    return
                self.cluster.kraft("partition", "transfer-leader", "--preferred")
            time.sleep(0.5)
        raise SystemExit(f"bench: the replicas are not in sync after {SETTLED_S_MAX} s")

    def leader_changes(self) -> int:
        """Return a number that rises by one whenever any partition gets a new leader."""
        return sum(row["leader_epoch"] for row in self._partitions())

    def writes_count(self) -> float:
        """Return how many writes a volume has finished, as the mean of all volumes."""
        return sum(volume.writes_count() for volume in self.volumes) / NODES

    def _partitions(self) -> Sequence[Any]:
        with self._client() as client:
            rows: Sequence[Any] = client.api.list_all_partitions()["data"]
        return rows

    def _client(self) -> Client:
        return Client(f"127.0.0.1:{self.nodes[0].port}", timeout_s=SETTLED_S_MAX)


@contextmanager
def running_side(kraft: str, directory: str | None, limits: Limits | None, settings: Sequence[str]) -> Iterator[Side]:
    """Start three nodes with the command `kraft`, and remove them and their volumes at the end."""
    with cluster(NODES, directory=directory, settings=settings, kraft=kraft) as made, ExitStack() as volumes:
        side = Side(made)
        try:
            if limits is not None:
                side.volumes = [_move_to_volume(made, index, limits, volumes) for index in range(NODES)]
            yield side
        finally:
            made.kill_all()  # a volume can't be unmounted while a node uses it


def _move_to_volume(made: Cluster, index: int, limits: Limits, volumes: ExitStack) -> Volume:
    """Move the folder of one node to a new volume, which `volumes` removes.

    `kraft up` needs an empty folder, so the nodes can't begin on their volumes. They move one at a time, because a
    cluster whose directories are all copies waits for the operator.
    """
    node = made.nodes[index]
    made.signal(signal.SIGTERM, [node])
    before = node.directory.rename(node.directory.with_name(".moving"))
    node.directory.mkdir()
    volume = volumes.enter_context(limited_volume(node.directory, limits))
    shutil.copytree(before, node.directory, dirs_exist_ok=True)
    shutil.rmtree(before)
    made.start()
    return volume
