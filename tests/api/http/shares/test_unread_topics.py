"""A queue's description and health name each topic whose jobs wait while no worker asks for them."""

import pytest
import pytest_asyncio

from broker.health.conditions import Condition
from broker.shares.admin import unread_topics
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import group_cluster
from tests.waiting import until
from wire.record_batch import RecordBatch, build_batch

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.ci]
WAIT = {"timeout": 30_000}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "broker.heartbeat.interval.ms=100"]
    async with group_cluster(tmp_path_factory.mktemp("unread"), size=3, replicas=1, settings=settings) as api:
        yield api


async def start_topics(queue, *topics):
    body = {"topics": topics, "to": "earliest"}
    assert (await queue.api("POST", f"{queue.path}/offsets:reset", json=body)).status == 200


async def routed_queue(nodes):
    """Return a queue with a job in its own topic and in another one, and the other's name. No worker has run yet."""
    queue = await HttpQueue(nodes).create("mail")
    other = await HttpQueue(nodes).create("image")
    await start_topics(queue, queue.name, other.name)
    return queue, other.name


async def expect_notices(nodes, queue, count):
    """Take a round at the coordinator, wait until each node reports so many notices for the queue, and return them."""

    def of_queue(findings):
        return [text for kind, text, _ in findings if kind is Condition.JOBS_UNREAD and repr(queue.name) in text]

    running = nodes.cluster.running_nodes
    for node in running:
        await node.shares.coordinator.watch()
    assert sum(len(of_queue(node.shares.findings())) for node in running) == count
    await until(lambda: all(len(of_queue(node.health().findings)) == count for node in running))
    return of_queue(running[0].health().findings)


async def test_a_topic_that_the_workers_leave_out_is_named_until_one_asks_for_it(nodes, monkeypatch):
    queue, other = await routed_queue(nodes)
    await queue.acquire(**WAIT)
    await queue.described(unread_topics=[other])
    await expect_notices(nodes, queue, 0)
    monkeypatch.setattr(unread_topics, "UNREAD_SHOWN_AFTER_MS", 0)
    (text,) = await expect_notices(nodes, queue, 1)
    assert f"wait in topic {other}, and no worker asks for them" in text
    await queue.configure(share_paused="true")
    await expect_notices(nodes, queue, 0)
    await queue.configure(share_paused="false")
    await expect_notices(nodes, queue, 1)
    await nodes.produce(other, 0, "another image")
    await queue.acknowledge("accept", await queue.acquire(1, topics=[other], **WAIT))
    await queue.described(unread_topics=[], waiting_count=1)
    await expect_notices(nodes, queue, 0)


async def test_a_queue_without_workers_gets_more_time(nodes, monkeypatch):
    monkeypatch.setattr(unread_topics, "UNREAD_SHOWN_AFTER_MS", 0)
    queue, other = await routed_queue(nodes)
    await queue.described(unread_topics=sorted([queue.name, other]))
    await expect_notices(nodes, queue, 0)
    monkeypatch.setattr(unread_topics, "UNATTENDED_SHOWN_AFTER_MS", 0)
    await expect_notices(nodes, queue, 2)


async def test_jobs_that_wait_in_a_mirror_get_no_notice(nodes, monkeypatch):
    monkeypatch.setattr(unread_topics, "UNATTENDED_SHOWN_AFTER_MS", 0)
    queue = await HttpQueue(nodes).create(topic={"mirror_source": "other:x"})
    replica = nodes.cluster.leader(queue.topic).node.replica(queue.topic.topic_id, 0)
    batch = bytearray(build_batch([(None, b"image", (), 1)]))
    await replica.append_copied(batch, [RecordBatch(batch, 0)], expected_offset=0, timeout_ms=30_000)
    await start_topics(queue, queue.name)
    await queue.described(unread_topics=[queue.name])
    await expect_notices(nodes, queue, 0)


async def test_a_topic_that_waits_behind_urgent_jobs_counts_as_read(nodes):
    queue, other = await routed_queue(nodes)
    await queue.configure(share_urgent_topics=queue.name)
    (job,) = await queue.acquire(1, topics=[queue.name, other], **WAIT)
    assert job["topic_name"] == queue.name
    assert (await queue.described(acquired_count=1, waiting_count=1))["unread_topics"] == []
