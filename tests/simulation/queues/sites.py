"""Whole nodes with a short default retention, which a test uses as an operator and as the queues' workers."""

from collections.abc import Awaitable, Callable

from tests.simulation.everything.cluster import ONE_REPLICA, WholeCluster
from tests.simulation.harness.machines.cluster import simulated_cluster
from tests.simulation.queues.expiring import RETENTION_S, SHORT_RETENTION, SimulatedWorld, as_client

LONG_AGO = "2001-01-01T00:00:00Z"
WELL_PAST_S = RETENTION_S + 4


class Site:
    def __init__(self, cluster: WholeCluster) -> None:
        self.cluster = cluster
        self.world = SimulatedWorld(cluster)

    async def must(self, method, path, body=None):
        for _ in range(100):
            status, document = await self.world.ask(method, path, body)
            if status < 500:
                break
            await self.wait(0.2)
        assert status < 300, (method, path, status, document)
        return document

    async def run(self, command):
        finished = await self.cluster.kraft(*command.split())
        assert finished.exit_code == 0, finished
        return finished

    async def wait(self, seconds=WELL_PAST_S):
        await self.cluster.run_for(seconds)

    async def create(self, topic, count, options=""):
        await self.run(f"topic create {topic} -p 1 -c segment.bytes=14 {options}")
        await self.write(topic, count)

    async def write(self, topic, count):
        for _ in range(count):
            record = {"value": {"type": "STRING", "data": "job"}, "timestamp": LONG_AGO}
            await self.must("POST", f"/topics/{topic}/partitions/0/records", record)

    async def start_of(self, topic):
        return (await self.must("GET", f"/topics/{topic}/partitions/0/records?offset=latest"))["log_start_offset"]

    async def work(self, queue, *verdicts):
        for verdict in verdicts:
            wanted = {"topics": ["jobs"], "max_records": 1, "timeout": 3_000}
            (job,) = (await self.must("POST", f"/share-groups/{queue}/records:acquire", wanted))["records"]
            await self.must("POST", f"/share-groups/{queue}/records:acknowledge", {verdict: [job["receipt"]]})

    def texts(self, condition):
        node = min(self.cluster.nodes().items())[1]
        return [finding.text for finding in node.health().findings if finding.condition.label == condition]


def scenario(nodes_count: int = 1, settings: tuple[str, ...] = ()):
    def decorate(play: Callable[..., Awaitable[None]]):
        def test(*arguments) -> None:
            async def live(cluster: WholeCluster) -> None:
                site = Site(cluster)
                try:
                    await play(site, *arguments)
                finally:
                    await site.world.session.close()

            async def begin(cluster: WholeCluster) -> None:
                cluster.heal()
                await cluster.until(cluster.is_ready, "all nodes ready", 20)
                await as_client(cluster, live(cluster))
                cluster.check()

            sizes = {"nodes_count": nodes_count, "voters_count": min(nodes_count, 3)}
            with simulated_cluster(1, WholeCluster, **sizes) as cluster:
                cluster.settings += (*(ONE_REPLICA if nodes_count == 1 else ()), *SHORT_RETENTION, *settings)
                cluster.loop.run_until_complete(begin(cluster))

        return test

    return decorate
