"""Nodes with more idempotent producers than they can remember: refusals, health, metrics and reassignments (S13)."""

import asyncio
import time

import pytest

from api.http.settings import HttpSettings
from broker.disks import log_directories
from broker.health.conditions import Condition
from logstore import producer_expiry
from logstore.producers.producer_table import PRODUCERS_MAX
from metadata.requests import PartitionReassignment, ReassignPartitionsRequest
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch, stamp

AGE_METRIC = "\nkraft_log_directory_forgotten_producer_age_seconds{"
PRODUCER_BYTES = 200 + 15 + 32
"""The memory of a producer with one batch: the overhead of its entry, the entry's head, and the batch."""
TEN_PRODUCERS_BYTES = 10 * PRODUCER_BYTES


def batch(producer_id, sequence=0):
    return build_batch([(None, b"v", (), 1000)], producer_id=producer_id, producer_epoch=0, base_sequence=sequence)


async def write(replica, producer_id, sequence=0):
    """Return the batch's offset, or the code of its refusal."""
    try:
        return (await replica.append(batch(producer_id, sequence), acks=-1, timeout_ms=30_000)).base_offset
    except RefusedError as refusal:
        return refusal.code


def notices(node):
    return [text for condition, text, _ in node.health().findings if condition is Condition.PRODUCERS_FORGOTTEN]


async def test_a_full_node_refuses_new_producers_in_order_and_reports_those_that_it_forgets(tmp_path, monkeypatch):
    monkeypatch.setattr(log_directories, "TICK_S", 0.02)
    async with RealCluster(tmp_path, 3, ["log.dir.producer.memory.bytes=1200"], http=HttpSettings()) as cluster:
        topic = await cluster.create(replicas=3)
        leader = cluster.leader(topic).node
        replica = leader.replica(topic.topic_id, 0)

        async def scrape():
            return await (await cluster.client.get(cluster.url("/metrics", node=leader.broker_id))).text()

        replica.log.known_producers().accept_unknown_producers()  # so only the refusal keeps a later batch out
        assert [await write(replica, producer_id) for producer_id in range(10)] == list(range(10))
        assert await write(replica, 10) == ErrorCode.NOT_ENOUGH_REPLICAS
        assert await write(replica, 0) == 0
        for node in cluster.running_nodes:
            await until(lambda node=node: node.directory_states()[0].producer_bytes == TEN_PRODUCERS_BYTES)
            assert node.replica(topic.topic_id, 0).log.known_producers().entries.young_bytes == TEN_PRODUCERS_BYTES
        assert notices(leader) == []
        assert AGE_METRIC not in await scrape()

        monkeypatch.setattr(producer_expiry, "YOUNG_MS", 1)
        await until(lambda: all(len(notices(node)) == 3 for node in cluster.running_nodes))
        assert AGE_METRIC in await scrape()
        assert "raise log.dir.producer.memory.bytes" in notices(leader)[0]
        await until(lambda: replica.log.disk.producer_bytes_left > 1000)
        monkeypatch.undo()
        assert await write(replica, 10, 1) == ErrorCode.NOT_ENOUGH_REPLICAS, "S1: it would overtake the refused batch"
        assert [await write(replica, 10, sequence) for sequence in (0, 1)] == [10, 11]


@pytest.mark.long
@pytest.mark.timeout(900)
async def test_a_log_with_a_million_old_producers_is_reassigned_without_a_refusal_or_a_duplicate(tmp_path):
    count, recent_count = 1_000_000, 20_000
    async with RealCluster(tmp_path, 3) as cluster:
        topic = await cluster.create()
        old = cluster.leader(topic).node
        new = next(node for node in cluster.running_nodes if node is not old)
        replica = old.replica(topic.topic_id, 0)
        # The recent producers have the lowest ids, and all batches have the same timestamp.
        for first in range(0, count, 1000):
            buffer = bytearray()
            for offset in range(first, first + 1000):
                one = batch(recent_count + offset)
                stamp(one, 0, base_offset=offset, leader_epoch=replica.leader_epoch)
                buffer += one
            replica.log.append_replicated(buffer, now_ms=int(time.time() * 1000), leader_high_watermark=count)
            await until(lambda: replica.log.durable_end_offset == replica.log.log_end_offset)
        for producer_id in range(recent_count - 1):
            replica.append_now(batch(producer_id), acks=1)
            await asyncio.sleep(0)  # the nodes share this loop, and one that misses its heartbeats gets no replica
        await write(replica, recent_count - 1)

        move = PartitionReassignment(name="t", partition=0, replicas=(new.broker_id,))
        assert (await old.admin(ReassignPartitionsRequest(assignments=(move,)), timeout_s=30)).refusals == ()
        await until(lambda: new.image.topic("t").partitions[0].replicas == (new.broker_id,), timeout_s=600)
        await until(lambda: new.replica(topic.topic_id, 0).is_leader)

        moved = new.replica(topic.topic_id, 0)
        assert PRODUCERS_MAX <= len(moved.log.producers) <= 1.02 * PRODUCERS_MAX
        assert [await write(moved, one) for one in range(recent_count)] == list(range(count, count + recent_count))
        assert await write(moved, 2 * count) == count + recent_count
        await until(lambda: any(f"broker {new.broker_id} " in text for text in notices(new)))
