"""The count of bytes in flight is right in every state of a connection, and 0 after the last one has closed."""

import asyncio
import contextlib
import os
import random
import threading
import weakref

import pytest

from api.kafka import connection
from api.kafka.flow import incoming
from api.kafka.records import produce as produce_api
from api.kafka.settings import KafkaSettings
from broker import batch_checks
from logstore.storage import PosixStorage
from tests.api.kafka.harness.large_records import filled, request_of
from tests.api.kafka.harness.messages import batch, fetch, produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.slow_reader import WINDOW_BYTES
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData

MIB = 1 << 20


@pytest.fixture
def slow_disk(monkeypatch):
    """Syncs end when it is set."""
    is_synced = threading.Event()
    monkeypatch.setattr(PosixStorage, "fdatasync", staticmethod(lambda _: is_synced.wait(30)))
    yield is_synced
    is_synced.set()


@pytest.mark.ci
async def test_records_that_a_thread_reads_count_when_their_client_has_gone(cluster, client, monkeypatch):
    """A client that sends and goes, again and again, would else fill the node's memory."""
    topic = await cluster.create("t", max_message_bytes=str(16 * MIB))
    requests = cluster.context.bytes_in_flight.requests
    check, has_begun, may_go_on = batch_checks.check_append, threading.Event(), threading.Event()

    def slow_check(*arguments, **options):
        has_begun.set()
        may_go_on.wait(30)
        return check(*arguments, **options)

    monkeypatch.setattr(batch_checks, "check_append", slow_check)
    try:
        client.send(ApiKey.PRODUCE, produce(topic.topic_id, bytes(5_000_000)))
        await until(has_begun.is_set)
        client.close()
        await until(lambda: not cluster.nodes[0].listener.connections)
        assert requests.held_bytes > 5_000_000
    finally:
        may_go_on.set()
    await until(lambda: not requests.held_bytes)


async def test_a_large_request_that_waits_for_an_earlier_one_counts(cluster, client, slow_disk):
    topic = await cluster.create("t")
    requests = cluster.context.bytes_in_flight.requests
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))
    client.send(ApiKey.DELETE_RECORDS, DeleteRecordsRequest([DeleteRecordsTopic("t", [DeleteRecordsPartition(0, 1)])]))
    for _ in range(3):
        client.send(ApiKey.PRODUCE, produce(topic.topic_id, bytes(900_000)))
    await until(lambda: requests.held_bytes > 3 * 900_000)
    slow_disk.set()
    assert produced(await client.answer()).base_offset == 0
    await client.answer()
    assert [produced(await client.answer()).base_offset for _ in range(3)] == [1, 2, 3]
    await until(lambda: not requests.held_bytes)


async def test_no_partition_that_waits_for_its_acks_keeps_the_records_of_others(
    cluster, client, slow_disk, monkeypatch
):
    """All records of a request lie in one piece of memory."""
    waiting, ready = await cluster.create("waiting"), await cluster.create("ready", flush_messages=str(2**63 - 1))
    seen: list[weakref.ref[memoryview]] = []
    mutable = produce_api._mutable_batch
    monkeypatch.setattr(
        produce_api, "_mutable_batch", lambda records, _: seen.append(weakref.ref(records)) or mutable(records, _)
    )
    data = [
        TopicProduceData("", one.topic_id, [PartitionProduceData(index, batch(bytes(400_000))) for index in (0, 7)])
        for one in (waiting, ready)
    ]
    client.send(ApiKey.PRODUCE, ProduceRequest(acks=-1, timeout_ms=30_000, topic_data=data))
    await until(lambda: len(seen) == 4)
    await until(lambda: not any(view() for view in seen))
    slow_disk.set()
    answer = await client.answer()
    assert [one.error_code for topic in answer.responses for one in topic.partition_responses] == [
        0,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ] * 2


