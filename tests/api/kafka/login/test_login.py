"""Logins over sockets: what a client may do before, and how wrong ones are answered."""

import asyncio
import struct

import pytest

from api.kafka.login import login_connection
from broker.access.listener_security import ListenerSecurity, SaslMechanism
from tests.api.kafka.harness.messages import fetch, fetched, produce, produced, values
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.login.logins import authenticate, create_user, handshake, log_in
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.api_versions import ApiVersionsRequest
from wire.messages.describe_cluster import DescribeClusterRequest
from wire.messages.metadata import MetadataRequest
from wire.messages.sasl_authenticate import SaslAuthenticateRequest
from wire.messages.sasl_handshake import SaslHandshakeRequest

PASSWORD_MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]


def identities(cluster):
    """Of the connections of the listener for clients that have logged in."""
    return [one.identity for one in cluster.nodes[0].clients._connections if hasattr(one, "identity")]


async def is_closed(client):
    return await client.closed(timeout_s=5) == b""


@pytest.mark.sampled(1)
@pytest.mark.parametrize("mechanism", PASSWORD_MECHANISMS)
async def test_a_user_logs_in_and_works(cluster, connect, mechanism):
    topic = await cluster.create("t")
    client = await connect()
    await client.ask(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"))
    last = await log_in(client, "alice", "secret", mechanism)
    assert (last.error_code, last.session_lifetime_ms) == (ErrorCode.NONE, 0)
    assert produced(await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"one"))).error_code == ErrorCode.NONE
    assert fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id))).error_code == ErrorCode.NONE
    (identity,) = identities(cluster)
    assert identity == ("User:alice", "127.0.0.1", False)
    assert cluster.context.connections.total == 1


@pytest.mark.sampled(1)
@pytest.mark.parametrize("mechanism", PASSWORD_MECHANISMS)
async def test_wrong_password_and_unknown_user_get_the_same_answer(cluster, connect, mechanism):
    answers = []
    for user in ("alice", "carol"):
        client = await connect()
        answers.append(await log_in(client, user, "wrong", mechanism))
        assert await is_closed(client)
    assert answers[0].error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
    assert "wrong user name or password" in answers[0].error_message
    assert answers[1] == answers[0]
    assert identities(cluster) == []


@pytest.mark.ci
async def test_a_mechanism_that_is_off_is_answered_with_those_that_are_on(connect):
    client = await connect()
    answer = await handshake(client, "GSSAPI")
    assert answer.error_code == ErrorCode.UNSUPPORTED_SASL_MECHANISM
    assert answer.mechanisms == PASSWORD_MECHANISMS
    assert await is_closed(client)


