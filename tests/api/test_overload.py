"""On an overloaded node, requests wait in their order, or get a 429 that has changed nothing (L9)."""

import asyncio
import contextlib
import socket
import ssl

import pytest

from api.client_changes import admin_for_client
from api.http.consumers import instances
from api.http.forwarding.forwarder import forwarder_of
from api.http.protocol.errors import ApiError
from api.http.reads import answer_records
from api.http.routes import STAGES
from api.http.routing import overload
from api.http.routing.context import CONTEXT
from api.http.routing.overload import URGENT_ROUTES
from api.http.shares import acquire
from api.http.streams import search, stream
from api.kafka.listener import KafkaListener
from broker.configuration.config_values import Listener
from metadata.requests import CreateTopicRequest
from runtime.background.client_tasks import CLIENT_TASKS
from runtime.background.work_queue import LATE_S, Flow, QueueUsage
from tests.api.http.harness.instance_client import Client, instance_of
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.messages import produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.slow_reader import client_tls, server_tls
from tests.runtime.held_queue import held
from tests.waiting import until
from wire.connection import ClientConnection
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.api_versions import ApiVersionsRequest
from wire.messages.metadata import MetadataRequest


@pytest.fixture
async def api(tmp_path):
    async with group_cluster(tmp_path, size=1) as made:
        await made.ready("t", 1)
        yield made


RECORDS = f"{C}/topics/t/partitions/0/records"
RECORD = {"value": {"type": "STRING", "data": "a"}}


def node_of(api, node_id=1):
    return api.cluster.members[node_id].node


def client_tasks():
    return [task for task in CLIENT_TASKS if task.get_loop() is asyncio.get_running_loop()]


async def late(api, *request, **options):
    """Return the response to a request that has waited for too long."""
    with held(node_of(api).work_queue) as hold:
        asking = asyncio.create_task(api(*request, **options))
        await until(lambda: hold.waiting_count)
        hold.pass_time(LATE_S + 1)
        await hold.serve_all()
    return await asking


def report_overload(node):
    usage = QueueUsage()
    usage.refusals, usage.cpu_s = 1, {Flow("Produce", "10.0.0.7"): 1.0}
    for ago_s in range(-4, 60):  # it also lasts into the future, for as long as a test may take
        node.load._watch.on_usage(usage, node.loop.time() + ago_s)


async def test_a_late_write_is_refused_and_not_written(api):
    refused = await late(api, "POST", RECORDS, json=RECORD)
    assert (refused.status, refused.body["error_code"], refused.headers["Retry-After"]) == (429, 42901, "1")
    assert await api.values() == []
    metrics = (await api("GET", "/metrics")).body.decode()
    assert "\nkraft_overload_refusals_total 1\n" in metrics
    assert "\nkraft_work_queue_wait_seconds_count 1\n" in metrics
    assert not client_tasks()


async def test_a_write_whose_client_has_given_up_is_dropped(api):
    with held(node_of(api).work_queue) as hold:
        asking = asyncio.create_task(api("POST", RECORDS, json=RECORD))
        await until(lambda: hold.waiting_count)
        connections = api.cluster.members[1].http._count.total
        asking.cancel()
        await until(lambda: api.cluster.members[1].http._count.total < connections)
        hold.pass_time(1)
        await hold.serve_all()
    await until(lambda: not client_tasks())
    assert await api.values() == []


async def test_the_bodies_of_waiting_requests_count_as_memory(api):
    in_flight = api.cluster.members[1].http._app[CONTEXT].in_flight
    with held(node_of(api).work_queue) as hold:
        asking = asyncio.create_task(api("POST", RECORDS, json={"value": {"type": "STRING", "data": "a" * 100_000}}))
        await until(lambda: hold.waiting_count)
        assert in_flight.held_bytes > 100_000
        await hold.serve_all()
    assert ((await asking).status, in_flight.held_bytes) == (200, 0)


