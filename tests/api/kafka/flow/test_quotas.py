"""Clients above a quota get their answer at once and wait afterwards (KIP-219); all else goes on."""

import asyncio
import socket
from unittest.mock import Mock

import pytest

from api.kafka.records.plain_fetch_answer import encode_plain
from broker.replication.leader_connection import open_connection
from logstore.append_rules import check_append
from metadata import requests
from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.image import Endpoint
from tests.api.kafka.harness.messages import fetch, fetched, produce, produced, values
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from wire.connection import ClientConnection
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.alter_client_quotas import (
    AlterClientQuotasRequest,
    AlteredQuotaEntity,
    QuotaAlteration,
    QuotaOperation,
)
from wire.messages.api_versions import ApiVersionsRequest
from wire.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from wire.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from wire.messages.describe_client_quotas import (
    DEFAULT,
    EXACT,
    SPECIFIED,
    DescribeClientQuotasRequest,
    QuotaFilterComponent,
)
from wire.messages.metadata import MetadataRequest
from wire.messages.sasl_authenticate import SaslAuthenticateRequest

WRITE, READ = QuotaKey.PRODUCER_BYTE_RATE, QuotaKey.CONSUMER_BYTE_RATE
ALL_CLIENTS = QuotaEntity(client_id="")
KIB = 1024


class Clock:
    """Measures the use of quotas; tests move it."""

    now_ms = 1_000_000.0

    def monotonic_ms(self) -> float:
        return self.now_ms


@pytest.fixture
def clock(cluster) -> Clock:
    clock = cluster.nodes[0].node.quota_usage._clock = Clock()
    return clock


async def limit(cluster, entity=ALL_CLIENTS, **limits):
    node = cluster.nodes[0].node
    changes = {QuotaKey(key): value for key, value in limits.items()}
    await node.admin(requests.AlterClientQuotasRequest(quotas=((entity, changes),)), timeout_s=30)
    await until(lambda: node.quota_usage.is_active is bool(node.image.access.quotas))


async def is_silent(client: RawClient, other: RawClient) -> bool:
    """Whether the client has no answer although another connection got several since."""
    for _ in range(5):
        await other.ask(ApiKey.METADATA, MetadataRequest([]))
    return not client.reader._buffer


async def test_a_producer_above_its_limit_is_answered_at_once_and_then_not_read(cluster, client, clock):
    topic = await cluster.create("t")
    other = await RawClient.connect(cluster.nodes[0].listener.port)
    await limit(cluster, producer_byte_rate=KIB)
    within = await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, bytes(9 * KIB)))
    assert (produced(within).error_code, within.throttle_time_ms) == (0, 0)
    above = await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, bytes(101 * KIB)))
    assert (produced(above).base_offset, produced(above).error_code) == (1, 0)
    assert 100_000 < above.throttle_time_ms < 101_000, "110 KiB at 1 KiB/s, less the 10 s that clients may use at once"
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"later"))
    assert await is_silent(client, other)
    await limit(cluster, producer_byte_rate=None)
    assert produced(await client.answer()).base_offset == 2, "a change of quotas ends the wait"


@pytest.mark.ci
async def test_the_connection_is_read_again_when_the_time_is_over(cluster, client, clock):
    topic = await cluster.create("t")
    await limit(cluster, producer_byte_rate=1000 * KIB)
    loop = asyncio.get_running_loop()
    for _ in range(11):
        assert (await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, bytes(900 * KIB)))).throttle_time_ms == 0
    at_s = loop.time()
    answer = await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, bytes(350 * KIB)))
    assert 0 < answer.throttle_time_ms <= 255, "10,250 KiB at 1,000 KiB/s"
    client.send(ApiKey.API_VERSIONS, ApiVersionsRequest("raw", "1"))
    await client.answer()
    assert loop.time() - at_s >= 0.25