class TestBehindALongPoll:
    @pytest.fixture
    def settings(self):
        return KafkaSettings(frame_deadline_s=2.0)

    @pytest.mark.ci
    async def test_a_request_that_cannot_be_read_on_holds_nothing_and_is_not_late(self, cluster, client):
        """Its client is not at fault: the node reads no further before the fetches are answered."""
        topic = await cluster.create("t")
        for _ in range(2):
            client.send(ApiKey.FETCH, fetch(topic.topic_id, max_wait_ms=60_000))
        request = request_of(ApiKey.PRODUCE, produce(topic.topic_id, bytes(900_000)))
        client.writer.write(request[:100_000])
        (at_node,) = cluster.nodes[0].listener._connections
        await until(lambda: at_node._unhandled and at_node._incoming._begun_s is not None)
        assert cluster.context.bytes_in_flight.requests.held_bytes == 0
        begun_s, now_s = at_node._incoming._begun_s, asyncio.get_running_loop().time
        await until(lambda: now_s() > begun_s + 2.0)
        other = await RawClient.connect(cluster.nodes[0].listener.port)
        assert produced(await other.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))).base_offset == 0
        await until(lambda: not at_node._unhandled)
        at_node.check_deadlines(now_s())
        client.writer.write(request[100_000:])
        assert [(await client.answer()).error_code for _ in range(2)] == [0, 0]
        assert 0 < int.from_bytes(await asyncio.wait_for(client.reader.readexactly(4), 30), "big") < 1000


class TestAnyEnd:
    @pytest.fixture
    def settings(self):
        return KafkaSettings(in_flight_bytes_max=4 * MIB, request_bytes_max=2 * MIB, write_deadline_s=2.0)

    @pytest.mark.sampled(1)
    async def test_a_client_that_closes_before_it_is_refused_leaves_no_connection(self, cluster, listener, tls):
        """Those of one address are counted: it could once connect no more."""
        topic = await cluster.create("t")
        client = await RawClient.connect(listener.port, tls)
        client.send(ApiKey.FETCH, fetch(topic.topic_id, max_wait_ms=60_000))
        await until(lambda: listener._connections)
        (at_node,) = listener._connections
        await until(lambda: at_node._pending)
        client.writer.write(b"\x7f\xff\xff\xff")
        await until(lambda: at_node._is_draining)
        client.close()
        await asyncio.sleep(0.1)  # sleeps: the node does not show that it received the end
        other = await RawClient.connect(cluster.nodes[0].listener.port)
        assert produced(await other.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))).base_offset == 0
        await until(lambda: not listener.connections)

    @pytest.mark.ci
    async def test_whatever_connections_die_in_the_midst_of_is_given_back(
        self,
        cluster,
        listener,
        tls,
        monkeypatch,
    ):
        for module in (connection, incoming):
            monkeypatch.setattr(module, "PRESSED_DEADLINE_S", 0.5)
        topic = await filled(cluster, batches=2)
        chance = random.Random(seed := int(os.environ.get("KRAFT_TEST_SEED", "1")))
        print(f"seed {seed}")  # noqa: T201 - shown where it fails
        delete = DeleteRecordsRequest([DeleteRecordsTopic("t", [DeleteRecordsPartition(0, 0)])])
        whole = [
            request_of(ApiKey.FETCH, fetch(topic.topic_id, partition_max_bytes=2 * MIB)),
            request_of(ApiKey.FETCH, fetch(topic.topic_id, 10**9)),
            request_of(ApiKey.PRODUCE, produce(topic.topic_id, bytes(900_000))),
            request_of(ApiKey.PRODUCE, produce(topic.topic_id, *[b"v"] * 3000, acks=1)),
            request_of(ApiKey.PRODUCE, produce(topic.topic_id, b"v", partition=9, acks=0)),
            request_of(ApiKey.DELETE_RECORDS, delete),
            b"\x7f\xff\xff\xff",
        ]

        async def live_and_die() -> None:
            client = await RawClient.connect(listener.port, tls, window_bytes=WINDOW_BYTES)
            client.writer.transport.pause_reading()
            for _ in range(chance.randrange(1, 6)):
                client.writer.write(chance.choice(whole[:6]))
            last = chance.choice(whole)
            client.writer.write(last[: chance.randrange(len(last) + 1)])
            await asyncio.sleep(chance.choice([0, 0, 0.01, 0.1, 0.7]))  # sleeps: what it is in the midst of is chance
            if tls is None and chance.random() < 0.3:
                with contextlib.suppress(OSError):  # the node may have closed the connection
                    client.writer.write_eof()
                await asyncio.sleep(0.01)  # sleeps: as above
            client.close()

        for _ in range(4):
            await asyncio.gather(*(live_and_die() for _ in range(12)))
        account = cluster.context.bytes_in_flight
        await until(lambda: not listener.connections and not account.held_bytes)
        assert cluster.context.waiting_since_s is None
        client = await RawClient.connect(listener.port, tls)
        answer = await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, bytes(900_000)))
        assert produced(answer).error_code == ErrorCode.NONE