@pytest.mark.ci
async def test_a_refused_poll_does_not_move_the_position_and_a_commit_is_never_refused(api):
    await api.produce("t", 0, "a", "b")
    client = await Client(api, nodes=(1,)).make(["t"])
    await until(lambda: instance_of(api, client).assignment)
    assert (await late(api, "GET", f"{client.path}/records")).status == 429
    assert await client.values(2) == ["a", "b"]
    assert (await late(api, "POST", f"{client.path}/offsets")).status == 204
    assert await api.committed("g") == {("t", 0): 2}


@pytest.mark.sampled(2)
@pytest.mark.parametrize("path", ["/healthz", "/readyz", "/caughtupz", "/console/health.js"])
async def test_a_probe_or_a_file_of_the_console_is_never_refused(api, path):
    assert (await late(api, "GET", path)).status == 200


def test_the_urgent_routes_exist():
    assert {route.name for route in STAGES[-1]()} >= URGENT_ROUTES


@pytest.mark.ci
async def test_a_poll_builds_its_response_through_the_queue(api, monkeypatch):
    monkeypatch.setattr(answer_records, "QUEUED_FROM_BYTES", -1)
    await api.produce("t", 0, "a" * 100_000)
    client = await Client(api, nodes=(1,)).make(["t"])
    with held(node_of(api).work_queue, is_crowded=False) as hold:
        polling = asyncio.create_task(client.values(1))
        await until(lambda: hold.waiting_count)
    assert await polling == ["a" * 100_000]


@pytest.mark.ci
async def test_an_idle_instance_expires_later_while_a_node_is_overloaded(api, monkeypatch):
    monkeypatch.setattr(instances, "OVERLOADED_PACE", -1.0)  # its idle time stands still, also on a slow machine
    monkeypatch.setattr(instances, "SWEEP_S", 0.05)
    report_overload(node_of(api))
    client = await Client(api, nodes=(1,)).make(consumer_instance_timeout_ms=1000)
    instance = instance_of(api, client)
    made_s = instance.last_used_s
    await until(lambda: instance.last_used_s > made_s + 1.1)
    assert (await client("GET", "/assignments")).status == 200


@pytest.mark.ci
async def test_the_requests_of_a_kafka_connection_wait_in_their_order(api):
    topic_id, queue = node_of(api).image.topic("t").topic_id, node_of(api).work_queue
    client = await RawClient.connect(api.cluster.members[1].listener.port)
    with held(queue) as hold:
        for number in range(30):
            client.send(ApiKey.PRODUCE, produce(topic_id, b"%d" % number))
            client.send(ApiKey.API_VERSIONS, ApiVersionsRequest())
            await until(lambda: hold.waiting_count)
            assert number or node_of(api).replica(topic_id, 0).log.log_end_offset == 0
            hold.pass_time(LATE_S)
            await hold.serve_once()
    responses = [await client.answer() for _ in range(60)]
    client.close()
    assert [produced(response).base_offset for response in responses[::2]] == list(range(30))
    assert await api.values() == list(map(str, range(30)))


@pytest.mark.ci
async def test_forwarded_writes_wait_but_replication_does_not(tmp_path):
    async with group_cluster(tmp_path) as api:
        await api.replicated("t", [[1, 2]])
        await api.cluster.led("t", 1)
        assert (await api("POST", RECORDS, json=RECORD, node=2)).status == 200  # opens the links
        with held(node_of(api).work_queue) as hold:
            forwarded = asyncio.create_task(api("POST", RECORDS, json=RECORD, node=2))
            await until(lambda: hold.waiting_count)
            assert [flow.kind for kind in node_of(api).work_queue._waiting for flow in kind.new] == [
                "forwarded AppendRecords"
            ]
            hold.pass_time(LATE_S + 1)
            await hold.serve_all()
            assert (await forwarded).body["offset"] == 1, "the follower has fetched it while the queue stood still"


