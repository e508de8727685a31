"""One partition of a whole simulated cluster, whose batches a test damages by their offsets."""

from collections.abc import Awaitable, Callable

from broker.replication.replica import ACKS_ALL, Replica
from tests.faults.harness.disks.bit_rot import batch_spans
from tests.simulation.everything.cluster import ONE_REPLICA, Finished, WholeCluster
from tests.simulation.harness.machines.cluster import simulated_cluster
from wire.record_batch import build_batch

VALUES = [f"order-{number:02d}" for number in range(30)]
"""Each is a batch of its own, and they fill three segments."""


def truncate(file, size_bytes: int) -> None:
    del file.live[size_bytes:], file.durable[size_bytes:]


class Orders:
    """Partition `orders-0`. Its replicas are all nodes, and node 1 leads."""

    def __init__(self, cluster: WholeCluster) -> None:
        self.cluster = cluster

    async def begin(self, options: str = "") -> None:
        cluster = self.cluster
        cluster.heal()
        await self.until(cluster.is_ready, "all nodes ready")
        count = min(3, len(cluster.node_ids))
        await self.run(f"topic create orders -p 1 -r {count} -c retention.ms=-1 {options}")
        if len(cluster.node_ids) > count:
            await self.run("partition move orders:0 --to 1,2,3")
        await self.run("partition transfer-leader orders-0 --to 1 --keep")
        await self.write(*VALUES)

    @property
    def key(self):
        return self.cluster.watch.image.topic_ids["orders"], 0

    @property
    def state(self):
        return self.cluster.watch.image.partition(*self.key)

    def replica(self, node_id: int) -> Replica:
        return self.cluster.nodes()[node_id]._reconciler.replicas[self.key]

    async def until(self, condition: Callable[[], object], what: str, within_s: float = 20) -> None:
        await self.cluster.until(condition, what, within_s)

    async def run(self, command: str, *, fails: bool = False) -> Finished:
        finished = await self.cluster.kraft(*command.split())
        assert bool(finished.exit_code) == fails, finished
        return finished

    async def on(self, node_id: int, work: Awaitable):
        return await self.cluster.loop.create_task(work, context=self.cluster.processes[node_id].os_process.context)

    async def write(self, *values: str, acks: int = ACKS_ALL, key: str | None = None) -> None:
        """Write one batch for each value. Its words are the records, and the value is their key."""
        await self.until(lambda: self.state.leader > 0 and self.replica(self.state.leader).is_leader, "a leader")
        leader = self.state.leader
        for value in values:
            now_ms = self.cluster.machines[1].clock.wall_ms()
            batch = build_batch([((key or value).encode(), word.encode(), (), now_ms) for word in value.split()])
            await self.on(leader, self.replica(leader).append(batch, acks=acks, timeout_ms=5_000))

    async def read(self, *, fails: bool = False) -> list[str]:
        return (await self.run("consume orders --from-beginning --timeout 8", fails=fails)).stdout.split()

    async def checkpoint(self) -> None:
        """Have all records synced, and the recovery points stored."""
        for node_id, node in self.cluster.nodes().items():
            for replica in node.replicas():
                self.cluster.act_as(node_id, replica.log.sync_again)
        await self.cluster.run_for(2.1)

    def files(self, node_id: int, name: str = "orders-0"):
        disk = self.cluster.machines[node_id].disk
        return [disk.file(path) for path in sorted(disk.paths(".log")) if path.startswith(f"data/{name}.")]

    def content(self, node_id: int) -> bytes:
        return b"".join(file.live for file in self.files(node_id))

    def damage(self, node_id: int, *offsets: int, name: str = "orders-0", is_cached: bool = False) -> None:
        """Flip a bit in each of these batches. With `is_cached`, the page cache keeps the right bit."""
        spans = {one.offset: (file, one) for file in self.files(node_id, name) for one in batch_spans(file.live)}
        for file, span in map(spans.__getitem__, offsets):
            file.sync()
            for image in (file.durable,) if is_cached else (file.durable, file.live):
                image[span.end - 3] ^= 1

    def findings(self, node_id: int) -> dict[str, str]:
        return {one.condition.label: one.text for one in self.cluster.nodes()[node_id].health().findings}

    async def shows(self, condition: str, node_id: int = 1) -> str:
        await self.until(lambda: condition in self.findings(node_id), f"node {node_id} shows {condition}")
        return self.findings(node_id)[condition]

    async def is_healthy_soon(self) -> None:
        nodes = self.cluster.nodes
        await self.until(
            lambda: self.cluster.is_ready() and all(one.health().healthy for one in nodes().values()), "well"
        )

    async def restart(self, *node_ids: int) -> None:
        for node_id in node_ids:
            self.cluster.fail_power(node_id)
        for node_id in node_ids:
            self.cluster.start(node_id)
        await self.cluster.run_for(0.5)
        await self.until(self.cluster.is_ready, "all nodes ready")


def set_aside(orders: Orders, node_id: int, folder: str = "set-aside") -> bytes:
    disk = orders.cluster.machines[node_id].disk
    return b"".join(disk.file(path).live for path in disk.paths(".log") if f"/{folder}/" in path)


def scenario(nodes_count: int = 3, options: str = "", settings: tuple[str, ...] = ()):
    """Turn a coroutine that takes `Orders` into a test."""

    def decorate(play: Callable[[Orders], Awaitable[None]]) -> Callable[[], None]:
        async def live(orders: Orders) -> None:
            await orders.begin(options)
            await play(orders)
            orders.cluster.check()

        def test() -> None:
            with simulated_cluster(
                1, WholeCluster, nodes_count=nodes_count, voters_count=3 if nodes_count >= 3 else 1
            ) as cluster:
                cluster.settings += (*(ONE_REPLICA if nodes_count == 1 else ()), *settings)
                cluster.loop.run_until_complete(live(Orders(cluster)))

        return test

    return decorate
