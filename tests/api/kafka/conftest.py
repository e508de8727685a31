"""One node, or three of them, behind Kafka listeners."""

import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from api.kafka.listener import KafkaListener
from api.kafka.settings import KafkaSettings
from broker.configuration.config_values import Listener
from tests.api.kafka.harness.raw_client import OPENED, RawClient
from tests.api.slow_reader import client_tls, server_tls
from tests.clusters import RealCluster


@pytest.fixture
def settings() -> KafkaSettings:
    """Overridden by tests that need other bounds."""
    return KafkaSettings()


@pytest.fixture
async def cluster(tmp_path: Path, settings: KafkaSettings) -> AsyncIterator[RealCluster]:
    async with RealCluster(tmp_path, kafka=settings) as made:
        yield made


@pytest.fixture
async def last_version(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[RealCluster]:
    """One node that serves at metadata version 16, as if a release with a new version awaited its upgrade."""
    monkeypatch.setattr("metadata.image.LOWEST_SERVED_VERSION", 16)
    monkeypatch.setattr("metadata.deciding.controller.LOWEST_SERVED_VERSION", 16)
    monkeypatch.setattr("metadata.deciding.controller.LATEST_METADATA_VERSION", 16)
    async with RealCluster(tmp_path) as made:
        yield made


@pytest.fixture
async def three(tmp_path: Path, settings: KafkaSettings) -> AsyncIterator[RealCluster]:
    async with RealCluster(tmp_path, size=3, kafka=settings, settings=["replica.lag.time.max.ms=60000"]) as made:
        yield made


@pytest.fixture(params=["plain", "TLS"])
async def listener(request, cluster, tmp_path) -> AsyncIterator[KafkaListener]:
    tls = server_tls(tmp_path) if request.param == "TLS" else None
    at = Listener("ANY", "127.0.0.1", 0, tls=tls is not None)
    made = KafkaListener(cluster.context, at, is_replication=False, tls=tls)
    await made.start()
    for listening in made._server.sockets:  # else the kernel takes more, the better it remembers earlier connections
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 16 * 1024)
    yield made
    await made.stop()


@pytest.fixture
def tls(request) -> ssl.SSLContext | None:
    """The client's side, for the same listener."""
    return client_tls() if "TLS" in request.node.name else None


@pytest.fixture(autouse=True)
async def nothing_left_open() -> AsyncIterator[None]:
    yield
    while OPENED:
        OPENED.pop().close()


@pytest.fixture
async def client(cluster: RealCluster) -> RawClient:
    """A connection that speaks our own codec."""
    return await RawClient.connect(cluster.nodes[0].listener.port)