async def test_a_consumer_above_its_limit_gets_its_records_later(cluster, client, clock):
    topic = await cluster.create("t")
    for value in (b"a", b"b"):
        await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, value * 8 * KIB))
    await limit(cluster, consumer_byte_rate=KIB)
    one = fetch(topic.topic_id, 0, max_bytes=KIB)
    first = await client.ask(ApiKey.FETCH, one)
    assert (values(fetched(first)), first.throttle_time_ms) == ([b"a" * 8 * KIB], 0)
    second = await client.ask(ApiKey.FETCH, fetch(topic.topic_id, 1, max_bytes=KIB))
    assert values(fetched(second)) == [b"b" * 8 * KIB], "within the limit before, so it gets them and waits"
    assert 5_000 < second.throttle_time_ms < 7_000
    reconnected = await RawClient.connect(cluster.nodes[0].listener.port)
    refused = await reconnected.ask(ApiKey.FETCH, one)
    assert (refused.responses, refused.error_code, refused.session_id) == ([], 0, 0)
    assert refused.throttle_time_ms > 5_000
    clock.now_ms += 20_000
    await limit(cluster, consumer_byte_rate=2 * KIB)
    assert values(fetched(await reconnected.ask(ApiKey.FETCH, one))) == [b"a" * 8 * KIB]


async def test_a_fetch_session_goes_on_after_a_wait(cluster, client, clock):
    topic = await cluster.create("t")
    started = await client.ask(ApiKey.FETCH, fetch(topic.topic_id, session_epoch=0))
    assert started.session_id
    await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"a" * 50 * KIB))
    await limit(cluster, consumer_byte_rate=KIB)
    other = await RawClient.connect(cluster.nodes[0].listener.port)
    assert (await other.ask(ApiKey.FETCH, fetch(topic.topic_id))).throttle_time_ms, "uses up the limit for both"
    go_on = {"session_id": started.session_id, "topics": []}
    refused = await client.ask(ApiKey.FETCH, fetch(topic.topic_id, session_epoch=1, **go_on))
    assert (refused.responses, refused.error_code, refused.session_id) == ([], 0, started.session_id)
    await limit(cluster, consumer_byte_rate=None)
    assert values(fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id, session_epoch=2, **go_on)))) == [
        b"a" * 50 * KIB
    ]


async def test_a_consumer_gets_a_batch_that_is_larger_than_all_that_it_may_read_at_once(cluster, client, clock):
    """Kafka's consumers hang on it."""
    topic = await cluster.create("t")
    await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"a" * 100 * KIB))
    await limit(cluster, consumer_byte_rate=1)
    answer = await client.ask(ApiKey.FETCH, fetch(topic.topic_id))
    assert values(fetched(answer)) == [b"a" * 100 * KIB]
    assert answer.throttle_time_ms > 100_000_000


async def test_a_client_that_waits_holds_neither_memory_nor_the_end_of_the_node(cluster, client, clock):
    topic = await cluster.create("t")
    await limit(cluster, producer_byte_rate=1)
    assert (await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v" * KIB))).throttle_time_ms
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, bytes(900 * KIB)))
    await client.writer.drain()
    assert cluster.context.bytes_in_flight.requests.held_bytes == 0
    await asyncio.wait_for(cluster.nodes[0].listener.drain(60), 5)
    await client.closed()


async def test_a_client_that_waits_is_not_late_but_may_be_idle(cluster, client, clock):
    topic = await cluster.create("t")
    await limit(cluster, producer_byte_rate=1)
    assert (await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v" * KIB))).throttle_time_ms
    (connection,) = cluster.nodes[0].listener._connections
    now_s = asyncio.get_running_loop().time()
    connection.check_deadlines(now_s)
    connection.check_deadlines(now_s + 590)
    assert not connection._transport.is_closing()
    connection.check_deadlines(now_s + 610)
    await client.closed()


async def test_time_on_the_nodes_loop_is_limited_for_a_window_at_a_time(cluster, client, clock):
    await limit(cluster, request_percentage=1e-6)
    answer = await client.ask(ApiKey.METADATA, MetadataRequest([]))
    assert 900 < answer.throttle_time_ms <= 1000


@pytest.mark.ci
async def test_followers_are_not_slowed_down(three):
    topic = await three.create("t", replicas=3, min_insync_replicas="3")
    leader = three.nodes[0].node.image.leader_of(topic, 0).broker_id
    await limit(three, producer_byte_rate=1e9, consumer_byte_rate=1, request_percentage=1e-6)
    for one in three.nodes:
        await until(lambda one=one: one.node.quota_usage.is_active)
    for offset in range(5):
        client = await RawClient.connect(three.members[leader].listener.port)
        answer = await client.ask(
            ApiKey.PRODUCE,
            produce(topic.topic_id, b"a" * KIB),
        )
        assert (produced(answer).base_offset, produced(answer).error_code) == (offset, 0)


# -- the fast paths --------------------------------------------------------------------------------------------------


@pytest.fixture
def series_checks(monkeypatch) -> Mock:
    """Is called when Produce requests are joined into a series."""
    spy = Mock(wraps=check_append)
    monkeypatch.setattr("api.kafka.records.produce_series.check_append", spy)
    return spy


async def write_together(client: RawClient, request, count: int) -> list:
    """Without the cork the first request would arrive alone, and the others only after the wait that it causes."""
    sock = client.writer.get_extra_info("socket")
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
    for _ in range(count):
        client.send(ApiKey.PRODUCE, request)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
    return [await client.answer() for _ in range(count)]


@pytest.mark.parametrize(
    ("entity", "limits", "is_fast"),
    [
        (QuotaEntity("other"), {"producer_byte_rate": 1, "consumer_byte_rate": 1, "request_percentage": 1e-6}, True),
        (ALL_CLIENTS, {"producer_byte_rate": 1e9, "consumer_byte_rate": 1e9}, True),
        (ALL_CLIENTS, {"request_percentage": 1000}, False),
    ],
)
async def test_only_a_clients_own_quota_of_time_turns_its_fast_paths_off(
    cluster, client, monkeypatch, series_checks, entity, limits, is_fast
):
    plain_encodings = Mock(wraps=encode_plain)
    monkeypatch.setattr("api.kafka.records.fetch.encode_plain", plain_encodings)
    topic = await cluster.create("t")
    await limit(cluster, entity, **limits)
    await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))
    responses = await write_together(client, produce(topic.topic_id, b"v"), 5)
    responses.append(await client.ask(ApiKey.FETCH, fetch(topic.topic_id)))
    assert values(fetched(responses[-1])) == [b"v"] * 6
    assert [response.throttle_time_ms for response in responses] == [0] * 6
    assert (series_checks.called, plain_encodings.called) == (is_fast, is_fast)


