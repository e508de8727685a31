"""L6: the last running node can't know that the others are down. Its readers still get every record, and don't spin."""

import asyncio
import json
from collections import Counter
from contextlib import suppress

import aiohttp
import pytest

from broker.transactions.transaction import TransactionPartition
from kraft_log import AsyncClient, Message, Unavailable
from metadata.requests import CreateTopicRequest
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.machines.cluster import simulated_cluster
from tests.simulation.harness.machines.process import http_port_of
from tests.simulation.harness.run import EventLog
from tests.simulation.progress.course import SETTINGS
from tests.simulation.progress.kafka_clients import KafkaClient

COUNTS = Counter({0: 2, 1: 40, 2: 0})
"""The records of each partition. Readers are at the end of two while the third still has several pages."""
VALUE = "x" * 60_000
SURVIVOR = f"http://127.0.0.1:{http_port_of(1)}"
TOPIC = f"{SURVIVOR}/v3/clusters/-/topics/t"
WATCHED_S = 8.0


async def write():
    async with AsyncClient(SURVIVOR) as kraft:
        for partition, count in COUNTS.items():
            for _ in range(count):
                await kraft.send_many("t", [Message(VALUE, partition=partition)])


async def read_over_http():
    async with AsyncClient(SURVIVOR) as kraft:
        assert Counter([record.partition async for record in kraft.read("t")]) == COUNTS
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(), read_bufsize=1 << 20) as session:
        stream = f"{TOPIC}/records:stream?offset=earliest"
        async with session.get(stream, headers={"Accept": "application/x-ndjson"}) as answer:
            *records, end = [json.loads(line) async for line in answer.content if line.strip()]
        assert Counter(record["partition_id"] for record in records if "offset" in record) == COUNTS
        assert end["reason"] == "try again"
        async with session.get(f"{TOPIC}/partitions/0/records?offset=2&timeout=60000") as answer:
            assert answer.status == 503
            assert "ask another node" in (await answer.json())["message"]


async def follow(read):
    async with AsyncClient(SURVIVOR) as kraft:
        with suppress(Unavailable):
            async for record in kraft.read("t", follow=True):
                read[record.partition] += 1


async def read_at_the_survivor(cluster, lose):
    client = KafkaClient(cluster, 0, first_id=1)
    cluster.heal()
    await cluster.until(cluster.is_ready, "a new cluster ready", 30)
    cluster.ask(1, CreateTopicRequest(name="t", replicas_assignments=((1, 2, 3), (1, 3, 2), (1, 2, 3))))
    await cluster.until(lambda: cluster.watch.image.topic("t"), "the topic", 30)
    await client.run(write(), "writer")
    for node_id in 2, 3:
        lose(cluster, node_id)
    node = cluster.nodes()[1]
    await cluster.until(lambda: all(replica.is_isolated for replica in node.replicas()), "cut off", 10)
    await cluster.run_for(5)
    await client.run(read_over_http(), "HTTP readers")

    followed, fetched = Counter(), Counter()
    tasks = [client.run(follow(followed), "follower")]
    for partition in COUNTS:
        reader = KafkaClient(cluster, 1 + partition, first_id=1)
        target = TransactionPartition("t", partition, node.image.topic_ids["t"])
        consuming = reader.consume(target, lambda at=partition: fetched.update([at]), wait_ms=500)
        tasks.append(reader.run(consuming, "consumer"))
    await cluster.until(lambda: COUNTS == followed == fetched, "every record read", 25, promise="L6")
    requests_before = node.counts.http_requests
    await cluster.run_for(WATCHED_S)
    assert 0 < node.counts.http_requests - requests_before < 3 * WATCHED_S
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    await cluster.run_for(1)


@pytest.mark.parametrize(
    "lose",
    [WholeCluster.kill, pytest.param(WholeCluster.fail_power, marks=pytest.mark.long)],
    ids=["kill", "power cut"],
)
def test_l6_without_a_majority_readers_get_every_record_and_do_not_spin(lose):
    with simulated_cluster(0, WholeCluster, nodes_count=3, voters_count=3) as cluster, EventLog(cluster).installed():
        cluster.settings = SETTINGS
        cluster.loop.run_until_complete(read_at_the_survivor(cluster, lose))
