"""Paused queues and queues with a rate limit, on real nodes (Q7, Q8). The simulator checks the rate under faults."""

import asyncio
import time
from urllib.parse import quote

import pytest
import pytest_asyncio

from broker.shares.calls import PERMIT_MS, TakePermits
from broker.shares.context import ShareContext
from tests.api.http.harness.queues import HttpQueue, deliveries, write_transaction
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "broker.heartbeat.interval.ms=100"]
    async with group_cluster(tmp_path_factory.mktemp("throttled"), size=3, replicas=1, settings=settings) as api:
        yield api


def open_queue(queue):
    return queue.api.cluster.leader(queue.topic).node.shares.leader.queue(queue.name, (queue.topic.topic_id, 0))


async def metrics_of(queue):
    lines = []
    for node in queue.api.cluster.running_nodes:
        if node.shares.running_coordinator is not None:
            await node.shares.coordinator.watch()
        lines += (await queue.api("GET", "/metrics", node=node.broker_id)).body.decode().splitlines()
    labels = f'{{sharegroup="{queue.name}",topic="{queue.name}"}} '
    return {line.split(labels)[0]: float(line.split(labels)[1]) for line in lines if labels in line}


async def test_q8_a_paused_queue_lets_its_jobs_finish_and_hands_out_none_until_it_is_resumed(nodes):
    queue = await HttpQueue(nodes).create("a", "b", share_retry_delays_ms=0)
    running = await queue.acquire(2, timeout=30_000)
    await queue.configure(share_paused="true")
    await queue.produce("c")
    assert await queue.acknowledge("renew", running) == [200, 200]
    assert await queue.acknowledge("accept", running[:1]) + await queue.acknowledge("release", running[1:]) == [
        200,
        200,
    ]
    refused = (await queue.ask()).body
    assert (refused["records"], refused["is_paused"]) == ([], True)

    waiting = asyncio.ensure_future(queue.acquire(timeout=30_000))
    await until(lambda: open_queue(queue).waiters)
    await queue.configure(share_paused="false")
    assert deliveries(await waiting) == [("b", 2), ("c", 1)]


@pytest.mark.ci
async def test_every_node_shows_a_pause(nodes):
    queue = await HttpQueue(nodes).create("a", "b", topic={"retention.ms": "7200000"})
    await queue.acquire(1, timeout=30_000)
    assert (await metrics_of(queue))["kraft_share_group_paused"] == 0
    await queue.configure(share_paused="true")

    for node in nodes.cluster.running_nodes:
        assert node.health().healthy
        assert any(f"`kraft group resume {queue.name}`" in notice for notice in node.health().notices)
        for path, key in (("share-groups", "share_group_id"), ("consumer-groups", "consumer_group_id")):
            listed = (await nodes("GET", f"{C}/{path}", node=node.broker_id)).body["data"]
            assert [row[key] for row in listed if row["is_paused"]] == [queue.name]
    shown = await metrics_of(queue)
    assert (shown["kraft_share_group_paused"], shown["kraft_share_group_retention_seconds"]) == (1, 7200)

    await queue.configure(share_paused="false")
    assert "kraft_share_group_retention_seconds" not in await metrics_of(queue)
    assert not any("paused" in notice for notice in nodes.cluster.running_nodes[0].health().notices)