@pytest.mark.parametrize("acks", [1, -1])
async def test_a_series_is_charged_once_and_announces_its_wait(cluster, client, clock, series_checks, acks):
    topic = await cluster.create("t")
    await limit(cluster, producer_byte_rate=100)
    request = produce(topic.topic_id, bytes(800), acks=acks)
    size_bytes = sum(map(len, ClientConnection("raw").send(ApiKey.PRODUCE, 13, request)[1]))
    assert (await client.ask(ApiKey.PRODUCE, request)).throttle_time_ms == 0
    responses = await write_together(client, request, 5)
    assert series_checks.called
    assert [produced(response).base_offset for response in responses] == [1, 2, 3, 4, 5]
    wait_s = 6 * size_bytes / 100 - 10  # a client may use the quota of 10 s at once
    assert responses[-1].throttle_time_ms / 1000 == pytest.approx(wait_s, abs=3)


@pytest.mark.parametrize("limits", [{"producer_byte_rate": 1}, {"request_percentage": 1e-6}])
async def test_a_client_id_keeps_its_quota_behind_the_requests_of_another(cluster, client, clock, limits):
    await cluster.create("t")
    await limit(cluster, QuotaEntity(client_id="low"), **limits)
    request = produce("t", b"v", acks=1)
    assert (await client.ask(ApiKey.PRODUCE, request, 11)).throttle_time_ms == 0
    for client_id in (b"raw", b"raw", b"low"):
        client.send(ApiKey.PRODUCE, request, 11, instead=(b"raw", client_id))
    responses = [await client.answer() for _ in range(3)]
    assert responses[-1].throttle_time_ms > 0


async def test_a_new_quota_applies_to_a_connection_that_had_none(cluster, client, clock):
    topic = await cluster.create("t")
    await limit(cluster, QuotaEntity("other"), producer_byte_rate=1)
    assert (await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))).throttle_time_ms == 0
    await limit(cluster, producer_byte_rate=1)
    assert (await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))).throttle_time_ms > 0


# -- creating and deleting partitions --------------------------------------------------------------------------------


@pytest.mark.ci
async def test_a_client_that_has_created_its_share_of_partitions_is_refused_until_later(cluster, client, clock):
    await limit(cluster, controller_mutation_rate=1)

    async def create(name, version=7):
        answer = await client.ask(ApiKey.CREATE_TOPICS, CreateTopicsRequest([CreatableTopic(name, 7, 1)]), version)
        return answer.topics[0].error_code, answer.throttle_time_ms

    assert [await create("a"), await create("b")] == [(0, 0), (0, 0)], "11 at once, and a topic is created whole"
    code, wait_ms = await create("c")
    assert code == ErrorCode.THROTTLING_QUOTA_EXCEEDED
    assert 2_900 <= wait_ms <= 3_000
    clock.now_ms += 3_000
    await limit(cluster, QuotaEntity("other"), controller_mutation_rate=1)  # ends the wait
    assert await create("a") == (ErrorCode.TOPIC_ALREADY_EXISTS, 0), "what is refused does not count"
    assert await create("c") == (0, 0)
    code, wait_ms = await create("d", version=5)
    assert code == 0, "it does not know the code, so it waits afterwards"
    assert wait_ms > 13_000, "it does not know the code, so it waits afterwards"


