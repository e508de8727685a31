"""Kafka Streams and Kafka Connect, each as a user with just the rights that its documentation asks for."""

import asyncio
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from broker.access.listener_security import ListenerSecurity, SaslMechanism
from cli.local.ports import free_ports
from metadata.access.acls import Operation, PatternType, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from tests.api.kafka.harness.messages import fetch, fetched, produce
from tests.api.kafka.harness.raw_client import OPENED, RawClient
from tests.api.kafka.harness.rights import CLOSED, allow, connect_as, set_acls
from tests.clients.application import CONNECT, CONNECT_TOPICS, FILE_STREAM, Application, connect_settings, put_connector
from tests.clusters import RealCluster
from wire.messages import ApiKey
from wire.record_batch import iterate_batches

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]
TOPIC, GROUP = ResourceType.TOPIC, ResourceType.GROUP
READ, WRITE, CREATE, ALL = Operation.READ, Operation.WRITE, Operation.CREATE, Operation.ALL


@pytest.fixture
async def cluster(java: list[str], tmp_path: Path) -> AsyncIterator[RealCluster]:
    """A node that applies ACLs and whose clients log in; one user, `app`, without any right.

    It runs in this process, so `java` is installed first.
    """
    security = {"CLIENTS": ListenerSecurity(mechanisms=(SaslMechanism.SCRAM_SHA_512,))}
    async with RealCluster(tmp_path, settings=CLOSED, security=security) as made:
        credentials = credentials_of("secret", salt=os.urandom(16))
        await made.running_nodes[0].admin(AlterUserRequest(name="app", credentials=credentials), timeout_s=30)
        yield made
    while OPENED:
        OPENED.pop().close()


def login(prefix: str = "") -> dict[str, object]:
    """The settings of a client that logs in as `app`."""
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    return {
        f"{prefix}security.protocol": "SASL_PLAINTEXT",
        f"{prefix}sasl.mechanism": "SCRAM-SHA-512",
        f"{prefix}sasl.jaas.config": f'{module} required username="app" password="secret";',
    }


async def records(client: RawClient, topic: str) -> list[tuple[bytes, bytes]]:
    """All keys and values in partition 0."""
    answer = fetched(await client.ask(ApiKey.FETCH, fetch(topic, max_wait_ms=200), 12))
    assert not answer.error_code, answer
    found = (one for some in iterate_batches(answer.records) if not some.is_control for one in some.records())
    return [(bytes(one.key), bytes(one.value)) for one in found]


@pytest.mark.parametrize("guarantee", ["at_least_once", "exactly_once_v2"])
async def test_streams_counts_words(cluster, java, tmp_path, guarantee):
    made = cluster.nodes[0]
    prefixed = PatternType.PREFIXED
    transactions = allow("app", WRITE, ResourceType.TRANSACTIONAL_ID, "words-", pattern_type=prefixed)
    await set_acls(
        made.node,
        allow("app", READ, TOPIC, "lines"),
        allow("app", WRITE, TOPIC, "counts"),
        allow("app", ALL, TOPIC, "words-", pattern_type=prefixed),
        allow("app", ALL, GROUP, "words", pattern_type=prefixed),
        *([transactions] if guarantee == "exactly_once_v2" else []),
    )
    root = await connect_as(made.listener, "root")
    for topic in ("lines", "counts"):
        await cluster.create(topic)
    await root.ask(ApiKey.PRODUCE, produce("lines", b"to be or not to be"), 12)
    settings = {
        "bootstrap.servers": f"127.0.0.1:{made.clients.port}",
        "application.id": "words",
        "processing.guarantee": guarantee,
        "auto.offset.reset": "earliest",
        "commit.interval.ms": 200,
        "state.dir": tmp_path / "state",
        **login(),
    }
    expected = {b"to": 2, b"be": 2, b"or": 1, b"not": 1}
    with Application([*java, "WordCount"], tmp_path, settings) as application:
        async with asyncio.timeout(120):
            while expected != {word: int.from_bytes(count) for word, count in await records(root, "counts")}:
                assert "AuthorizationException" not in application.log()


async def test_connect_copies_a_file_through_a_topic(cluster, java, tmp_path):
    made = cluster.nodes[0]
    internal = [allow("app", right, TOPIC, name) for name in CONNECT_TOPICS.values() for right in (CREATE, READ, WRITE)]
    await set_acls(
        made.node,
        *internal,
        allow("app", READ, GROUP, "workers"),
        allow("app", WRITE, TOPIC, "copied"),  # the source
        allow("app", READ, TOPIC, "copied"),  # the sink
        allow("app", READ, GROUP, "connect-sink"),
    )
    await cluster.create("copied")
    (port,) = free_ports(1)
    settings = {
        "bootstrap.servers": f"127.0.0.1:{made.clients.port}",
        **connect_settings(port, replicas=1),
        **login(),
        **login("producer."),
        **login("consumer."),
    }
    source, sink = tmp_path / "source.txt", tmp_path / "sink.txt"
    source.write_text("one\ntwo\n")
    connectors = {
        "source": {"connector.class": f"{FILE_STREAM}SourceConnector", "file": str(source), "topic": "copied"},
        "sink": {"connector.class": f"{FILE_STREAM}SinkConnector", "file": str(sink), "topics": "copied"},
    }
    with Application([*java, CONNECT], tmp_path, settings) as application:
        async with asyncio.timeout(200):
            for name, config in connectors.items():
                while not await asyncio.to_thread(put_connector, port, name, config):
                    assert "AuthorizationException" not in application.log()
                    await asyncio.sleep(0.5)  # sleeps: no event says that Connect is ready
            while not sink.exists() or sink.read_text() != "one\ntwo\n":
                assert "AuthorizationException" not in application.log()
                await asyncio.sleep(0.2)  # sleeps: as above
