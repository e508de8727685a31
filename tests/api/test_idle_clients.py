"""An idle client keeps no old image of the metadata alive, which would cost memory for every topic of the cluster."""

import asyncio
import gc
import time
from contextlib import AsyncExitStack, closing

import pytest

from metadata.image import Image
from tests.api.http.harness.open_transactions import Transactions
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.group_requests import commit, coordinator, joining
from tests.api.kafka.harness.messages import fetch, produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.harness.rights import coordinate
from wire.messages import ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from wire.messages.metadata import MetadataRequest
from wire.messages.share_fetch import ShareFetchRequest
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

ROUNDS = 4
OWN_IMAGES_MAX = 2
"""The current image, and one for the caches that all clients share."""


async def add_kafka_clients(connect, queue, name):
    producer = await connect()
    for _ in range(3):  # the later requests take the fast path
        assert not produced(await producer.ask(ApiKey.PRODUCE, produce(queue.topic.topic_id, b"job"))).error_code
    assert not (await (await connect()).ask(ApiKey.FETCH, fetch(queue.topic.topic_id, session_epoch=0))).error_code
    (await connect()).send(ApiKey.FETCH, fetch(queue.topic.topic_id, 4, max_wait_ms=600_000))
    await (await connect()).ask(ApiKey.METADATA, MetadataRequest(topics=None))
    member = await connect()
    for kind in ("classic", "new", "offsets"):
        await coordinator(member, f"{name}-{kind}")
    assert not (await member.ask(ApiKey.JOIN_GROUP, joining(group=f"{name}-classic"), 3)).error_code
    await commit(member, 1, group=f"{name}-offsets", topic=name)
    joins = ConsumerGroupHeartbeatRequest(
        f"{name}-new", "m", 0, rebalance_timeout_ms=9_000, subscribed_topic_regex=name, topic_partitions=[]
    )
    assert not (await member.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, joins)).error_code
    worker = await connect()
    joined = await worker.ask(ApiKey.SHARE_GROUP_HEARTBEAT, ShareGroupHeartbeatRequest(name, "m", 0, None, [name]))
    assert joined.assignment.topic_partitions
    assert not (await worker.ask(ApiKey.SHARE_FETCH, ShareFetchRequest(name, "m", max_records=1))).error_code


async def add_http_clients(api, stack, queue, name):
    assert await queue.acquire(1, timeout=30_000)
    instance = await api("POST", f"/consumers/{name}-http", json={"name": "i", "auto.offset.reset": "earliest"})
    assert instance.status == 200, instance
    path = f"/consumers/{name}-http/instances/i"
    assert (await api("POST", f"{path}/subscription", json={"topics": [name]})).status == 204
    assert (await api("GET", f"{path}/records?timeout=0")).status == 200
    assert (await api("POST", f"{C}/topics/{name}/schedules", json={"delay_s": 86_400})).status == 200
    other = await api.cluster.create(f"{name}-quiet")
    waiting = api("GET", f"{C}/topics/{other.name}/partitions/0/records?offset=0&timeout=60000")
    stack.callback(asyncio.create_task(waiting).cancel)
    stream = api.cluster.client.get(api.cluster.url(f"{C}/topics/{name}/records:stream?offset=earliest"))
    assert await (await stack.enter_async_context(stream)).content.readline()


@pytest.mark.ci
async def test_idle_clients_of_every_kind_keep_no_old_image(tmp_path):
    settings = ["group.initial.rebalance.delay.ms=0"]
    async with group_cluster(tmp_path, size=1, settings=settings) as api, AsyncExitStack() as stack:
        node = api.cluster.running_nodes[0]
        await coordinate(node)
        transactions = await Transactions(api.cluster).start()

        async def connect():
            return stack.enter_context(closing(await RawClient.connect(api.cluster.nodes[0].clients.port)))

        for _ in range(ROUNDS):  # each round has another image
            queue = await HttpQueue(api).create("job", share_auto_offset_reset="earliest")
            await add_http_clients(api, stack, queue, queue.name)
            await add_kafka_clients(connect, queue, queue.name)
            await transactions.begin(queue.name, queue.name)

        def images_count():
            gc.collect()
            return sum(type(one) is Image and one.cluster_id == node.image.cluster_id for one in gc.get_objects())

        deadline_s = time.monotonic() + 8  # a listener checks its connections every second
        while (count := images_count()) > OWN_IMAGES_MAX:
            assert time.monotonic() < deadline_s, f"{count} images are alive"
            await asyncio.sleep(0.5)  # sleeps: each count is a full collection
        assert count, "the collector must see images, or this test can't fail"
