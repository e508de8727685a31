"""Nodes, probes and scrapes get through the limits on connections, and clients do not (L8)."""

import asyncio
import contextlib
from functools import partial

import aiohttp
import pytest

from api.connection_count import FOR_NODES_MAX, PROBES_MAX, REPORTED_S, UNIDENTIFIED_MAX, ConnectionCount
from api.http.forwarding.forwarder import forwarder_of
from api.http.protocol.errors import ApiError
from api.http.routes import STAGES
from api.http.routing.context import CONTEXT
from api.http.routing.overflow import PROBES, OverflowSlot
from api.http.settings import HttpSettings
from api.kafka.login import login
from api.kafka.settings import KafkaSettings
from broker.access.listener_security import ListenerSecurity, SaslMechanism
from broker.health.conditions import Condition
from broker.replication.replica import ACKS_ALL
from tests.api.kafka.harness.messages import fetch, produce
from tests.api.kafka.harness.raw_client import RawClient
from tests.broker.replication.brokers import batch
from tests.clusters import LOOPBACK, RealCluster
from tests.waiting import until
from wire.messages import ApiKey
from wire.messages.api_versions import ApiVersionsRequest

CLUSTER = "/v3/clusters/-"


def overflow_count(count: ConnectionCount) -> int:
    return len(count._unidentified) + len(count._probes) + len(count._listings) + len(count._for_nodes)


def test_the_reserve_is_bounded_and_a_flood_evicts_only_the_oldest_unidentified_connections():
    count, evicted = ConnectionCount(connections_max=1, per_address_max=9), []

    def add(name):
        return count.add("10.0.0.1", partial(evicted.append, name))

    slots = [add("client"), probe := add("probe"), node := add("node")]
    assert count.keep_for_probe(probe)
    assert count.keep_for_node(node)
    slots += map(add, range(UNIDENTIFIED_MAX + 3))
    assert evicted == [0, 1, 2]
    assert not count.keep_for_probe(slots[3])
    assert not count.keep_for_node(slots[3])
    for keep in [count.keep_for_probe, count.keep_for_node] * 200:
        slots.append(add("more"))
        keep(slots[-1])
    assert (count.total, overflow_count(count)) == (1, UNIDENTIFIED_MAX + PROBES_MAX + FOR_NODES_MAX)
    assert {"client", "probe", "node"}.intersection(evicted) == {"probe"}
    for slot in 2 * slots:
        count.remove(slot)
    assert (count.total, overflow_count(count)) == (0, 0)


@pytest.mark.parametrize("routes", [["listKafkaClusters", "listKafkaTopics"], ["updateKafkaClusterConfig"] * 2])
@pytest.mark.parametrize("scrapes_count", [1, PROBES_MAX])
def test_listings_and_changes_of_the_limits_evict_no_scrape(scrapes_count, routes):
    count, evicted = ConnectionCount(connections_max=0, per_address_max=9), []
    for name in ["getMetrics"] * scrapes_count + routes * PROBES_MAX:
        with contextlib.suppress(ApiError):
            OverflowSlot(count, count.add("10.0.0.1", partial(evicted.append, name))).check(name, is_signed=False)
    assert "getMetrics" not in evicted
    assert bool(evicted) == (scrapes_count < PROBES_MAX)


def test_health_names_the_limit_and_the_addresses_until_a_while_after_the_last_refusal():
    now_s = 0.0
    count = ConnectionCount(connections_max=3, per_address_max=2, now_s=lambda: now_s)
    first, *_ = [count.add("10.0.0.1", list) for _ in range(3)]
    assert "from 10.0.0.1 at max.connections.per.ip=2:" in count.findings(1)[0].text
    assert ["max.connections=3" in str(count.add("10.0.0.2", list).refusal) for _ in range(2)] == [False, True]
    assert "max.connections=3 (10.0.0.1 has 2, 10.0.0.2 has 1):" in count.findings(1)[0].text
    count.remove(first)
    assert [finding.condition for finding in count.findings(1)] == [Condition.CONNECTIONS_FULL]
    now_s += REPORTED_S
    assert count.findings(1) == []


@pytest.mark.parametrize(
    ("limits", "can_grow", "advice"),
    [
        ({"connections_max": 1}, True, "with PUT /v3/clusters/-/brokers/7/configs/max.connections"),
        ({"connections_max": 1}, False, "of open files (ulimit -Hn) and restart the node"),
        ({"per_address_max": 1}, False, "with PUT /v3/clusters/-/brokers/7/configs/max.connections.per.ip"),
        ({"overrides": {"10.0.0.1": 1}}, True, "in the node's configuration file and restart the node"),
    ],
)
def test_health_says_how_the_limit_that_applies_can_be_raised(limits, can_grow, advice):
    count = ConnectionCount(**{"connections_max": 9, "per_address_max": 9} | limits)
    count.can_grow = can_grow
    for _ in range(2):
        count.add("10.0.0.1", list)
    assert count.findings(7)[0].text.endswith(f"or raise the limit {advice}")


def test_a_forbidden_address_gets_no_probe_and_does_not_trouble_health():
    count = ConnectionCount(connections_max=3, per_address_max=2, overrides={"10.0.0.7": 0})
    assert (count.keep_for_probe(count.add("10.0.0.7", list)), count.findings(1)) == (False, [])


