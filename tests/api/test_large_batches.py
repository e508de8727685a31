"""Every way to read takes turns with the memory for large batches, and neither followers nor small reads wait."""

import asyncio
import contextlib
import json
import random
from urllib.parse import urlsplit

import pytest
import pytest_asyncio

from api.http.reads import leader_reads
from api.http.routing.context import CONTEXT
from api.http.settings import HttpSettings
from api.http.streams import reader
from api.kafka.settings import KafkaSettings
from broker.fetches import large_batches
from broker.fetches.large_batches import LargeBatches, SlowDownloads, Turn, TurnState
from broker.health import node_memory
from broker.replication.replica import ACKS_ALL
from runtime.background.work_queue import Flow
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import C, GroupApi
from tests.api.kafka.harness.large_records import request_of
from tests.api.kafka.harness.messages import fetch, fetched, values
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.slow_reader import asking
from tests.clusters import RealCluster
from tests.waiting import until
from wire.messages import ApiKey
from wire.record_batch import Compression, build_batch

pytestmark = pytest.mark.asyncio(loop_scope="module")
MIB = 1 << 20
LARGE = b"x" * 3_000_000
"""More than the 2 MiB that these nodes have for responses."""
STREAM = "records:stream?offset=earliest&timeout=0"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    http = HttpSettings(in_flight_bytes_max=4 * MIB, leader_wait_s=20.0, fetch_timeout_s=30.0)
    kafka = KafkaSettings(in_flight_bytes_max=4 * MIB)
    settings = ["offsets.topic.num.partitions=1", "offsets.topic.replication.factor=1", "message.max.bytes=4000000"]
    async with RealCluster(tmp_path_factory.mktemp("large"), 3, settings, http=http, kafka=kafka) as cluster:
        yield GroupApi(cluster)


@pytest.fixture(autouse=True)
def long_waits(monkeypatch):
    monkeypatch.setattr(leader_reads, "TURN_WAIT_S", 20.0)
    monkeypatch.setattr("api.kafka.connection.PRESSED_DEADLINE_S", 60.0)
    monkeypatch.setattr("api.http.protocol.sending.PRESSED_DEADLINE_S", 60.0)


async def written(api, *records, compression=Compression.NONE):
    """Return a queue whose topic has a batch for each record, its leader, and another node."""
    queue = await HttpQueue(api).create(replicas=2)
    leader = api.cluster.leader(queue.topic)
    for value in records:
        batch = build_batch([(None, value, (), 1)], compression=compression)
        await leader.node.replica(queue.topic.topic_id, 0).append(batch, acks=ACKS_ALL, timeout_ms=60_000)
    return queue, leader, next(one for one in api.cluster.nodes if one is not leader)


def memory_of(served):
    return served.http._app[CONTEXT].in_flight


@contextlib.contextmanager
def occupied(batches):
    """Hold all memory for large batches, as a client does that has stopped reading."""
    with contextlib.closing(Turn(batches)) as turn:
        assert turn.take(len(LARGE))
        yield


async def read(api, served, path, body=None):
    url = api.cluster.url(f"{C}/{path}", node=served.node.broker_id)
    headers = {"Accept-Encoding": "identity"}
    async with api.cluster.client.request("POST" if body else "GET", url, json=body, headers=headers) as response:
        return response.status, await response.read()


@pytest.mark.sampled(2)
@pytest.mark.parametrize("waits_at", ["leader", "forwarder", "link"])
@pytest.mark.parametrize("route", ["records?offset=0", "records:consume", STREAM, f"{STREAM}&contains=xx"])
async def test_an_http_read_waits_for_its_turn_while_small_reads_pass(api, route, waits_at):
    queue, leader, other = await written(api, LARGE, b"small")
    served, path = leader if waits_at == "leader" else other, f"topics/{queue.name}/partitions/0"
    batches = memory_of(leader).forwarded if waits_at == "link" else memory_of(served).large
    with occupied(batches):
        body = {"from_beginning": True} if route == "records:consume" else None
        reading = asyncio.create_task(read(api, served, f"{path}/{route}", body))
        await until(lambda: batches.waiting)
        assert b"small" in (await read(api, served, f"{path}/records?offset=1"))[1]
        assert not reading.done()
    assert (await reading)[1].count(LARGE) == 1
    await until(lambda: not (batches.held_bytes or memory_of(served).large.held_bytes or memory_of(served).held_bytes))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("route", [STREAM, f"{STREAM}&contains=x"])
