"""L6: a worker leaves a node whose links to other brokers fail, but is still served there if the node has a way.

The worker is the only client, so no other request has shown the node that its record links fail.
"""

import asyncio

import aiohttp
import pytest

from api.http.settings import HttpSettings
from broker.shares.leader import ShareLeader
from broker.shares.state_writer import BLOCKED_LINKS_WAIT_S
from kraft_log import AsyncClient
from metadata.requests import CreateTopicRequest
from tests.progress_checks.http_clients import CLUSTER, LONG_POLL_MS
from tests.progress_checks.standstills import PROGRESS_WITHIN_S
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.faults.partial_partitions import BlockedPort
from tests.simulation.harness.machines.cluster import simulated_cluster
from tests.simulation.harness.machines.process import http_port_of, port_of
from tests.simulation.harness.run import EventLog
from tests.simulation.progress.course import SETTINGS

COORDINATOR_ID, OTHER_ID, VICTIM_ID = 1, 2, 3
BUSY_S = 4
SLOW_S = 1.5


class Worker:
    """Sends plain requests to one node, in a group that node `COORDINATOR_ID` coordinates."""

    def __init__(self, session):
        self.node_id, self.group = VICTIM_ID, "first"
        self._session = session

    async def acquire(self):
        """Return the receipt of one job, or None after a 503."""
        status, body = await self._post("acquire", {"topics": ["jobs"], "timeout": LONG_POLL_MS})
        return None if status == 503 else body["records"][0]["receipt"]

    async def settle(self, verdict, receipt):
        """Return the error code, which is 200 for a success."""
        _, body = await self._post("acknowledge", {verdict: [receipt]})
        return (body["successes"] + body["failures"])[0]["error_code"]

    async def _post(self, action, body):
        url = f"http://127.0.0.1:{http_port_of(self.node_id)}{CLUSTER}/share-groups/{self.group}/records:{action}"
        async with self._session.post(url, json=body) as response:
            return response.status, await response.json()


def simulate(scenario, *, replicas):
    """Run `scenario(cluster, worker)` with two jobs in a partition that has these replicas."""

    async def work():
        async with AsyncClient(f"http://127.0.0.1:{http_port_of(COORDINATOR_ID)}") as kraft:
            for _ in range(2):
                await kraft.send("jobs", "job")
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
            worker = Worker(session)
            await worker.acquire()  # creates the topic that decides who coordinates
            coordinator_of = cluster.nodes()[VICTIM_ID].groups.coordinator_of
            worker.group = next(name for name in "abcdef" if coordinator_of(name).broker_id == COORDINATOR_ID)
            await scenario(cluster, worker)

    async def form_and_work():
        cluster.heal()
        await cluster.until(cluster.is_ready, "a new cluster ready", 30)
        cluster.ask(1, CreateTopicRequest(name="jobs", replicas_assignments=(replicas,)))
        await cluster.until(lambda: cluster.watch.image.topic("jobs"), "the topic", 30)
        await Client(cluster, 0).run(work(), "worker")

    with simulated_cluster(0, WholeCluster, nodes_count=3, voters_count=3) as cluster, EventLog(cluster).installed():
        cluster.settings = SETTINGS
        cluster.loop.run_until_complete(form_and_work())


async def block_link_to_coordinator(cluster, *, rejects):
    cluster.network.block_port(VICTIM_ID, port_of(COORDINATOR_ID), rejects=rejects)
    cluster.network.block_port(COORDINATOR_ID, port_of(VICTIM_ID), rejects=rejects)
    await cluster.until(lambda: cluster.nodes()[VICTIM_ID].has_blocked_links, "the victim is found at fault", 15)


@pytest.mark.ci
@pytest.mark.parametrize("holds_a_job", [False, True], ids=["it acquires", "it acknowledges"])
def test_l6_a_worker_leaves_a_node_that_reaches_no_other_broker(holds_a_job):
    async def scenario(cluster, worker):
        receipt = await worker.acquire()
        if not holds_a_job:
            assert await worker.settle("accept", receipt) == 200
        BlockedPort(VICTIM_ID, "kafka", is_inbound=False, rejects=False).begin(cluster)
        blocked_since_s = cluster.loop.time()
        await asyncio.sleep(BUSY_S)  # sleeps: the worker comes back before the node hands its partitions over
        if holds_a_job:
            assert await worker.settle("accept", receipt) == 50003
        assert await worker.acquire() is None
        worker.node_id = OTHER_ID
        assert await worker.settle("accept", await worker.acquire()) == 200
        assert cluster.loop.time() - blocked_since_s < PROGRESS_WITHIN_S

    simulate(scenario, replicas=(VICTIM_ID, COORDINATOR_ID, OTHER_ID))


@pytest.mark.ci
def test_a_release_succeeds_if_its_write_gets_through_a_third_broker():
    async def scenario(cluster, worker):
        receipt = await worker.acquire()
        await block_link_to_coordinator(cluster, rejects=True)
        assert await worker.settle("release", receipt) == 200

    simulate(scenario, replicas=(VICTIM_ID,))


@pytest.mark.ci
def test_a_node_with_a_blocked_link_waits_for_a_slow_leader_that_it_reaches(monkeypatch):
    await_jobs = ShareLeader.await_jobs

    async def await_slowly(leader, call):
        await asyncio.sleep(SLOW_S)  # sleeps: an overloaded leader
        return await await_jobs(leader, call)

    async def scenario(cluster, worker):
        assert await worker.acquire() is not None
        await block_link_to_coordinator(cluster, rejects=False)
        assert await worker.acquire() is not None

    monkeypatch.setattr(ShareLeader, "await_jobs", await_slowly)
    simulate(scenario, replicas=(OTHER_ID, COORDINATOR_ID, VICTIM_ID))


def test_the_wait_for_a_write_outlasts_the_retries_of_a_request():
    """A retry of a release that was applied already would get 40909."""
    assert HttpSettings().leader_wait_s < BLOCKED_LINKS_WAIT_S
