"""The memory of connections is counted exactly, over TLS too, and clients that do not read delay no others."""

import asyncio
import contextlib
import threading
import weakref

import pytest

from api.kafka import connection
from api.kafka.flow import incoming
from api.kafka.settings import KafkaSettings
from broker import batch_checks
from broker.replication.replica import Replica
from logstore.storage import PosixStorage
from tests.api.kafka.harness.large_records import filled, request_of
from tests.api.kafka.harness.messages import fetch, fetched, produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.slow_reader import WINDOW_BYTES, asking, read_slowly, send_and_leave
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.metadata import MetadataRequest

MIB = 1 << 20


@pytest.mark.sampled(1)
async def test_answers_that_clients_have_read_do_not_count(cluster, listener, tls):
    """Also while their connections idle: some hundred of them must not fill the limit."""
    topic = await filled(cluster)
    for _ in range(5):
        client = await RawClient.connect(listener.port, tls, window_bytes=WINDOW_BYTES)
        data = fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id)))
        assert len(data.records) > 900_000
    await until(lambda: not cluster.context.bytes_in_flight.held_bytes)


@pytest.mark.sampled(1)
async def test_a_consumer_that_leaves_during_a_large_answer_causes_no_warning(cluster, listener, tls, caplog):
    """asyncio logs every write to a socket that has failed, from the fifth on."""
    topic = await filled(cluster, batches=2)
    request = request_of(ApiKey.FETCH, fetch(topic.topic_id, partition_max_bytes=6 * MIB))
    with contextlib.ExitStack() as stack:
        sock = await asyncio.to_thread(stack.enter_context, asking(listener.port, tls, request[:-1]))
        await until(lambda: listener.connections)
        send_and_leave(sock, request[-1:])
    await until(lambda: not listener.connections)
    assert cluster.nodes[0].node.replica(topic.topic_id, 0).counts.fetches == 1
    assert [record.message for record in caplog.records if record.name == "asyncio"] == []
    assert cluster.context.bytes_in_flight.held_bytes == 0


