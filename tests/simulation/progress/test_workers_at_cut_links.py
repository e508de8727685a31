"""L6: a worker leaves a node whose links to the other brokers fail, also if its request waits for a write of the queue.

The worker is the only client, so no other request has shown the node that its record links fail.
"""

import asyncio

import aiohttp
import pytest

from kraft_log import AsyncClient
from metadata.requests import CreateTopicRequest
from tests.progress.http_clients import CLUSTER, LONG_POLL_MS
from tests.progress.standstills import PROGRESS_WITHIN_S
from tests.simulation.clients import Client
from tests.simulation.cluster import simulated_cluster
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.partial_cuts import BlockedPort
from tests.simulation.process import http_port_of
from tests.simulation.progress.course import SETTINGS
from tests.simulation.run import EventLog

VICTIM_ID, HEALTHY_ID = 2, 1
GROUP = "a"
BUSY_S = 4
WANTED = {"topics": ["jobs"], "timeout": LONG_POLL_MS}


async def work_through_the_cut(cluster, *, holds_a_job):
    """Return how long after the cut the worker finishes a job. It changes the node only after a 503."""

    async def post(node_id, action, body):
        url = f"http://127.0.0.1:{http_port_of(node_id)}{CLUSTER}/share-groups/{GROUP}/records:{action}"
        async with session.post(url, json=body) as response:
            return response.status, await response.json()

    async def accept(node_id, acquired):
        _, outcome = await post(node_id, "acknowledge", {"accept": [job["receipt"] for job in acquired["records"]]})
        return len(outcome["successes"])

    async with AsyncClient(f"http://127.0.0.1:{http_port_of(HEALTHY_ID)}") as kraft:
        for _ in range(2):
            await kraft.send("jobs", "job")
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
        _, first = await post(VICTIM_ID, "acquire", WANTED)
        if not holds_a_job:
            assert 1 == await accept(VICTIM_ID, first)
        assert cluster.nodes()[VICTIM_ID].groups.coordinator_of(GROUP).broker_id != VICTIM_ID
        BlockedPort(VICTIM_ID, "kafka", is_inbound=False, rejects=False).begin(cluster)
        now_s = asyncio.get_running_loop().time
        cut_s = now_s()
        await asyncio.sleep(BUSY_S)  # sleeps: the worker comes back before the node hands its partitions over
        if holds_a_job and await accept(VICTIM_ID, first):
            return now_s() - cut_s
        for node_id in VICTIM_ID, HEALTHY_ID:
            status = 200
            while status != 503:
                status, acquired = await post(node_id, "acquire", WANTED)
                if status != 503 and await accept(node_id, acquired):
                    return now_s() - cut_s
        raise AssertionError(f"the healthy node has refused too: {acquired}")


async def standstill_s(cluster, *, holds_a_job):
    cluster.heal()
    await cluster.until(cluster.is_ready, "a new cluster ready", 30)
    cluster.ask(1, CreateTopicRequest(name="jobs", replicas_assignments=((VICTIM_ID, HEALTHY_ID, 3),)))
    await cluster.until(lambda: cluster.watch.image.topic("jobs"), "the topic", 30)
    return await Client(cluster, 0).run(work_through_the_cut(cluster, holds_a_job=holds_a_job), "worker")


@pytest.mark.parametrize("holds_a_job", [False, True], ids=["it acquires", "it acknowledges"])
def test_l6_a_worker_leaves_a_node_that_reaches_no_other_broker(holds_a_job):
    with simulated_cluster(0, WholeCluster, nodes_count=3, voters_count=3) as cluster, EventLog(cluster).installed():
        cluster.settings = SETTINGS
        assert cluster.loop.run_until_complete(standstill_s(cluster, holds_a_job=holds_a_job)) < PROGRESS_WITHIN_S