@pytest.mark.ci
async def test_searches_beyond_the_limit_are_refused_until_one_has_reached_the_end(api, monkeypatch):
    await api.produce("t", 0, "needle")
    monkeypatch.setattr(stream, "LATE_S", 0.05)
    may_scan, scan = asyncio.Event(), stream.batches_to_parse

    async def scan_later(*arguments):
        await may_scan.wait()
        return await scan(*arguments)

    monkeypatch.setattr(stream, "batches_to_parse", scan_later)
    path = f"{RECORDS}:stream?offset=0&contains=needle"
    endless = [await api.cluster.client.get(api.cluster.url(path)) for _ in range(search.AT_ONCE)]
    assert (await api("GET", f"{path}&timeout=0")).status == 429
    assert node_of(api).work_queue.refusals_count == 1
    monkeypatch.setattr(stream, "LATE_S", 30)
    may_scan.set()
    assert b"needle" in (await api("GET", f"{path}&timeout=0")).body
    for response in endless:
        response.close()


@pytest.mark.ci
async def test_all_nodes_report_an_overload_and_it_moves_no_leadership(tmp_path):
    async with group_cluster(tmp_path) as api:
        busy, other = node_of(api, 1), node_of(api, 2)
        busy.listeners.requests_wait_ms = lambda: 60_000.0
        assert busy.reporter.report().requests_wait_ms == 60_000
        report_overload(busy)
        assert busy.reporter.report().requests_wait_ms == 0
        await until(other.reporter.is_any_node_overloaded)
        health = (await api("GET", f"{C}/health", node=2)).body
        (found,) = [one for one in health["conditions"] if one["name"] == "node_overloaded"]
        assert "node 1 is overloaded" in found["message"]
        assert 'Produce, 100% of it from address "10.0.0.7"' in found["message"]
        assert (await api("GET", "/readyz")).status == 200