async def test_partitions_that_are_added_or_deleted_count_too(cluster, client, clock):
    await cluster.create("t", 2)
    await limit(cluster, controller_mutation_rate=1)
    asked = CreatePartitionsRequest([CreatePartitionsTopic("t", 14, None)], 30_000)
    assert [one.error_code for one in (await client.ask(ApiKey.CREATE_PARTITIONS, asked)).results] == [0]
    deleted = DeleteTopicsRequest([DeleteTopicState("t")], timeout_ms=30_000)
    (refused,) = (await client.ask(ApiKey.DELETE_TOPICS, deleted)).responses
    assert refused.error_code == ErrorCode.THROTTLING_QUOTA_EXCEEDED
    assert cluster.nodes[0].node.image.topic("t") is not None


# -- the APIs for quotas ---------------------------------------------------------------------------------------------


def altered(entity: dict[str, str | None], **limits: float | None) -> QuotaAlteration:
    ops = [QuotaOperation(key, value or 0.0, remove=value is None) for key, value in limits.items()]
    return QuotaAlteration([AlteredQuotaEntity(kind.replace("_", "-"), name) for kind, name in entity.items()], ops)


async def described(client, *components, strict=False, version=1):
    asked = DescribeClientQuotasRequest([QuotaFilterComponent(*one) for one in components], strict)
    answer = await client.ask(ApiKey.DESCRIBE_CLIENT_QUOTAS, asked, version)
    if answer.error_code:
        return answer.error_code
    return [
        ({one.entity_type: one.entity_name for one in entry.entity}, {one.key: one.value for one in entry.values})
        for entry in answer.entries
    ]


@pytest.mark.ci
async def test_quotas_are_set_found_and_removed_in_every_version(cluster, client):
    ann, default, both = {"user": "ann"}, {"client-id": None}, {"user": "ann", "client-id": "app"}
    for version in API[ApiKey.ALTER_CLIENT_QUOTAS].versions:
        entries = [
            altered(ann, producer_byte_rate=1e6, request_percentage=12.5),
            altered(default, consumer_byte_rate=5),
            altered(both, producer_byte_rate=7),
        ]
        client.send(ApiKey.ALTER_CLIENT_QUOTAS, AlterClientQuotasRequest(entries), version)
        found = described(client, ("user", EXACT, "ann"), version=version)  # sent before the answer
        answer = await client.answer()
        assert [(one.error_code, one.error_message) for one in answer.entries] == [(0, None)] * 3
        of_ann = (ann, {"producer_byte_rate": 1e6, "request_percentage": 12.5})
        assert await found == [of_ann, (both, {"producer_byte_rate": 7})]
        assert await described(client, ("user", EXACT, "ann"), strict=True, version=version) == [of_ann]
        assert await described(client, ("client-id", DEFAULT, None)) == [(default, {"consumer_byte_rate": 5})]
        assert len(await described(client, ("client-id", SPECIFIED, None))) == 2
        assert len(await described(client)) == 3
        assert await described(client, strict=True) == []
        no_limits = {"producer_byte_rate": None, "request_percentage": None}
        gone = [altered(ann, **no_limits), altered(default, consumer_byte_rate=None)]
        await client.ask(ApiKey.ALTER_CLIENT_QUOTAS, AlterClientQuotasRequest(gone), version)
        assert await described(client) == [(both, {"producer_byte_rate": 7})]


