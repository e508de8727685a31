"""One connection: answers in order, bounded whatever the peer does, and closed in good order."""

import asyncio
import struct
import time

import pytest

from api.kafka.settings import KafkaSettings
from tests.api.kafka.harness.messages import batch, fetch, fetched, produce, produced, values
from tests.api.kafka.harness.raw_client import RawClient
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.api_versions import ApiVersionsRequest
from wire.messages.describe_cluster import DescribeClusterRequest
from wire.messages.fetch import FetchResponse
from wire.messages.metadata import MetadataRequest
from wire.messages.produce import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData


async def test_answers_come_in_the_order_of_the_requests_also_behind_a_long_poll(cluster, client):
    topic = await cluster.create("t")
    client.send(ApiKey.FETCH, fetch(topic.topic_id, max_wait_ms=60_000))
    client.send(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"))
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))
    client.send(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())
    assert values(fetched(await client.answer())) == [b"v"], "what came behind it was carried out, and ended the poll"
    assert [
        (await client.answer()).error_code, produced(await client.answer()).base_offset,
        (await client.answer()).cluster_id
    ] == [0, 0, cluster.cluster_id]  # fmt: skip


async def test_requests_of_one_read_are_answered_by_one_write(cluster, client):
    topic = await cluster.create("t")
    for number in range(20):
        client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"%d" % number))
    assert [produced(await client.answer()).base_offset for _ in range(20)] == list(range(20))


async def test_without_acks_there_is_no_answer(cluster, client):
    topic = await cluster.create("t")
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"a", acks=0))
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"b", acks=1))
    assert produced(await client.answer()).base_offset == 1


async def test_without_acks_an_error_closes_the_connection_after_what_was_owed(cluster, client):
    topic = await cluster.create("t")
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"a"))
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"b", partition=7, acks=0))
    assert produced(await client.answer()).base_offset == 0
    assert await client.closed() == b""


class TestPipelining:
    @pytest.fixture
    def settings(self):
        return KafkaSettings(pipelined_requests_max=8)

    async def test_no_more_is_handled_than_may_be_under_way_and_then_no_more_is_read(self, cluster, client):
        idle, topic = await cluster.create("idle"), await cluster.create("t")
        client.send(ApiKey.FETCH, fetch(idle.topic_id, max_wait_ms=30_000))
        for number in range(100):
            client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"%d" % number))
        (connection,) = cluster.nodes[0].listener._connections
        await until(lambda: connection._is_paused)
        assert len(connection._pending) == 8
        assert cluster.nodes[0].node.replica(topic.topic_id, 0).log.log_end_offset == 7
        other = await RawClient.connect(cluster.nodes[0].listener.port)
        await other.ask(ApiKey.PRODUCE, produce(idle.topic_id, b"ends the poll"))
        assert values(fetched(await client.answer())) == [b"ends the poll"]
        assert [produced(await client.answer()).base_offset for _ in range(100)] == list(range(100))
        assert not connection._is_paused
        other.close()

    async def test_one_fetch_waits_at_a_time(self, cluster, client):
        topic = await cluster.create("t")
        for _ in range(5):
            client.send(ApiKey.FETCH, fetch(topic.topic_id, max_wait_ms=30_000))
        (connection,) = cluster.nodes[0].listener._connections
        await until(lambda: connection._pending)
        await until(lambda: (len(connection._pending), len(connection._unhandled)) == (1, 4))
        other = await RawClient.connect(cluster.nodes[0].listener.port)
        await other.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"ends the polls"))
        other.close()
        assert len([await client.answer() for _ in range(5)]) == 5


class TestDeadlines:
    @pytest.fixture
    def settings(self):
        return KafkaSettings(frame_deadline_s=1.5, idle_s=2.0)

    @pytest.mark.ci
    async def test_a_frame_that_trickles_in_is_disconnected(self, cluster, client):
        """One byte now and then holds a connection no longer than any other unfinished frame."""
        frame = struct.pack(">i", 1000) + bytes(1000)
        began_s = time.monotonic()
        reading = asyncio.ensure_future(client.closed())
        for position in range(len(frame)):
            client.writer.write(frame[position : position + 1])
            done, _ = await asyncio.wait({reading}, timeout=0.2)
            if done:
                break
        assert await reading == b""
        assert 1.0 < time.monotonic() - began_s < 20

    async def test_a_frame_that_keeps_the_least_rate_outlasts_the_deadline_while_there_is_memory(self, cluster, client):
        """A transfer that moves is not given up (P6)."""
        client.writer.write(struct.pack(">i", 900_000) + bytes(100_000))
        await until(
            lambda: any(one._incoming._begun_bytes >= 100_000 for one in cluster.nodes[0].listener._connections)
        )
        (at_node,) = cluster.nodes[0].listener._connections
        incoming, requests = at_node._incoming, cluster.context.bytes_in_flight.requests
        incoming._begun_s = (now_s := incoming._received_s) - 60
        assert not incoming.is_overdue(now_s, 30)
        assert incoming.is_overdue(now_s + 31, 30)
        requests.change(2**40)
        assert incoming.is_overdue(now_s, 30)
        requests.change(-(2**40))

    @pytest.mark.ci
    async def test_an_idle_connection_is_closed_and_one_that_waits_is_not(self, cluster, client):
        topic = await cluster.create("t")
        waiting = await RawClient.connect(cluster.nodes[0].listener.port)
        answer = await waiting.ask(ApiKey.FETCH, fetch(topic.topic_id, max_wait_ms=5000))
        assert fetched(answer).records == b""
        assert await client.closed() == b""
        waiting.close()