async def test_a_stream_skips_no_record_that_is_large_only_after_decompression(api, route):
    queue, leader, _ = await written(api, b"x-first", LARGE, b"x-last", compression=Compression.ZSTD)
    path, batches = f"topics/{queue.name}/partitions/0", memory_of(leader).large
    with occupied(batches):
        assert (await read(api, leader, f"{path}/records?offset=1"))[0] == 429
        reading = asyncio.create_task(read(api, leader, f"{path}/{route}"))
        await until(lambda: batches.waiting)
    _, body = await reading
    assert [body.count(value) for value in (b"x-first", LARGE, b"x-last")] == [1, 1, 1]
    await until(lambda: not batches.held_bytes)


@pytest.mark.long
async def test_a_stream_does_not_end_while_its_leader_on_another_node_has_no_turn(api, monkeypatch):
    refusals, error_for = [], leader_reads.no_memory_error
    monkeypatch.setattr(leader_reads, "no_memory_error", lambda size: refusals.append(size) or error_for(size))
    monkeypatch.setattr(leader_reads, "TURN_WAIT_S", 0.0)
    monkeypatch.setattr(reader, "THROTTLED_PAUSE_S", 0.0)
    queue, leader, other = await written(api, LARGE)
    with occupied(memory_of(leader).forwarded):
        reading = asyncio.create_task(read(api, other, f"topics/{queue.name}/partitions/0/{STREAM}"))
        await until(lambda: len(refusals) > reader.FAILURES_SHOWN or reading.done())
    _, body = await reading
    assert (body.count(LARGE), body.count(b"gap")) == (1, 0)


@pytest.mark.long
async def test_a_read_of_many_partitions_holds_two_large_batches_at_most_and_starves_none(api, monkeypatch):
    queue, served = await HttpQueue(api).create(partitions=6), api.cluster.nodes[0]
    for index in range(6):
        replica = api.cluster.leader(queue.topic, index).node.replica(queue.topic.topic_id, index)
        await replica.append(build_batch([(None, LARGE, (), 1)]), acks=ACKS_ALL, timeout_ms=60_000)
    fetched_sizes, delivered = [], set()
    monkeypatch.setattr("api.http.reads.consume.reserve_large_read", lambda _, size: fetched_sizes.append(size))
    for _ in range(6):
        path = f"topics/{queue.name}/partitions/-/records:consume"
        _, body = await read(api, served, path, {"from_beginning": True})
        delivered |= {one["partition_id"] for one in json.loads(body)["partition_data_list"] if one["records"]}
        await until(lambda: not memory_of(served).large.held_bytes)
    assert max(fetched_sizes) < 3 * len(LARGE)
    assert delivered == set(range(6))


async def test_a_backup_waits_for_its_turn(api):
    queue, leader, _ = await written(api, LARGE)
    with occupied(batches := memory_of(leader).large):
        reading = asyncio.create_task(read(api, leader, f"topics/{queue.name}/partitions/0/batches?offset=0"))
        await until(lambda: batches.waiting)
    assert (await reading)[1].count(LARGE) == 1
    await until(lambda: not batches.held_bytes)


async def test_a_read_whose_turn_does_not_come_gets_429_and_leaves_the_queue(api, monkeypatch):
    monkeypatch.setattr(leader_reads, "TURN_WAIT_S", 0.0)
    queue, leader, _ = await written(api, LARGE)
    with occupied(batches := memory_of(leader).large):
        status, body = await read(api, leader, f"topics/{queue.name}/partitions/0/records?offset=0")
        assert (status, b"queued.max.request.bytes" in body, batches.waiting) == (429, True, {})


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_forwarded", [False, True])
async def test_a_large_job_waits_for_its_turn_without_using_up_a_delivery(api, is_forwarded):
    queue, leader, other = await written(api, LARGE)
    served, batches = (other, memory_of(leader).forwarded) if is_forwarded else (leader, memory_of(leader).large)
    if is_forwarded:
        with occupied(memory_of(other).large):
            assert (await queue.ask(node=other.node.broker_id, timeout=30_000)).status == 429
        await until(lambda: not batches.held_bytes)
    with occupied(batches):
        acquiring = asyncio.create_task(queue.acquire(node=served.node.broker_id, timeout=30_000))
        await until(lambda: batches.waiting)
    assert [(len(job["value"]["data"]), job["delivery_count"]) for job in await acquiring] == [(len(LARGE), 1)]
    await until(lambda: not (batches.held_bytes or memory_of(served).large.held_bytes))


