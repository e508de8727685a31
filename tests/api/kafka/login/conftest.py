"""One node whose listener CLIENTS demands a login, with the users alice and bob."""

from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from api.kafka.settings import KafkaSettings
from broker.access.listener_security import ListenerSecurity, SaslMechanism
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.login.logins import create_user
from tests.clusters import RealCluster


@pytest.fixture
def security() -> ListenerSecurity:
    """Overridden by tests that need other settings."""
    mechanisms = (SaslMechanism.PLAIN, SaslMechanism.SCRAM_SHA_256, SaslMechanism.SCRAM_SHA_512)
    return ListenerSecurity(mechanisms=mechanisms, failure_delay_ms=5)


@pytest.fixture
async def cluster(tmp_path: Path, settings: KafkaSettings, security: ListenerSecurity) -> AsyncIterator[RealCluster]:
    async with RealCluster(tmp_path, kafka=settings, security={"CLIENTS": security}) as made:
        await create_user(made.nodes[0].node, "alice", "secret")
        await create_user(made.nodes[0].node, "bob", "hidden")
        yield made


@pytest.fixture
def connect(cluster: RealCluster) -> Callable[[], Awaitable[RawClient]]:
    return lambda: RawClient.connect(cluster.nodes[0].clients.port)
