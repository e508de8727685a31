"""L6: a node that has lost the quorum keeps no request waiting, on any route."""

import asyncio

import aiohttp
import pytest

from api.http.routes import routes
from api.http.routing.path_templates import PATH_PARTS
from kraft_log import AsyncClient
from metadata.requests import CreateTopicRequest
from tests.api.http.harness.route_requests import Names, name_of, path_of
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.machines.cluster import simulated_cluster
from tests.simulation.harness.machines.process import http_port_of
from tests.simulation.harness.run import EventLog
from tests.simulation.progress.course import SETTINGS
from tests.simulation.progress.kafka_clients import KafkaClient

SURVIVOR = f"http://127.0.0.1:{http_port_of(1)}"
NAMES = Names(PATH_PARTS["topic"].example, PATH_PARTS["group"].example)


HALF_A_SECOND_S = 0.55
PARTIAL_LIST_S = 3.1
"""A list that asks every broker still succeeds, without the parts of the brokers that do not respond in this time."""


def new_session():
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))


async def write_to_own_partition(session):
    """Write with acks=all to the partition that the survivor leads, and return the status."""
    url = f"{SURVIVOR}/v3/clusters/-/topics/{NAMES.topic}/partitions/1/records"
    async with session.post(url, json={"value": {"type": "STRING", "data": "x"}}) as response:
        return response.status


async def await_followers():
    """Return when the survivor's followers fetch from it, so that it notices the end of their connections.

    A follower that has never fetched is missed only after `FOLLOWER_SILENT_MS`. Until then its leader rightly accepts
    writes, even if the controller is unreachable (`write_admission.py`).
    """
    async with new_session() as session:
        assert await write_to_own_partition(session) == 200


async def use_every_coordinator():
    async with new_session() as session, session.put(f"{SURVIVOR}/config", json={"compatibility": "NONE"}) as response:
        assert response.status == 200
    async with AsyncClient(SURVIVOR) as kraft:
        await kraft.api.create_consumer_instance("other", {"name": "i"})
        await kraft.schedule(NAMES.topic, "x", delay_s=3600)
        async with kraft.atomic() as batch:
            batch.send(NAMES.topic, "x")


async def check_every_route():
    async def send_example(route):
        example = {"json" if route.has_json_body else "params": route.example}
        async with session.request(route.method, SURVIVOR + path_of(route, NAMES), **example) as response:
            return name_of(route), response.status, now_s() - began_s

    async def send_to_own_partition():
        # The examples reach this partition only by chance, when they have no key.
        status = await write_to_own_partition(session)
        assert status == 503
        return "a write to the survivor's own partition", status, now_s() - began_s

    async with new_session() as session:
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        results = await asyncio.gather(send_to_own_partition(), *map(send_example, routes()))
    slow = [
        f"{name}: {status} after {took_s:.1f} s"
        for name, status, took_s in results
        if took_s > (PARTIAL_LIST_S if status == 200 else HALF_A_SECOND_S)
    ]
    assert not slow, "\n".join(slow)
    assert sum(status == 503 for _, status, _ in results) > len(results) / 3


async def ask_the_survivor(cluster, lose, *, is_used):
    client = KafkaClient(cluster, 0, first_id=1)
    cluster.heal()
    await cluster.until(cluster.is_ready, "a new cluster ready", 30)
    cluster.ask(1, CreateTopicRequest(name=NAMES.topic, replicas_assignments=((2, 1, 3), (1, 3, 2))))
    await cluster.until(lambda: cluster.watch.image.topic(NAMES.topic), "the topic", 30)
    await client.run(await_followers(), "first write")
    if is_used:
        await client.run(use_every_coordinator(), "user")
    for node_id in 2, 3:
        lose(cluster, node_id)
    is_beyond_reach = cluster.nodes()[1].lost_contact.is_beyond_reach
    await cluster.until(lambda: is_beyond_reach(2) and is_beyond_reach(3), "out of touch", 15)
    await client.run(check_every_route(), "requests")


def drop_packets(cluster, node_id):
    cluster.network.block(1, node_id)
    cluster.network.block(node_id, 1)


@pytest.mark.parametrize(
    ("lose", "is_used"),
    [
        pytest.param(drop_packets, True, id="cut off", marks=pytest.mark.ci),
        pytest.param(drop_packets, False, id="cut off before any internal topic", marks=pytest.mark.ci),
        pytest.param(WholeCluster.kill, True, id="the others are dead", marks=pytest.mark.long),
    ],
)
def test_l6_without_a_majority_every_route_fails_within_half_a_second(lose, is_used):
    with simulated_cluster(0, WholeCluster, nodes_count=3, voters_count=3) as cluster, EventLog(cluster).installed():
        cluster.settings = SETTINGS
        cluster.loop.run_until_complete(ask_the_survivor(cluster, lose, is_used=is_used))