async def test_a_consumer_that_stops_reading_delays_only_other_consumers_of_large_batches(api, monkeypatch):
    queue, leader, _ = await written(api, LARGE, b"small")
    monkeypatch.setattr(leader.node.memory.downloads, "bytes_max", 0)
    topic_id, port, memory = queue.topic.topic_id, leader.listener.port, leader.listener._context.bytes_in_flight
    waiting, small = await RawClient.connect(port), await RawClient.connect(port)
    with contextlib.closing(waiting), contextlib.closing(small):
        with contextlib.ExitStack() as stack:
            await asyncio.to_thread(stack.enter_context, asking(port, None, request_of(ApiKey.FETCH, fetch(topic_id))))
            await until(lambda: memory.held_bytes > len(LARGE))
            reading = asyncio.create_task(waiting.ask(ApiKey.FETCH, fetch(topic_id, max_wait_ms=30_000)))
            await until(lambda: memory.large.waiting)
            assert memory.is_pressed
            assert memory.held_bytes < len(LARGE) + MIB
            assert values(fetched(await small.ask(ApiKey.FETCH, fetch(topic_id, 1)))) == [b"small"]
            batch = build_batch([(None, LARGE, (), 1)])
            await leader.node.replica(topic_id, 0).append(batch, acks=ACKS_ALL, timeout_ms=60_000)
            assert not reading.done()
        assert list(map(len, values(fetched(await reading)))) == [len(LARGE)]
        await until(lambda: not memory.held_bytes)


@contextlib.asynccontextmanager
async def downloading(api, queue, served, routes):
    """Begin a download for each HTTP route, or with a Kafka consumer for None, and read none of them."""
    http_port = urlsplit(api.cluster.url("/", node=served.node.broker_id)).port
    with contextlib.ExitStack() as stack:
        for route in routes:
            head = f"GET {C}/topics/{queue.name}/partitions/0/{route} HTTP/1.1\r\nHost: 127.0.0.1\r\n"
            port, request = http_port, f"{head}User-Agent: far`away\r\n\r\n".encode()
            if route is None:
                wanted = fetch(queue.topic.topic_id, max_wait_ms=30_000)
                port, request = served.listener.port, request_of(ApiKey.FETCH, wanted)
            await asyncio.to_thread(stack.enter_context, asking(port, None, request))
        await until(lambda: len(routes) == len(downloads_of(served)))
        yield
    await until(lambda: not (downloads_of(served) or served.node.memory.downloads.held_bytes))


def downloads_of(served):
    return [turn.state for queue in served.node.memory.downloads.queues for turn in queue.sending]


@pytest.mark.ci
async def test_replication_and_readers_of_many_partitions_make_progress_beside_slow_downloads(api):
    slow, served, _ = await written(api, LARGE)
    wide = await HttpQueue(api).create(partitions=6, replicas=3)
    async with downloading(api, slow, served, ["records?offset=0", "batches?offset=0", STREAM, None, None]):
        await until(lambda: downloads_of(served) == [TurnState.SLOW] * 5)
        for index, value in enumerate([b"small", *[LARGE] * 5]):
            replica = api.cluster.leader(wide.topic, index).node.replica(wide.topic.topic_id, index)
            await replica.append(build_batch([(None, value, (), 1)]), acks=ACKS_ALL, timeout_ms=60_000)
        delivered, path = set(), f"topics/{wide.name}/partitions/-/records:consume"
        for _ in range(6):  # the small record is in each response, so these reads never join the queue
            _, body = await read(api, served, path, {"from_beginning": True})
            delivered |= {one["partition_id"] for one in json.loads(body)["partition_data_list"] if one["records"]}
            await until(lambda: len(downloads_of(served)) == 5)
        assert delivered == set(range(6))
        with contextlib.closing(await RawClient.connect(served.listener.port)) as consumer:
            response = await consumer.ask(ApiKey.FETCH, fetch(slow.topic.topic_id))
        assert list(map(len, values(fetched(response)))) == [len(LARGE)]
        assert downloads_of(served).count(TurnState.SLOW) == 5, "no slow client was disconnected"