class TestSlowReader:
    @pytest.fixture
    def settings(self):
        return KafkaSettings(write_deadline_s=2.0)

    @pytest.mark.sampled(1)
    @pytest.mark.parametrize(("size_bytes", "counted_bytes"), [(6 * 300_000, MIB), (90_000, 10_000)])
    async def test_an_unread_answer_is_counted_and_ends_with_its_connection(
        self, cluster, listener, tls, size_bytes, counted_bytes
    ):
        """Also what lies in the transport's own buffers alone."""
        topic = await filled(cluster, batches=6, bytes_each=size_bytes // 6)
        request = request_of(ApiKey.FETCH, fetch(topic.topic_id, partition_max_bytes=6 * MIB))

        with contextlib.ExitStack() as stack:
            await asyncio.to_thread(stack.enter_context, asking(listener.port, tls, request))
            await until(lambda: cluster.context.bytes_in_flight.answers.held_bytes > counted_bytes)
            assert cluster.context.bytes_in_flight.answers.held_bytes < size_bytes + 300_000
            await until(lambda: not listener.connections)
            assert cluster.context.bytes_in_flight.held_bytes == 0

    @pytest.mark.ci
    async def test_a_client_that_reads_on_is_not_disconnected(self, cluster, listener, tls):
        """The deadline counts from the last byte that was taken, not from the first that was not."""
        topic = await filled(cluster, batches=2)
        request = request_of(ApiKey.FETCH, fetch(topic.topic_id, partition_max_bytes=6 * MIB))

        reading = asyncio.to_thread(read_slowly, listener.port, tls, request, wanted_bytes=2 * 900_000, slow_s=3 * 2.0)
        assert await reading >= 2 * 900_000


class TestFullOfAnswers:
    @pytest.fixture
    def settings(self):
        return KafkaSettings(in_flight_bytes_max=2 * MIB)

    async def test_only_fetches_of_consumers_wait(self, cluster, client):
        """Followers, producers and all else go on, also on a connection on which a fetch waits."""
        topic = await filled(cluster)
        context = cluster.context
        context.bytes_in_flight.answers.change(MIB)
        client.send(ApiKey.FETCH, fetch(topic.topic_id))
        await until(lambda: context.waiting_since_s is not None)
        assert 0 <= asyncio.get_running_loop().time() - context.waiting_since_s < 30
        await until(lambda: context.node.reporter.report().requests_wait_ms > 0)
        other = await RawClient.connect(cluster.nodes[0].listener.port)
        assert (await other.ask(ApiKey.METADATA, MetadataRequest())).cluster_id == cluster.cluster_id
        assert produced(await other.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))).base_offset == 1
        follower = (1, cluster.nodes[0].node.broker_epoch)
        answer = await other.ask(ApiKey.FETCH, fetch(topic.topic_id, follower=follower))
        assert answer.error_code == ErrorCode.NONE, "it is answered at once"
        client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"w"))
        await until(lambda: cluster.nodes[0].node.replica(topic.topic_id, 0).high_watermark == 3)
        context.bytes_in_flight.answers.change(-MIB)
        assert len(fetched(await client.answer()).records) > 900_000
        assert produced(await client.answer()).base_offset == 2
        assert context.waiting_since_s is None
        await until(lambda: not context.bytes_in_flight.held_bytes)

    async def test_a_waiting_fetch_ends_with_its_connection(self, cluster, client):
        topic = await cluster.create("t")
        context = cluster.context
        context.bytes_in_flight.answers.change(MIB)
        client.send(ApiKey.FETCH, fetch(topic.topic_id))
        await until(lambda: context.waiting_since_s is not None)
        cluster.nodes[0].listener._connections.copy().popitem()[0].abort()
        await until(lambda: context.waiting_since_s is None)
        context.bytes_in_flight.answers.change(-MIB)
        assert context.bytes_in_flight.held_bytes == 0

    @pytest.mark.ci
    async def test_the_fuller_the_smaller_are_the_answers(self, cluster, client):
        topic = await filled(cluster, batches=20, bytes_each=50_000)
        context = cluster.context
        context.bytes_in_flight.answers.change(MIB - 200_000)
        data = fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id)))
        assert 50_000 < len(data.records) < 100_000
        context.bytes_in_flight.answers.change(200_000 - MIB)


