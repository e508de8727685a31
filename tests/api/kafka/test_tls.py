"""On a replication listener over TLS a broker is who its certificate says (S9)."""

import asyncio
import contextlib
import ssl

import pytest

from api.kafka.listener import KafkaListener
from api.kafka.login.login import Login
from api.process.node_tls import read_node_tls
from broker.access.listener_security import ListenerSecurity, SaslMechanism
from broker.configuration.config import load_config
from broker.configuration.config_values import Listener
from broker.replication.leader_connection import open_connection
from metadata.image import Endpoint
from tests.api.kafka.harness.messages import fetch
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.login.logins import create_user, log_in
from tests.api.secure_cluster import Authority
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path, "authority")


@pytest.fixture
async def listener(cluster, authority):
    """Of node 1, as its configuration would have it."""
    files = authority.certify("node-1")
    config, _ = load_config(None, {}, [
        "listeners=SSL://127.0.0.1:9092", f"kafka.ssl.certificate={files.certificate}", f"kafka.ssl.key={files.key}",
        f"kafka.ssl.authorities={authority.file}",
    ])  # fmt: skip
    tls = read_node_tls(config, []).kafka["SSL"]
    made = KafkaListener(cluster.context, Listener("SSL", "127.0.0.1", 0, tls=True), is_replication=True, tls=tls)
    await made.start()
    yield made
    await made.stop()


@pytest.mark.parametrize("mechanisms", [(), (SaslMechanism.PLAIN,)])
async def test_a_failed_handshake_leaves_nothing_behind(cluster, authority, mechanisms):
    files = authority.certify("node-1")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(files.certificate, files.key)
    at, security = Listener("CLIENTS", "127.0.0.1", 0, tls=True), ListenerSecurity(mechanisms=mechanisms)
    listener = KafkaListener(cluster.context, at, is_replication=False, tls=tls, security=security)
    await listener.start()
    reader, writer = await asyncio.open_connection("127.0.0.1", listener.port)
    writer.write(b"no handshake at all\r\n\r\n")
    with contextlib.suppress(ConnectionError):
        await reader.read()
    writer.close()
    assert listener.connections == 0
    await asyncio.wait_for(listener.drain(60), 30)  # there is nothing to wait for
    await listener.stop()


def showing(authority: Authority, name: str) -> ssl.SSLContext:
    files = authority.certify(name)
    context = ssl.create_default_context(cafile=authority.file)
    context.load_cert_chain(files.certificate, files.key)
    return context


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("name", "code"),
    [
        ("node-1", ErrorCode.NONE),
        ("node-2", ErrorCode.CLUSTER_AUTHORIZATION_FAILED),
        ("client", ErrorCode.CLUSTER_AUTHORIZATION_FAILED),
    ],
)
async def test_a_certificate_speaks_for_its_own_broker_only(cluster, authority, listener, name, code):
    topic = await cluster.create("t")
    client = await RawClient.connect(listener.port, ssl=showing(authority, name))
    epoch = cluster.nodes[0].node.broker_epoch
    assert (await client.ask(ApiKey.FETCH, fetch(topic.topic_id, follower=(1, epoch)))).error_code == code
    assert (await client.ask(ApiKey.FETCH, fetch(topic.topic_id))).error_code == 0, "it may read as anybody may"


@pytest.mark.ci
async def test_a_broker_that_has_logged_in_needs_no_name_in_its_certificate(cluster, authority, listener):
    node, topic = cluster.nodes[0].node, await cluster.create("t")
    at, context = Endpoint("127.0.0.1", listener.port), showing(authority, "client")
    connection = await open_connection(at, client_id="test", leader_id=1, tls=context)
    await connection.log_in(1, node.image.access.secret)
    asked = fetch(topic.topic_id, follower=(1, node.broker_epoch))
    assert (await connection.ask(ApiKey.FETCH, 17, asked, timeout_s=10)).error_code == 0
    connection.close()
    await asyncio.sleep(0)


@pytest.mark.ci
async def test_a_follower_copies_only_from_the_broker_that_it_means(authority, listener):
    at = Endpoint("127.0.0.1", listener.port)
    context = showing(authority, "node-2")
    connection = await open_connection(at, client_id="test", leader_id=1, tls=context)
    connection.close()
    with pytest.raises(ConnectionAbortedError, match="node-3"):
        await open_connection(at, client_id="test", leader_id=3, tls=context)
    await asyncio.sleep(0)


async def test_a_client_that_leaves_as_its_login_ends_leaves_nothing_behind(cluster, authority, monkeypatch):
    """TLS reports the end some iterations later, to the protocol that it had at one moment in between."""
    files, trust = authority.certify("node-1"), ssl.create_default_context(cafile=authority.file)
    tls, trust.check_hostname = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH), False
    tls.load_cert_chain(files.certificate, files.key)
    at, security = Listener("CLIENTS", "127.0.0.1", 0, tls=True), ListenerSecurity(mechanisms=(SaslMechanism.PLAIN,))
    listener = KafkaListener(cluster.context, at, is_replication=False, tls=tls, security=security)
    await create_user(cluster.context.node, "alice", "secret")
    await listener.start()
    authenticate, left_counts = Login.authenticate, [0, 1, 2, 3]

    async def authenticate_and_leave(login, message):
        response = await authenticate(login, message)
        assert not response.error_code
        (connection,) = listener._connections
        connection.transport.abort()
        for _ in range(left_counts.pop()):
            await asyncio.sleep(0)
        return response

    monkeypatch.setattr(Login, "authenticate", authenticate_and_leave)
    for _ in range(len(left_counts)):
        with pytest.raises(ConnectionError):
            await log_in(await RawClient.connect(listener.port, trust), "alice", "secret")
        await until(lambda: not listener.connections)
    assert left_counts == []
    await listener.stop()
