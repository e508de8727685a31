"""Start nodes, wait for them, write and read records, and stop and restart any of three nodes."""

import asyncio
import time
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from api.http.settings import HttpSettings
from broker.errors import OutcomeUnknownError
from broker.node import Node
from broker.replication.replica import ACKS_ALL, Replica
from logstore.inspection import iterate_folder, list_logs
from logstore.set_aside import list_destinations
from logstore.storage import PosixStorage
from metadata.image import Partition
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import RefusedError
from wire.record_batch import build_batch, iterate_batches

FAST = ("broker.session.timeout.ms=2500", "broker.heartbeat.interval.ms=100", "replica.lag.time.max.ms=2500")
FOLLOWS_FOR_LONG = "replica.lag.time.max.ms=30000"
"""No follower leaves the in-sync replicas for being slow, however busy the machine."""
LONG_TIMEOUTS = ("broker.session.timeout.ms=30000", "fast.failover.enable=false", FOLLOWS_FOR_LONG)
"""No broker is fenced either, however busy the machine, and also not one that crashes."""


async def ready(node: Node) -> Node:
    await until(lambda: not node.readiness())
    return node


async def leader_on(node: Node, topic_id: uuid.UUID) -> Replica:
    """Wait until the node leads partition 0: its election is the entry after its unfencing."""
    await until(lambda: node.replica(topic_id, 0).is_leader)
    return node.replica(topic_id, 0)


async def send(replica: Replica, value: bytes) -> int:
    now_ms = time.time_ns() // 1_000_000  # otherwise retention may delete it at once
    sent = await replica.append(build_batch([(None, value, (), now_ms)]), acks=ACKS_ALL, timeout_ms=10_000)
    return sent.base_offset


async def values(replica: Replica) -> list[bytes | None]:
    """Return the leader's committed values.

    A new leader shows them all only after its followers have fetched and it has synced what it recovered.
    """
    await until(lambda: replica.knows_high_watermark)
    data = (await replica.fetch(replica.earliest_offset, max_bytes=1 << 20)).slice.data
    return [record.value for batch in iterate_batches(data) for record in batch.records()]


def set_aside(directory: Path) -> list[bytes]:
    storage = PosixStorage()
    return [
        record.value
        for aside_folder in list_destinations(storage, str(directory))
        for log in list_logs(storage, aside_folder)
        for found in iterate_folder(storage, log.folder)
        for record in found.batch.records()
    ]


class Three:
    """Three nodes, each of which can stop and restart. In a setting `$` stands for the broker's id."""

    def __init__(self, folder: Path, *settings: str, http: HttpSettings | None = None) -> None:
        self.cluster = RealCluster(folder, 3, FAST, http=http)
        self.settings = settings
        self.nodes: dict[int, Node] = {}

    async def start(self, *broker_ids: int) -> None:
        for broker_id in broker_ids:
            settings = (setting.replace("$", str(broker_id)) for setting in self.settings)
            self.nodes[broker_id] = (await self.cluster.start_node(broker_id, *settings)).node
        for broker_id in broker_ids:
            await ready(self.nodes[broker_id])

    async def stop(self, broker_id: int) -> None:
        """Stop a node without a handover."""
        del self.nodes[broker_id]
        await self.cluster.members[broker_id].stop()

    async def close(self) -> None:
        for broker_id in list(self.nodes):
            await self.stop(broker_id)

    def state(self, topic_id: uuid.UUID, partition: int = 0) -> Partition:
        """The partition in the latest image of all nodes."""
        image = max((node.image for node in self.nodes.values()), key=lambda image: image.applied_index)
        state = image.partition(topic_id, partition)
        assert state is not None
        return state

    async def leading(self, topic_id: uuid.UUID, partition: int = 0) -> Replica:
        """Wait for the current leader's replica."""
        while True:
            for node in self.nodes.values():
                try:
                    replica = node.replica(topic_id, partition)
                except RefusedError:
                    continue
                state = self.state(topic_id, partition)
                if replica.is_leader and replica.leader_epoch == state.leader_epoch:
                    return replica
            await asyncio.sleep(0.01)

    async def replica(self, broker_id: int, topic_id: uuid.UUID, partition: int = 0) -> Replica:
        """A broker's replica, once the broker has applied the partition's metadata."""
        async with asyncio.timeout(20):
            while True:
                try:
                    return self.nodes[broker_id].replica(topic_id, partition)
                except RefusedError:
                    await asyncio.sleep(0.01)

    async def send(self, topic_id: uuid.UUID, value: bytes, partition: int = 0) -> int:
        """Send a record with acks=all until a leader acknowledges it, so it may be written twice."""
        async with asyncio.timeout(60):
            while True:
                replica = await self.leading(topic_id, partition)
                try:
                    return (await replica.append(one(value), acks=ACKS_ALL, timeout_ms=20_000)).base_offset
                except (OutcomeUnknownError, RefusedError):
                    await asyncio.sleep(0.01)

    async def all_in_sync(self, topic_id: uuid.UUID, partition: int = 0) -> None:
        await until(lambda: len(self.state(topic_id, partition).in_sync_replicas) == 3, timeout_s=60)


def one(value: bytes) -> bytearray:
    return build_batch([(None, value, (), time.time_ns() // 1_000_000)])


@asynccontextmanager
async def three_nodes(folder: Path, *settings: str, http: HttpSettings | None = None) -> AsyncIterator[Three]:
    three = Three(folder, *settings, http=http)
    try:
        await three.start(1, 2, 3)
        yield three
    finally:
        await three.close()