def test_the_probes_are_routes_that_only_read():
    assert {route.name for route in STAGES[-1]() if route.name in PROBES and not route.is_write} == PROBES


@pytest.mark.sampled(1)
@pytest.mark.parametrize("mechanisms", [(), (SaslMechanism.PLAIN,)])
async def test_full_nodes_replicate_and_serve_no_new_kafka_client(tmp_path, mechanisms):
    security = {"PLAINTEXT": ListenerSecurity(mechanisms=mechanisms)}
    async with RealCluster(tmp_path, size=3, kafka=KafkaSettings(connections_max=0), security=security) as cluster:
        topic = await cluster.create("t", replicas=2, min_insync_replicas="2")
        leader = cluster.leader(topic)
        replica = leader.node.replica(topic.topic_id, 0)
        await replica.append(batch(b"a"), acks=ACKS_ALL, timeout_ms=30_000)
        followers = [one for one in leader.listener._connections if getattr(one, "_has_follower", False)]
        assert Condition.CONNECTIONS_FULL in {found.condition for found in leader.node.health().findings}
        for key, request in (
            (ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1")),
            (ApiKey.PRODUCE, produce(topic.topic_id, b"b")),
            (ApiKey.FETCH, fetch(topic.topic_id, 0)),
        ):
            client = await RawClient.connect(leader.listener.port)
            client.send(key, request)
            assert await client.closed() == b""
            client.close()
        silent = [await RawClient.connect(leader.listener.port) for _ in range(UNIDENTIFIED_MAX + 1)]
        assert await silent[0].closed() == b""
        for connection in list(leader.listener._connections):
            connection.check_deadlines(leader.node.loop.time() + login.NODE_LOGIN_S)
        for client in silent:
            assert await client.closed() == b""
            client.close()
        assert any(one in leader.listener._connections for one in followers)
        assert replica.log.log_end_offset == 1


async def ask(member, method, path, **more):
    url = f"http://{LOOPBACK}:{member.http.port}{path}"
    async with aiohttp.request(method, url, connector=(connector := aiohttp.TCPConnector()), **more) as answer:
        text = await answer.text()
    await connector.close()
    assert answer.headers["Connection"] == "close"
    return answer.status, text


@pytest.mark.ci
async def test_a_full_node_answers_probes_and_other_nodes_and_no_new_http_client(tmp_path):
    async with RealCluster(tmp_path, size=3, http=HttpSettings(connections_max=0)) as cluster:
        full, other, _ = cluster.nodes
        for path in "/healthz", "/readyz", "/caughtupz", "/metrics", f"{CLUSTER}/health":
            assert (await ask(full, "GET", path))[0] == 200
        for headers in {}, {"Kraft-Forwarded": "2"}:
            status, text = await ask(full, "POST", f"{CLUSTER}/topics", json={"topic_name": "t"}, headers=headers)
            assert status == 429
            assert "max.connections=0" in text
        reader, writer = await asyncio.open_connection(LOOPBACK, full.http.port)
        writer.write(2 * b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert (await reader.read()).count(b"HTTP/1.1") == 1
        writer.close()
        forwarder = forwarder_of(other.http._app[CONTEXT])
        for _ in range(2):
            answer = await forwarder.get(other.node.image.brokers[1], "/brokers/1", timeout_s=30)
            assert (answer.status, answer.headers.get("Connection")) == (200, None)
        await forwarder.close()
        await until(lambda: not overflow_count(full.http._count))


async def test_the_reserve_shows_no_metrics_and_no_addresses_to_a_client_without_the_right(tmp_path):
    settings = ["authorizer.class.name=StandardAuthorizer"]
    async with RealCluster(tmp_path, settings=settings, http=HttpSettings(connections_max=0)) as cluster:
        assert (await ask(cluster.nodes[0], "GET", "/healthz"))[0] == 200
        for path in "/metrics", f"{CLUSTER}/health":
            assert (await ask(cluster.nodes[0], "GET", path))[0] in (401, 403)
        status, _ = await ask(cluster.nodes[0], "PUT", f"{CLUSTER}/broker-configs/max.connections", json={"value": "9"})
        assert status in (401, 403)
        assert dict(cluster.nodes[0].node.image.broker_configs) == {}


@pytest.mark.ci
async def test_a_full_node_serves_changes_of_the_limits_and_of_no_other_setting(tmp_path):
    async with RealCluster(tmp_path, http=HttpSettings(connections_max=0)) as cluster:
        (full,) = cluster.nodes
        for path in f"{CLUSTER}/broker-configs", f"{CLUSTER}/brokers/1/configs":
            for name, status in (
                ("max.connections", 204),
                ("max.connections.per.ip", 204),
                ("log.cleaner.backoff.ms", 429),
            ):
                changes = [{"name": one, "value": "50"} for one in sorted({name, "max.connections"})]
                assert (await ask(full, "POST", f"{path}:alter", json={"data": changes}))[0] == status
                assert (await ask(full, "DELETE", f"{path}/{name}"))[0] == status
                assert (await ask(full, "PUT", f"{path}/{name}", json={"value": "70"}))[0] == status
        expected = {"max.connections": "50", "max.connections.per.ip": "70"}
        assert [*full.node.image.broker_configs.values()] == [expected, expected]