@pytest.mark.ci
async def test_health_names_the_downloads_for_which_a_retrying_reader_waits(api, monkeypatch):
    queue, served, _ = await written(api, LARGE)
    memory, path = served.node.memory, f"topics/{queue.name}/partitions/0/records?offset=0"
    monkeypatch.setattr(memory.downloads, "bytes_max", 0)
    monkeypatch.setattr(leader_reads, "TURN_WAIT_S", 0.0)
    monkeypatch.setattr(node_memory, "READERS_WAIT_S", 0.0)
    async with downloading(api, queue, served, ["records?offset=0", None]):
        assert list(memory.findings()) == []
        assert (await read(api, served, path))[0] == 429
        [finding] = memory.findings()
    assert finding.condition.label == "readers_wait"
    assert '3 MiB for address "127.0.0.1", program "far?away on ' in finding.text
    assert finding.text.count("MiB for") == 2
    assert (await read(api, served, path))[0] == 200
    assert list(memory.findings()) == []


async def test_a_wait_lasts_across_retries_and_ends_when_the_readers_have_gone(monkeypatch):
    batches = LargeBatches(100, lambda: 0)
    with occupied(batches), monkeypatch.context() as clock:
        for now_s in (100, 104, 108, 112):
            clock.setattr(asyncio.get_running_loop(), "time", lambda now_s=now_s: now_s)
            assert not Turn(batches).take(60)
        assert [batches.waited_s(113), batches.waited_s(118)] == [13, 0]


async def test_a_batch_that_needs_most_of_the_memory_is_not_built_beside_slow_downloads(monkeypatch):
    monkeypatch.setattr(large_batches, "SLOW_S", 0.0)
    batches = LargeBatches(32 * MIB, lambda: 0, SlowDownloads(128 * MIB))
    slow, other = Turn(batches), Turn(batches)
    assert slow.take(50 * MIB)
    slow.on_sending(Flow("Fetch", "far"))
    assert await other.wait(25 * MIB, 30)
    granted = other.ask(50 * MIB)
    assert not granted.done()
    slow.end()
    assert other.take(50 * MIB)


async def test_the_end_of_a_slow_download_wakes_a_reader_of_the_other_protocol(monkeypatch):
    monkeypatch.setattr(large_batches, "SLOW_S", 0.0)
    downloads = SlowDownloads(128 * MIB)
    kafka, http = (LargeBatches(32 * MIB, lambda: 0, downloads) for _ in range(2))
    staying, ending = Turn(kafka), Turn(http)
    for turn in (staying, ending):
        assert turn.take(30 * MIB)
        turn.on_sending(Flow("Fetch", "far"))
    await until(lambda: downloads.held_bytes == 60 * MIB)
    granted = Turn(kafka).ask(30 * MIB)
    assert not granted.done()
    ending.end()
    assert granted.done()


async def test_a_granted_turn_that_is_not_used_goes_to_the_next_reader(monkeypatch):
    monkeypatch.setattr(large_batches, "UNUSED_S", 0.0)
    batches = LargeBatches(100, lambda: 0)
    absent, following = Turn(batches).ask(60), Turn(batches).ask(60)
    assert (absent.done(), following.done()) == (True, False)
    await until(following.done)


@pytest.mark.parametrize("seed", range(5))
async def test_turns_keep_their_order_and_their_limit_in_any_history(seed, monkeypatch):
    monkeypatch.setattr(large_batches, "SLOW_S", 0.0)
    draw, batches = random.Random(seed), LargeBatches(100, lambda: 0, SlowDownloads(60))
    turns, waits = [Turn(batches) for _ in range(6)], {}
    for _ in range(500):
        turn, size_bytes = draw.choice(turns), draw.choice([10, 20, 40, 200])
        if draw.random() < 0.4:
            turn.end()
            waits.pop(turn, None)
        elif draw.random() < 0.5:
            turn.on_sending(Flow("Fetch", "far"))
            await asyncio.sleep(0)
        elif not turn.take(size_bytes):
            waits.setdefault(turn, (turn.ask(size_bytes), size_bytes))
        granted = [one for one, (wait, _) in waits.items() if wait.done()]
        assert granted == list(waits)[: len(granted)]
        assert all(one.take(waits.pop(one)[1]) for one in granted)
        used = [one.used_bytes for one in turns if one.used_bytes and one.state is not TurnState.SLOW]
        slow_bytes = sum(one.used_bytes for one in turns if one.state is TurnState.SLOW)
        assert slow_bytes == batches.downloads.held_bytes <= 60
        assert len(used) == 1 or sum(used) <= 50
        assert used or slow_bytes or not waits
    for turn in turns:
        turn.close()
    assert (turns[0].take(1), batches.held_bytes) == (False, 0)