class TestFullOfRequests:
    @pytest.fixture
    def settings(self):
        return KafkaSettings(in_flight_bytes_max=MIB, request_bytes_max=MIB, pipelined_bytes_max=MIB)

    async def test_requests_that_are_half_there_do_not_wait_for_each_other(self, cluster):
        """Each is read on when the whole of it fits; memory for all halves together there is none."""
        topic = await cluster.create("t")
        request = request_of(ApiKey.PRODUCE, produce(topic.topic_id, bytes(900_000)))
        clients = [await RawClient.connect(cluster.nodes[0].listener.port) for _ in range(4)]
        for client in clients:
            client.writer.write(request[: len(request) // 2])
        await until(lambda: cluster.context.waiting_since_s is not None)
        for client in clients:
            client.writer.write(request[len(request) // 2 :])
        for client in clients:
            await until(lambda: not cluster.context.bytes_in_flight.requests.held_bytes > MIB)
            answer = await asyncio.wait_for(client.reader.readexactly(4), 30)
            assert 0 < int.from_bytes(answer, "big") < 1000
        assert cluster.nodes[0].node.replica(topic.topic_id, 0).log.log_end_offset == 4
        await until(lambda: not cluster.context.bytes_in_flight.held_bytes)

    @pytest.mark.ci
    async def test_a_request_that_is_never_finished_makes_way(self, cluster, client, monkeypatch):
        monkeypatch.setattr(incoming, "PRESSED_DEADLINE_S", 0.5)
        topic = await cluster.create("t")
        request = request_of(ApiKey.PRODUCE, produce(topic.topic_id, bytes(900_000)))
        client.writer.write(request[:300_000])
        await until(lambda: cluster.context.bytes_in_flight.requests.held_bytes)
        other = await RawClient.connect(cluster.nodes[0].listener.port)
        assert produced(await other.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))).base_offset == 0
        other.writer.write(request)
        assert 0 < int.from_bytes(await asyncio.wait_for(other.reader.readexactly(4), 30), "big") < 1000
        assert await client.closed() == b""


class TestPressedBySlowReaders:
    @pytest.fixture
    def settings(self):
        return KafkaSettings(in_flight_bytes_max=2 * MIB)

    @pytest.mark.ci
    async def test_a_reader_that_takes_nothing_makes_way_for_others(self, cluster, monkeypatch):
        monkeypatch.setattr(connection, "PRESSED_DEADLINE_S", 0.5)
        cluster.context.node.memory.downloads.bytes_max = 0
        topic = await filled(cluster, batches=3)
        port = cluster.nodes[0].listener.port
        idle = [await RawClient.connect(port, window_bytes=WINDOW_BYTES) for _ in range(4)]
        for one in idle:
            one.writer.transport.pause_reading()
            one.send(ApiKey.FETCH, fetch(topic.topic_id))
        await until(lambda: cluster.context.bytes_in_flight.large.waiting)
        reader = await RawClient.connect(port)
        assert len(fetched(await reader.ask(ApiKey.FETCH, fetch(topic.topic_id, max_wait_ms=30_000))).records) > 900_000

    @pytest.mark.ci
    async def test_an_unread_answer_makes_way_for_requests(self, cluster, monkeypatch):
        """Its own further requests wait behind the answers that it does not take."""
        monkeypatch.setattr(connection, "PRESSED_DEADLINE_S", 0.5)
        topic = await filled(cluster, bytes_each=500_000)
        listener, requests = cluster.nodes[0].listener, cluster.context.bytes_in_flight.requests
        await until(lambda: not listener.connections)
        idle = await RawClient.connect(listener.port, window_bytes=WINDOW_BYTES)
        idle.writer.transport.pause_reading()
        idle.send(ApiKey.FETCH, fetch(topic.topic_id))
        await until(lambda: cluster.context.bytes_in_flight.answers.held_bytes)
        requests.change(MIB)
        await until(lambda: not listener.connections)
        requests.change(-MIB)


async def test_records_that_wait_for_their_acks_are_in_the_log_only(cluster, client, monkeypatch):
    """A follower or a disk that takes its time costs no memory at the leader."""
    topic = await cluster.create("t")
    seen: list[weakref.ref[memoryview]] = []
    is_synced, append = threading.Event(), Replica.append_now
    monkeypatch.setattr(PosixStorage, "fdatasync", staticmethod(lambda _: is_synced.wait(30)))

    def append_now(replica, records, **how):
        seen.append(weakref.ref(records))
        return append(replica, records, **how)

    monkeypatch.setattr(Replica, "append_now", append_now)
    try:
        for _ in range(5):
            client.send(ApiKey.PRODUCE, produce(topic.topic_id, bytes(900_000)))
        await until(lambda: len(seen) == 5)
        await until(lambda: not any(view() for view in seen))
        assert cluster.nodes[0].node.replica(topic.topic_id, 0).high_watermark == 0
    finally:
        is_synced.set()
    assert [produced(await client.answer()).base_offset for _ in range(5)] == list(range(5))


@pytest.mark.ci
async def test_a_large_request_counts_until_it_is_checked_and_appended(cluster, client, monkeypatch):
    topic = await cluster.create("t", max_message_bytes=str(16 * MIB))
    requests = cluster.context.bytes_in_flight.requests
    check, may_go_on = batch_checks.check_append, threading.Event()
    monkeypatch.setattr(batch_checks, "check_append", lambda *a, **o: (may_go_on.wait(30), check(*a, **o))[1])
    try:
        for _ in range(3):
            client.send(ApiKey.PRODUCE, produce(topic.topic_id, bytes(5_000_000)))
        await until(lambda: requests.held_bytes > 15_000_000)
    finally:
        may_go_on.set()
    assert [produced(await client.answer()).base_offset for _ in range(3)] == [0, 1, 2]
    assert requests.held_bytes == 0
