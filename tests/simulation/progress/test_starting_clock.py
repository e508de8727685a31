"""S20: a node that starts with a wrong clock stamps no record before it has learnt the majority's time."""

import asyncio
from contextlib import suppress

import aiohttp
import pytest

from broker.disks.log_directories import LogDirectories
from metadata.requests import CreateTopicRequest
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.faults.clock_faults import DAY_MS
from tests.simulation.harness.machines.cluster import simulated_cluster
from tests.simulation.harness.machines.process import http_port_of
from tests.simulation.harness.run import EventLog
from tests.simulation.progress.course import SETTINGS
from tests.simulation.progress.kafka_clients import KafkaClient
from wire.record_batch import iterate_batches


async def write_until_accepted():
    url = f"http://127.0.0.1:{http_port_of(3)}/v3/clusters/-/topics/t/records"
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector()) as session:
        while True:
            with suppress(aiohttp.ClientError):
                async with session.post(url, json={"value": {"type": "STRING", "data": "v"}}) as answer:
                    if answer.status == 200:
                        return
                    assert (answer.status, (await answer.json())["outcome"]) == (503, "not_written")
            await asyncio.sleep(0.05)


async def restart_a_month_behind(cluster, monkeypatch, opening_s):
    open_logs = LogDirectories.open

    async def open_slowly(*arguments):
        await asyncio.sleep(opening_s)
        await open_logs(*arguments)

    client = KafkaClient(cluster, 0, first_id=1)
    cluster.heal()
    await cluster.until(cluster.is_ready, "a new cluster ready", 30)
    cluster.ask(1, CreateTopicRequest(name="t", replicas_assignments=((1, 2, 3),)))
    await cluster.until(lambda: cluster.watch.image.topic("t"), "the topic", 30)
    await cluster.run_for(1)
    cluster.kill(3)
    await cluster.run_for(5)
    cluster.machines[3].clock.wall_error_ms = -30 * DAY_MS
    cluster.watch.wrong_clock_ids.add(3)
    monkeypatch.setattr(LogDirectories, "open", open_slowly)
    cluster.start(3)
    await client.run(write_until_accepted(), "writer")
    leader = cluster.nodes()[1]
    found = leader.replica(leader.image.topic_ids["t"], 0).fetch_now(0, max_bytes=1 << 20)
    (batch,) = iterate_batches(found.slice.data)
    assert abs(leader.clock.wall_ms() - batch.max_timestamp) < 60_000


@pytest.mark.parametrize("opening_s", [1, pytest.param(12, marks=pytest.mark.long)])
def test_s20_a_write_through_a_node_that_starts_a_month_behind_is_not_backdated(monkeypatch, opening_s):
    with simulated_cluster(0, WholeCluster, nodes_count=3, voters_count=3) as cluster, EventLog(cluster).installed():
        cluster.settings = SETTINGS
        cluster.loop.run_until_complete(restart_a_month_behind(cluster, monkeypatch, opening_s))