async def test_the_notice_of_a_pause_escapes_control_characters_in_the_name(nodes):
    name = quote("red\x1b[31m\u202e")
    path = f"{C}/groups/{name}/configs:alter"
    assert (await nodes("POST", path, json={"data": [{"name": "share.paused", "value": "true"}]})).status == 204
    health = nodes.cluster.running_nodes[0].health
    await until(lambda: any("is paused" in notice for notice in health().notices))
    notices = health().notices
    assert (await nodes("POST", path, json={"data": [{"name": "share.paused", "value": "false"}]})).status == 204
    assert [notice for notice in notices if not notice.isprintable()] == []
    assert r"queue 'red\x1b[31m\u202e' is paused: `kraft group resume GROUP` ends the pause" in notices


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("topic", "retention_s"),
    [
        ({"retention.ms": "-1"}, float("inf")),
        ({"retention.bytes": "1000000"}, None),
        ({"cleanup.policy": "compact"}, None),
    ],
)
async def test_a_pause_silences_the_alert_only_if_jobs_are_removed_by_their_age_alone(nodes, topic, retention_s):
    queue = await HttpQueue(nodes).create(topic=topic, share_paused="true")
    await queue.acquire()
    assert (await metrics_of(queue)).get("kraft_share_group_retention_seconds") == retention_s
    await queue.configure(share_paused="false")


@pytest.mark.ci
async def test_q8_the_limit_counts_over_all_nodes_and_partitions_and_each_partition_is_served(nodes):
    queue = await HttpQueue(nodes).create(partitions=6, share_rate_limit="40/s")
    for partition in range(6):
        await queue.produce(*"x" * 100, partition=partition)
    records, began_s = [], time.monotonic()

    async def work(node):
        while len(records) < 80 or len({record["partition_id"] for record in records}) < 6:
            records.extend(await queue.acquire(50, timeout=30_000, node=node))
            assert len(records) <= min(300, 40 * (time.monotonic() - began_s + 1))

    await asyncio.gather(*map(work, (1, 2, 3)))
    assert {record["delivery_count"] for record in records} == {1}


@pytest.mark.ci
async def test_q7_with_no_permit_left_verdicts_are_stored_and_waiting_jobs_use_no_delivery(nodes):
    queue = await HttpQueue(nodes).create(partitions=3, share_rate_limit="1/h")
    await queue.acquire()
    await queue.produce("a", "b")
    first = await queue.acquire()  # a request that does not wait gets its permit too
    assert deliveries(first) == [("a", 1)]
    waiting = asyncio.ensure_future(queue.acquire(timeout=30_000))
    await until(lambda: open_queue(queue).waiters)
    assert await queue.acknowledge("renew", first) + await queue.acknowledge("accept", first) == [200, 200]
    assert await queue.acquire() == []
    assert not waiting.done()

    await queue.configure(share_rate_limit="")
    assert deliveries(await waiting) == [("b", 1)]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("waits", [False, True])
async def test_q8_markers_and_aborted_records_use_up_no_permit(nodes, waits):
    queue = await HttpQueue(nodes).create(share_rate_limit="1/h")
    await queue.acquire()
    waiting = asyncio.ensure_future(queue.acquire(timeout=30_000)) if waits else None
    await until(lambda: not waits or open_queue(queue).waiters)
    await write_transaction(queue, 3, commits=False)
    assert await queue.acquire() == []
    await until(lambda: not open_queue(queue).permits.count)
    await queue.produce("a")
    async with asyncio.timeout(10):
        assert deliveries(await (waiting or queue.acquire())) == [("a", 1)]


async def test_q8_permits_expire_and_are_requested_only_for_a_limited_queue_with_jobs_and_workers(nodes, monkeypatch):
    asked, ask = [], ShareContext.ask_coordinator

    def note(context, group_id, call):
        if isinstance(call, TakePermits):
            asked.append(call.count)
        return ask(context, group_id, call)

    monkeypatch.setattr(ShareContext, "ask_coordinator", note)
    queue = await HttpQueue(nodes).create("a")
    await queue.acquire(timeout=30_000)
    await queue.configure(share_rate_limit="1000/s")
    await queue.acquire(timeout=20)
    await queue.produce("b", "c")
    assert asked == []

    permits = open_queue(queue).permits
    await permits.fetch([open_queue(queue)], 100, timeout_s=30)
    assert asked == [2]
    await until(lambda: not permits.count, timeout_s=20 * PERMIT_MS / 1000)
    assert asked == [2]