@pytest.mark.ci
async def test_without_a_login_only_apiversions_is_answered(connect):
    client = await connect()
    assert (await client.ask(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"))).api_keys
    client.send(ApiKey.METADATA, MetadataRequest())
    assert await is_closed(client)


@pytest.mark.ci
async def test_a_client_cannot_send_requests_without_end_before_its_login(connect):
    client = await connect()
    for _ in range(login_connection.LOGIN_REQUESTS_MAX + 1):
        client.send(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"))
    for _ in range(login_connection.LOGIN_REQUESTS_MAX):
        assert (await client.answer()).api_keys
    assert await is_closed(client)


@pytest.mark.ci
async def test_large_logins_have_a_bound_in_total(cluster, connect, monkeypatch):
    monkeypatch.setattr(login_connection, "ALL_BYTES_MAX", 150_000)
    large = struct.pack(">i", 400_000) + bytes(100_000)
    first, second = await connect(), await connect()
    first.writer.write(large)
    await until(lambda: len(large) == cluster.context.login_bytes)
    second.writer.write(large)
    assert await is_closed(second)
    small = await connect()
    assert (await log_in(small, "alice", "secret")).error_code == ErrorCode.NONE
    first.close()
    await until(lambda: not cluster.context.login_bytes)


@pytest.mark.ci
async def test_an_unknown_version_of_apiversions_is_answered(connect):
    client = await connect()
    client.send(ApiKey.API_VERSIONS, ApiVersionsRequest(), 4, instead=(b"\x00\x12\x00\x04", b"\x00\x12\x00\x63"))
    answer = await client.reader.readexactly(10)
    assert struct.unpack(">iih", answer)[2] == ErrorCode.UNSUPPORTED_VERSION


async def test_a_message_without_a_handshake_gets_no_further(connect):
    client = await connect()
    answer = await authenticate(client, b"\0alice\0secret")
    assert answer.error_code == ErrorCode.ILLEGAL_SASL_STATE
    client.send(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())
    assert await is_closed(client)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("password", ["secret", "wrong"])
async def test_old_clients_send_bare_tokens_after_the_handshake(connect, password, monkeypatch):
    # Python 3.12.3 and 3.13.0 would spin on the empty token that ends a login.
    monkeypatch.setattr("asyncio.selector_events._SelectorSocketTransport.writelines", None)
    client = await connect()
    assert (await client.ask(ApiKey.SASL_HANDSHAKE, SaslHandshakeRequest("PLAIN"), 0)).error_code == ErrorCode.NONE
    token = b"\0alice\0" + password.encode()
    client.writer.write(struct.pack(">i", len(token)) + token)
    if password == "wrong":
        assert await is_closed(client)
    else:
        assert await client.reader.readexactly(4) == b"\0\0\0\0"
        assert (await client.ask(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())).error_code == ErrorCode.NONE


@pytest.mark.ci
async def test_requests_behind_the_last_message_of_a_login_are_answered(connect):
    client = await connect()
    client.send(ApiKey.SASL_HANDSHAKE, SaslHandshakeRequest("PLAIN"))
    client.send(ApiKey.SASL_AUTHENTICATE, SaslAuthenticateRequest(b"\0alice\0secret"))
    for _ in range(20):
        client.send(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())
    assert [(await client.answer()).error_code for _ in range(22)] == [ErrorCode.NONE] * 22


@pytest.mark.ci
async def test_requests_in_front_of_an_invalid_one_are_handled_once(cluster, connect, monkeypatch):
    """Although they came with more bytes than one read takes, before the login was complete."""
    node, listener = cluster.nodes[0].node, cluster.nodes[0].clients
    check = node.passwords.check

    async def late(*arguments, **options):
        (logging_in,) = listener._connections
        await until(lambda: len(logging_in._received) > 400 * 1024)
        return await check(*arguments, **options)

    monkeypatch.setattr(node.passwords, "check", late)
    topic = await cluster.create("t")
    client = await connect()
    await handshake(client, "PLAIN")
    client.send(ApiKey.SASL_AUTHENTICATE, SaslAuthenticateRequest(b"\0alice\0secret"))
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"one"))
    client.send(ApiKey.FETCH, fetch(topic.topic_id, 1, max_wait_ms=200, min_bytes=1))
    client.writer.write(struct.pack(">i", -1) + bytes(480 * 1024))
    await client.closed()
    await until(lambda: not listener.connections)
    monkeypatch.setattr(node.passwords, "check", check)
    other = await connect()
    await log_in(other, "alice", "secret")
    assert values(fetched(await other.ask(ApiKey.FETCH, fetch(topic.topic_id)))) == [b"one"]


class TestSmallRequests:
    @pytest.fixture
    def security(self):
        return ListenerSecurity(mechanisms=(SaslMechanism.PLAIN,), failure_delay_ms=5, login_bytes_max=200)

    @pytest.mark.ci
    async def test_a_large_request_before_the_login_closes_the_connection(self, connect):
        client = await connect()
        await handshake(client, "PLAIN")
        client.writer.write(struct.pack(">i", 201))
        assert await is_closed(client)

    @pytest.mark.ci
    async def test_the_bound_holds_for_logins_only(self, connect):
        client = await connect()
        assert (await log_in(client, "alice", "secret")).error_code == ErrorCode.NONE
        names = MetadataRequest(topics=None, allow_auto_topic_creation=False)
        client._wire._client_id = "x" * 1000
        assert (await client.ask(ApiKey.METADATA, names)).cluster_id != "CLIENTS"


async def test_a_client_that_does_not_log_in_is_closed(connect, monkeypatch):
    monkeypatch.setattr(login_connection, "LOGIN_DEADLINE_S", 0.05)
    silent, slow = await connect(), await connect()
    await handshake(slow, "PLAIN")
    assert await is_closed(silent)
    assert await is_closed(slow)


async def test_all_connections_are_counted_while_they_log_in(cluster, connect):
    clients = [await connect() for _ in range(3)]
    await until(lambda: cluster.context.connections.total == 3)
    for client in clients:
        client.close()
    await until(lambda: cluster.context.connections.total == 0)


async def test_the_listener_stops_although_a_client_is_logging_in(cluster, connect):
    client = await connect()
    await handshake(client, "SCRAM-SHA-256")
    await asyncio.wait_for(cluster.nodes[0].clients.stop(), 5)
    assert await is_closed(client)


# -- open listeners ---------------------------------------------------------------------------------------------------


@pytest.mark.ci
async def test_a_listener_without_sasl_answers_as_kafka_does(cluster):
    client = await RawClient.connect(cluster.nodes[0].listener.port)
    answer = await handshake(client, "PLAIN")
    assert (answer.error_code, answer.mechanisms) == (ErrorCode.ILLEGAL_SASL_STATE, [])
    assert (await authenticate(client, b"\0alice\0secret")).error_code == ErrorCode.ILLEGAL_SASL_STATE
    assert (await client.ask(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())).error_code == ErrorCode.NONE


# -- changes of users -------------------------------------------------------------------------------------------------


@pytest.mark.sampled(1)
@pytest.mark.parametrize("password", [None, "new"])
@pytest.mark.parametrize("mechanism", PASSWORD_MECHANISMS)
async def test_a_connection_ends_with_the_password_of_its_user(cluster, connect, mechanism, password):
    client, other = await connect(), await connect()
    await log_in(client, "alice", "secret", mechanism)
    await log_in(other, "bob", "hidden", mechanism)
    await create_user(cluster.nodes[0].node, "alice", password)
    assert await is_closed(client)
    assert (await other.ask(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())).error_code == ErrorCode.NONE


@pytest.mark.ci
async def test_a_password_that_changes_during_the_login_is_refused(cluster, connect, monkeypatch):
    node = cluster.nodes[0].node
    check = node.passwords.check

    async def slow(*arguments, **options):
        outcome = await check(*arguments, **options)
        await create_user(node, "alice", "new")
        return outcome

    monkeypatch.setattr(node.passwords, "check", slow)
    client = await connect()
    assert (await log_in(client, "alice", "secret")).error_code == ErrorCode.SASL_AUTHENTICATION_FAILED


# -- logging in again (KIP-368) ---------------------------------------------------------------------------------------


class TestSessions:
    @pytest.fixture
    def security(self, request):
        lifetime_ms = getattr(request, "param", 60_000)
        mechanisms = (SaslMechanism.PLAIN, SaslMechanism.SCRAM_SHA_256)
        return ListenerSecurity(mechanisms=mechanisms, failure_delay_ms=5, reauthentication_ms=lifetime_ms)

    @pytest.mark.ci
    async def test_a_client_logs_in_again_on_the_open_connection(self, connect):
        client = await connect()
        for mechanism in ("PLAIN", "SCRAM-SHA-256"):
            assert (await log_in(client, "alice", "secret", mechanism)).session_lifetime_ms == 60_000
            assert (await client.ask(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())).error_code == ErrorCode.NONE

    @pytest.mark.sampled(1)
    @pytest.mark.parametrize(("user", "password"), [("bob", "hidden"), ("alice", "wrong")])
    async def test_another_user_or_a_wrong_password_ends_the_connection(self, cluster, connect, user, password):
        client = await connect()
        await log_in(client, "alice", "secret")
        assert (await log_in(client, user, password)).error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
        assert await is_closed(client)

    @pytest.mark.ci
    @pytest.mark.parametrize("security", [50], indirect=True)
    async def test_an_expired_session_ends_at_its_next_request(self, cluster, connect):
        late, punctual = await connect(), await connect()
        await log_in(late, "alice", "secret")
        await log_in(punctual, "alice", "secret")
        (first, second) = cluster.nodes[0].clients._connections
        now_s = asyncio.get_running_loop().time() + 0.1
        first.check_deadlines(now_s)
        second.check_deadlines(now_s)
        late.send(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())
        assert await is_closed(late)
        assert (await log_in(punctual, "alice", "secret")).error_code == ErrorCode.NONE
        assert (await punctual.ask(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())).error_code == ErrorCode.NONE


@pytest.mark.ci
async def test_without_an_end_of_sessions_there_is_no_second_login(connect):
    client = await connect()
    await log_in(client, "alice", "secret")
    assert (await handshake(client, "PLAIN")).error_code == ErrorCode.ILLEGAL_SASL_STATE
    assert (await client.ask(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())).error_code == ErrorCode.NONE
