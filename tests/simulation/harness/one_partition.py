"""Scripted tests of one partition on three simulated nodes."""

from collections.abc import Awaitable, Callable

from broker.replication.replica import ACKS_ALL, Replica
from tests.broker.replication.brokers import batch
from tests.simulation.harness.faults.nemesis import TOO_LITTLE_BYTES
from tests.simulation.harness.machines.cluster import SimulatedCluster, simulated_cluster

LONG_TIMEOUTS = ("replica.lag.time.max.ms=30000",)


class Partition:
    """Partition 0 of a running cluster; `first`, `second` and `third` are its replicas."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.key = (cluster.topic.topic_id, 0)
        self.first, self.second, self.third = self.state.replicas

    @property
    def state(self):
        return self.cluster.states()[0]

    def replica(self, node_id: int) -> Replica:
        return self.cluster.processes[node_id].node.replica(*self.key)

    def fill(self, *node_ids: int, free: int | None = TOO_LITTLE_BYTES) -> None:
        for node_id in node_ids:
            self.cluster.machines[node_id].disk.free = free

    def reasons(self, node_id: int) -> str:
        return "\n".join(self.cluster.processes[node_id].node.health().reasons)

    async def led_by(self, node_id: int, within_s: float = 3) -> None:
        await self.cluster.until(
            lambda: self.state.leader == node_id and self.replica(node_id).is_leader, "led", within_s
        )

    async def write(self, count: int = 1, *, acks: int = ACKS_ALL) -> None:
        """Each write must be acknowledged within a second."""
        leader = self.state.leader
        self.cluster.watch.of(self.key).sent.update(range(count))

        async def write() -> None:
            for number in range(count):
                await self.replica(leader).append(batch(b"%d" % number), acks=acks, timeout_ms=1_000)

        await self.cluster.loop.create_task(write(), context=self.cluster.processes[leader].os_process.context)

    def trim(self, offset: int) -> None:
        self.cluster.watch.of(self.key).deleted_to = offset
        self.cluster.act_as(
            self.state.leader, lambda: self.replica(self.state.leader).log.delete_records_before(offset)
        )


def scenario(play: Callable[[Partition], Awaitable[None]]) -> Callable[[], None]:
    async def live(cluster: SimulatedCluster) -> None:
        cluster.settings += LONG_TIMEOUTS
        await cluster.begin()
        await cluster.until(cluster.is_fully_replicated, "in sync", 30)
        partition = Partition(cluster)
        await partition.led_by(partition.first, 10)
        await partition.write(30)
        await play(partition)
        cluster.heal()
        await cluster.until(cluster.is_settled, "all in sync again", 30)

    def test() -> None:
        with simulated_cluster(1) as cluster:
            cluster.loop.run_until_complete(live(cluster))

    return test