@pytest.mark.ci
async def test_waiting_bodies_leave_memory_for_urgent_requests(api):
    in_flight = api.cluster.members[1].http._app[CONTEXT].in_flight
    client = await Client(api, nodes=(1,)).make(["t"])
    await until(lambda: instance_of(api, client).assignment)
    in_flight.add_unchecked(held_bytes := 3 * in_flight.bytes_max // 4)
    with held(node_of(api).work_queue):
        assert (await api("POST", RECORDS, json=RECORD)).status == 429
    assert (await late(api, "POST", f"{client.path}/offsets", json={"offsets": []})).status == 204
    in_flight.add_unchecked(-held_bytes)


@pytest.mark.ci
async def test_the_last_writes_of_a_tls_producer_that_closes_at_once_are_kept(api, tmp_path):
    at, node = Listener("ANY", "127.0.0.1", 0, tls=True), node_of(api)
    listener = KafkaListener(api.cluster.context, at, is_replication=False, tls=server_tls(tmp_path))
    await listener.start()
    wire, plain = ClientConnection("producer"), socket.create_connection(("127.0.0.1", listener.port))
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with (
        await asyncio.to_thread(client_tls().wrap_socket, plain, server_hostname="127.0.0.1") as client,
        held(node.work_queue),
    ):
        await until(lambda: listener.connections)
        for value in (b"a", b"b"):
            client.sendall(b"".join(wire.send(ApiKey.PRODUCE, 9, produce("t", value, acks=0))[1]))
        client.settimeout(0)
        with contextlib.suppress(ssl.SSLWantReadError):
            client.unwrap()  # the loop has not run meanwhile, so the node gets this with the requests
        await until(lambda: any(connection._is_queued for connection in listener._connections))
    await until(lambda: not listener.connections)
    await listener.stop()
    assert node.replica(node.image.topic("t").topic_id, 0).log.log_end_offset == 2


async def test_a_long_kafka_response_is_built_through_the_queue(api, monkeypatch):
    monkeypatch.setattr("broker.steps.STEP_S", 0)
    client, queue = await RawClient.connect(api.cluster.members[1].listener.port), node_of(api).work_queue
    with held(queue) as hold:
        client.send(ApiKey.METADATA, MetadataRequest(topics=None))
        await until(lambda: hold.waiting_count)
        await hold.serve_once()
        await until(lambda: hold.waiting_count)
        assert len(queue._kinds["Metadata"].paused) == 1
    assert [topic.name for topic in (await client.answer()).topics] == ["t"]
    client.close()


@pytest.mark.ci
async def test_a_job_whose_worker_leaves_while_its_response_waits_is_given_back(api, monkeypatch):
    await api.produce("t", 0, "job")
    has_locked, may_continue = asyncio.Event(), asyncio.Event()

    class SlowPace:
        async def pause_if_due(self):
            has_locked.set()
            await may_continue.wait()

    monkeypatch.setattr(acquire, "Pace", SlowPace)
    request = "POST", f"{C}/share-groups/q/records:acquire"
    wanted = {"topics": ["t"], "timeout": 20_000, "lock_ms": 60_000}
    leaving = asyncio.create_task(api(*request, json=wanted))
    await has_locked.wait()
    connections = api.cluster.members[1].http._count.total
    leaving.cancel()
    await until(lambda: api.cluster.members[1].http._count.total < connections)
    may_continue.set()
    assert [job["delivery_count"] for job in (await api(*request, json=wanted)).body["records"]] == [1]


async def test_a_large_read_is_refused_while_many_others_wait_to_be_built_but_a_small_one_is_not(api, monkeypatch):
    monkeypatch.setattr(answer_records, "QUEUED_FROM_BYTES", -1)
    monkeypatch.setattr(overload, "LARGE_READS_MAX", 1)
    await api.produce("t", 0, "a" * 100_000)
    with held(node_of(api).work_queue, is_crowded=False) as hold:
        first = asyncio.create_task(api.fetch())
        await until(lambda: hold.waiting_count)
        monkeypatch.setattr(node_of(api).work_queue, "must_wait", lambda: False)  # as if they had begun together
        assert ((await api.fetch()).status, (await api.fetch(query="offset=1")).status) == (429, 200)
    assert (await first).status == 200


async def test_a_late_webhook_is_stored_and_counted_for_its_client_id_and_user(api, monkeypatch):
    monkeypatch.setattr(node_of(api).work_queue, "take_usage", QueueUsage)
    assert (await late(api, "POST", f"{C}/topics/t/webhook", data="a", headers={"Client-Id": "shop"})).status == 200
    assert await api.values() == ["a"]
    flows = node_of(api).work_queue._usage.cpu_s
    assert {(flow.client_id, flow.principal) for flow in flows} == {("shop", "User:ANONYMOUS")}


async def test_clients_changes_of_metadata_wait_for_a_slot_but_the_nodes_own_do_not(api):
    node = node_of(api)
    node.load.admin_slots.count = 1
    async with node.load.admin_slots.hold():
        creating = asyncio.create_task(api("POST", f"{C}/topics", json={"topic_name": "waits"}))
        await until(lambda: node.load.admin_slots.has_waiters)
        with pytest.raises(RefusedError, match="nothing was changed"):
            await admin_for_client(
                node, CreateTopicRequest(name="own"), timeout_s=0.001, late_code=ErrorCode.REQUEST_TIMED_OUT
            )
        await node.admin(CreateTopicRequest(name="own"), timeout_s=30)
    assert (await creating).status == 201


async def test_a_route_that_calls_all_coordinators_is_refused_without_a_slot(api, monkeypatch):
    monkeypatch.setattr(overload, "FAN_OUTS_MAX", 1)
    monkeypatch.setattr(overload, "FAN_OUT_WAIT_S", 0)
    assert (await api("GET", f"{C}/schedules")).status == 200
    async with api.cluster.members[1].http._app[CONTEXT].route_slots["countKraftSchedules"].hold():
        assert (await api("GET", f"{C}/schedules")).status == 429


@pytest.mark.parametrize("is_overloaded", [False, True])
async def test_a_forwarded_request_that_times_out_blames_the_port_only_without_overload(api, is_overloaded):
    node, forwarder = node_of(api), forwarder_of(api.cluster.members[1].http._app[CONTEXT])
    if is_overloaded:
        report_overload(node)
    with held(node.work_queue), pytest.raises(ApiError, match="did not respond"):
        await forwarder.get(node.image.brokers[1], "/topics", timeout_s=0.01)
    assert (not node.unserved._refusals) == is_overloaded