class TestCaps:
    @pytest.fixture
    def settings(self):
        return KafkaSettings(connections_per_address_max=3)

    async def test_beyond_the_cap_a_connection_is_closed_and_its_slot_is_free_again_after_another(self, cluster):
        port = cluster.nodes[0].listener.port
        kept = [await RawClient.connect(port) for _ in range(3)]
        await until(lambda: cluster.context.connections.total == 3)
        beyond = await RawClient.connect(port)
        beyond.send(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"))
        assert await beyond.closed() == b""
        beyond.close()
        kept.pop().close()
        await until(lambda: cluster.context.connections.total == 2)
        kept.append(await RawClient.connect(port))
        assert (await kept[-1].ask(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"))).error_code == 0
        for one in kept:
            one.close()
        await until(lambda: not cluster.context.connections.total)


async def test_a_stopping_listener_answers_waiting_clients_and_closes(cluster, client):
    topic = await cluster.create("t")
    client.send(ApiKey.FETCH, fetch(topic.topic_id, max_wait_ms=60_000))
    (connection,) = cluster.nodes[0].listener._connections
    await until(lambda: connection._pending)
    idle = await RawClient.connect(cluster.nodes[0].listener.port)
    await until(lambda: cluster.nodes[0].listener.connections == 2)
    await cluster.nodes[0].listener.drain(20)
    assert isinstance(await client.answer(), FetchResponse)
    assert (await client.closed(), await idle.closed()) == (b"", b"")
    assert cluster.nodes[0].listener.connections == 0
    idle.close()


@pytest.mark.ci
async def test_a_connection_that_goes_away_leaves_nothing_behind(three: RealCluster):
    """Long polls and writes that wait for their followers end with their connection."""
    topic = await three.create("t", replicas=3)
    leader = three.leader(topic)
    client = await RawClient.connect(leader.listener.port)
    client.send(ApiKey.FETCH, fetch(topic.topic_id, max_wait_ms=60_000))
    await until(lambda: leader.context.fetches._waiting)
    before = set(leader.context.fetches._waiting)
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"v", acks=-1))
    client.close()
    await until(lambda: not any(c.address and c._pending and not c._transport for c in leader.listener._connections))
    await until(lambda: before.isdisjoint(leader.context.fetches._waiting) or not leader.listener.connections)


async def test_before_the_broker_is_registered_a_connection_waits(tmp_path):
    """An early request is not answered with an unknown topic."""
    async with RealCluster(tmp_path) as made:
        real = made.nodes[0]
        await until(lambda: real.context.is_serving)
        real.context.is_serving = False
        early = await RawClient.connect(real.listener.port)
        early.send(ApiKey.METADATA, MetadataRequest())
        await until(lambda: any(one._is_paused for one in real.listener._connections))
        with pytest.raises(TimeoutError):
            await early.answer(timeout_s=0.2)
        real.context.serve()
        assert (await early.answer()).cluster_id == made.cluster_id
        early.close()


@pytest.mark.ci
async def test_one_request_brings_a_batch_for_each_of_many_partitions(cluster, client):
    """As franz-go sends what it has for a broker: 32 MB at once."""
    topic = await cluster.create("t", partitions=32)
    records = batch(bytes(1_000_000))
    data = [PartitionProduceData(index, records) for index in range(32)]
    request = ProduceRequest(acks=-1, timeout_ms=60_000, topic_data=[TopicProduceData("", topic.topic_id, data)])
    (answer,) = (await client.ask(ApiKey.PRODUCE, request)).responses
    assert [(one.index, one.error_code, one.base_offset) for one in answer.partition_responses] == [
        (index, 0, 0) for index in range(32)
    ]
    await until(lambda: not cluster.context.bytes_in_flight.held_bytes)


@pytest.mark.ci
async def test_a_large_batch_is_written_as_it_came(cluster, client):
    topic = await cluster.create("t", max_message_bytes=str(8 << 20))
    records = batch(bytes(range(256)) * 16_000, b"x")
    answer = await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, records=records))
    assert isinstance(answer, ProduceResponse)
    assert produced(answer).error_code == ErrorCode.NONE
    data = fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id, max_bytes=1, max_wait_ms=30_000)))
    assert bytes(data.records)[16:] == records[16:]
