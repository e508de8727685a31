"""Scripted tests of three simulated nodes with default times, of which node 1 leads and node 3 may be far away."""

import asyncio
import inspect
import math
from itertools import combinations

from broker.replication.replica import ACKS_ALL, ACKS_LEADER
from metadata.requests import CreateTopicRequest, PartitionReassignment, ReassignPartitionsRequest
from tests.broker.replication.brokers import batch
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.machines.cluster import SimulatedCluster, simulated_cluster
from tests.simulation.harness.run import EventLog

LEADER, NEAR, FAR = 1, 2, 3
PROMISED_S = 0.15
"""The round trip that the manual promises."""
SETTINGS = (
    "log.segment.bytes=100000000",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "log.remote.storage.enable=false",
)


class FarNodes:
    def __init__(self, cluster):
        self.cluster, self.network, self.now_s = cluster, cluster.network, cluster.loop.time

    def node(self, node_id=LEADER):
        return self.cluster.processes[node_id].node

    def separate(self, round_trip_s):
        for pair in combinations(self.cluster.node_ids, 2):
            self.network.slow_down(*pair, round_trip_s=round_trip_s)

    def thin_link(self, round_trip_s, bytes_per_s=math.inf):
        """Slow down the link from the leader to the far node, and return it."""
        self.network.slow_down(LEADER, FAR, round_trip_s=round_trip_s, bytes_per_s=bytes_per_s)
        return self.network.slow_links[LEADER, FAR]

    def start(self, work, node_id=LEADER):
        return self.cluster.loop.create_task(work, context=self.cluster.processes[node_id].os_process.context)

    def as_client(self, work):
        return Client(self.cluster, 0).run(work, "client")

    async def create(self, name, *assignments):
        await self.start(
            self.node().admin(CreateTopicRequest(name=name, replicas_assignments=assignments), timeout_s=9)
        )
        await self.cluster.run_for(0.05)

    def states(self, name):
        return self.node().image.topic(name).partitions

    def replica(self, name, partition=0):
        return self.node().replica(self.node().image.topic_ids[name], partition)

    async def write(self, name, partition=0, *, size_bytes=1, acks=ACKS_ALL):
        """Return how many seconds the write has taken."""
        began_s, records = self.now_s(), batch(b"1".ljust(size_bytes))
        await self.start(self.replica(name, partition).append(records, acks=acks, timeout_ms=60_000))
        return self.now_s() - began_s

    async def write_steadily(self, name, seconds, *, bytes_per_s=10, acks=ACKS_ALL):
        """Write ten times a second, without waiting for earlier writes. Return the sorted times of the writes."""
        writes = []
        for number in range(int(seconds * 10)):
            write = self.write(name, number % len(self.states(name)), size_bytes=int(bytes_per_s / 10), acks=acks)
            writes.append(asyncio.ensure_future(write))
            await self.cluster.run_for(0.1)
        return sorted(await asyncio.gather(*writes))

    async def fill(self, name, *, partitions_count, batches_count, batch_bytes):
        """Create a topic without a replica on the far node."""
        await self.create(name, *[(LEADER, NEAR)] * partitions_count)
        for number in range(batches_count):
            await self.write(name, number % partitions_count, size_bytes=batch_bytes, acks=ACKS_LEADER)

    async def move_to_far_node(self, name):
        moves = tuple(
            PartitionReassignment(name=name, partition=index, replicas=(LEADER, NEAR, FAR))
            for index in range(len(self.states(name)))
        )
        await self.start(self.node().admin(ReassignPartitionsRequest(assignments=moves), timeout_s=9))

    def has_moved(self, name):
        return all(FAR in state.in_sync_replicas for state in self.states(name))


def story(play, make=SimulatedCluster):
    """Turn `play(far, ...)` into a test. The topic `orders` has a replica on each node."""

    async def live(cluster, arguments):
        cluster.heal()
        await cluster.until(cluster._all_ready, "all nodes ready", 30)
        far = FarNodes(cluster)
        await far.create("orders", (LEADER, NEAR, FAR))
        await cluster.run_for(1)
        await far.write("orders")
        await play(far, **arguments)

    def test(**arguments):
        with simulated_cluster(2, make) as cluster, EventLog(cluster).installed():
            cluster.settings = SETTINGS
            cluster.check = lambda: None  # the checkers know only the records of their own producers
            cluster.loop.run_until_complete(live(cluster, arguments))
            assert cluster.bug is None
            assert not cluster.loop.bugs

    test.__signature__ = inspect.Signature(list(inspect.signature(play).parameters.values())[1:])
    return test