@pytest.mark.ci
async def test_each_entity_is_refused_for_itself_and_says_why(cluster, client):
    entries = [
        altered({"user": "ann"}, producer_byte_rate=1),
        altered({"user": "bob"}, producer_byte_rate=-1),
        altered({"user": "bob"}, producer_byte_rate=float("nan")),
        altered({"user": "bob"}, producer_byte_rate=1.5),
        altered({"user": "bob"}, connection_creation_rate=1),
        altered({"user": ""}, producer_byte_rate=1),
        altered({"group": "g"}, producer_byte_rate=1),
        altered({"ip": "10.0.0.1", "user": "bob"}, connection_creation_rate=1),
        altered({"ip": "nowhere"}, connection_creation_rate=1),
        altered({}, producer_byte_rate=1),
        altered({"user": "twice"}, producer_byte_rate=1),
        altered({"user": "twice"}, producer_byte_rate=2),
    ]
    answer = await client.ask(ApiKey.ALTER_CLIENT_QUOTAS, AlterClientQuotasRequest(entries))
    assert [one.error_code for one in answer.entries] == [0, *[ErrorCode.INVALID_REQUEST] * 11]
    assert all(one.error_message for one in answer.entries[1:])
    assert await described(client) == [({"user": "ann"}, {"producer_byte_rate": 1})]


async def test_a_check_alone_changes_nothing(cluster, client):
    asked = AlterClientQuotasRequest([altered({"user": "ann"}, producer_byte_rate=1)], validate_only=True)
    assert [one.error_code for one in (await client.ask(ApiKey.ALTER_CLIENT_QUOTAS, asked)).entries] == [0]
    assert await described(client) == []


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("components", "code"),
    [
        ([("user", EXACT, None)], ErrorCode.INVALID_REQUEST),
        ([("user", DEFAULT, "ann")], ErrorCode.INVALID_REQUEST),
        ([("user", 3, None)], ErrorCode.INVALID_REQUEST),
        ([("user", SPECIFIED, None)] * 2, ErrorCode.INVALID_REQUEST),
        ([("user", SPECIFIED, None), ("ip", SPECIFIED, None)], ErrorCode.INVALID_REQUEST),
        ([("group", SPECIFIED, None)], ErrorCode.UNSUPPORTED_VERSION),
    ],
)
async def test_an_impossible_filter_is_refused(cluster, client, components, code):
    assert await described(client, *components) == code


# -- connections -----------------------------------------------------------------------------------------------------


async def test_an_address_that_connects_too_often_is_let_in_again_later(cluster, clock):
    port = cluster.nodes[0].listener.port
    await limit(cluster, QuotaEntity(ip="127.0.0.1"), connection_creation_rate=2)
    allowed = [await RawClient.connect(port) for _ in range(20)]
    refused = await RawClient.connect(port)
    refused.send(ApiKey.METADATA, MetadataRequest([]))
    assert await refused.closed() == b""
    for one in allowed:
        await one.ask(ApiKey.METADATA, MetadataRequest([]))
    clock.now_ms += 11_000
    await (await RawClient.connect(port)).ask(ApiKey.METADATA, MetadataRequest([]))


async def test_a_refused_connection_cannot_begin_a_login_to_go_on(cluster, clock):
    port = cluster.nodes[0].listener.port
    await limit(cluster, QuotaEntity(ip=""), connection_creation_rate=1)
    refused = [await RawClient.connect(port) for _ in range(11)][-1]
    begun = await refused.ask(ApiKey.SASL_AUTHENTICATE, SaslAuthenticateRequest(b""))
    assert begun.error_code == ErrorCode.ILLEGAL_SASL_STATE
    refused.send(ApiKey.METADATA, MetadataRequest([]))
    assert await refused.closed() == b""


async def test_a_refused_connection_that_says_nothing_is_closed(cluster, clock):
    listener = cluster.nodes[0].listener
    await limit(cluster, QuotaEntity(ip=""), connection_creation_rate=1)
    clients = [await RawClient.connect(listener.port) for _ in range(11)]
    await until(lambda: listener.connections == 11)
    for connection in list(listener._connections):
        connection.check_deadlines(asyncio.get_running_loop().time() + 4)
    assert await clients[-1].closed() == b""
    assert listener.connections == 10


@pytest.mark.ci
async def test_a_broker_connects_as_often_as_it_needs(cluster, clock):
    node, listener = cluster.nodes[0].node, cluster.nodes[0].listener
    await limit(cluster, QuotaEntity(ip=""), connection_creation_rate=1)
    for _ in range(12):
        at = Endpoint("127.0.0.1", listener.port)
        connection = await open_connection(at, client_id="broker-1", leader_id=1, tls=None)
        await connection.log_in(1, node.image.access.secret)
        answer = await connection.ask(ApiKey.METADATA, 12, MetadataRequest([]), timeout_s=30)
        assert answer.cluster_id == cluster.cluster_id
        connection.close()
