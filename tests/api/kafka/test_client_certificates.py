"""Clients of an SSL listener are who their certificates say, by `ssl.principal.mapping.rules`."""

import ssl
from contextlib import asynccontextmanager

import pytest

from api.kafka.listener import KafkaListener
from api.process.node_tls import read_node_tls
from broker.configuration.config import load_config
from tests.api.kafka.harness.messages import fetch, fetched, produce
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.login.logins import create_user, log_in
from tests.api.secure_cluster import Authority
from wire.messages import ApiKey
from wire.messages.metadata import MetadataRequest


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path, "authority")


@pytest.fixture
def listen(cluster, authority):
    """A listener of its own with these settings, beside the one for brokers."""

    @asynccontextmanager
    async def start(*settings):
        files = authority.certify("kafka.example.com")
        config, _ = load_config(None, {}, [
            "listeners=PLAINTEXT://127.0.0.1:9092,SSL://127.0.0.1:0", f"kafka.ssl.certificate={files.certificate}",
            f"kafka.ssl.key={files.key}", f"kafka.ssl.authorities={authority.file}", *settings,
        ])  # fmt: skip
        at = config.kafka_listeners[1]
        made = KafkaListener(
            cluster.context, at, is_replication=False, tls=read_node_tls(config, []).kafka["SSL"],
            security=config.listener_security["SSL"],
        )  # fmt: skip
        await made.start()
        yield made
        await made.stop()

    return start


def client_tls(authority, name=None):
    context = ssl.create_default_context(cafile=authority.file)
    if name is not None:
        files = authority.certify(name)
        context.load_cert_chain(files.certificate, files.key)
    return context


async def principal(listener, tls):
    client = await RawClient.connect(listener.port, ssl=tls)
    await client.ask(ApiKey.METADATA, MetadataRequest())
    (connection,) = listener._connections
    return connection.identity.principal


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("options", "name", "expected"),
    [
        (["ssl.client.auth=required"], "alice", "User:CN=alice"),
        (["ssl.client.auth=requested", "ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/U"], "alice", "User:ALICE"),
        (["ssl.client.auth=requested"], None, "User:ANONYMOUS"),
        ([], "alice", "User:ANONYMOUS"),
    ],
)
async def test_a_client_is_who_its_certificate_says(listen, authority, options, name, expected):
    async with listen(*options) as listener:
        assert await principal(listener, client_tls(authority, name)) == expected


@pytest.mark.ci
async def test_a_required_certificate_must_be_of_the_listeners_authority(listen, authority, tmp_path):
    unknown = client_tls(authority)
    files = Authority(tmp_path, "other").certify("alice")
    unknown.load_cert_chain(files.certificate, files.key)
    async with listen("ssl.client.auth=required") as listener:
        for tls in (client_tls(authority), unknown):
            with pytest.raises(OSError):
                await principal(listener, tls)


async def write(listener, tls, topic):
    client = await RawClient.connect(listener.port, ssl=tls)
    await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"x"))


async def test_a_client_that_no_rule_maps_is_closed_before_it_does_anything(listen, authority, cluster):
    topic = await cluster.create("t")
    async with listen("ssl.client.auth=required", "ssl.principal.mapping.rules=RULE:^CN=bob$/bob/") as listener:
        with pytest.raises(OSError, match=r"closed|reset|lost"):
            await write(listener, client_tls(authority, "alice"), topic)
        assert listener.connections == 0
    reader = await RawClient.connect(cluster.nodes[0].listener.port)
    assert fetched(await reader.ask(ApiKey.FETCH, fetch(topic.topic_id))).high_watermark == 0


@pytest.mark.ci
async def test_where_clients_log_in_no_rule_needs_to_map_their_certificate(listen, authority, cluster):
    """As in Kafka, where a login names the principal."""
    await create_user(cluster.nodes[0].node, "alice", "secret")
    rules = "ssl.principal.mapping.rules=RULE:^CN=bob$/bob/"
    protocol = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SASL_SSL"
    async with listen("listener.name.ssl.ssl.client.auth=required", rules, protocol) as listener:
        client = await RawClient.connect(listener.port, ssl=client_tls(authority, "alice"))
        assert (await log_in(client, "alice", "secret")).error_code == 0
