"""A test that asks for `engine` or `shop` runs on SQLite, and on PostgreSQL in the suite `regression`."""

import pytest

from kraft_log.core.inbox import membership, pages, runner
from tests.python.inbox.shops import Shop
from tests.python.outbox.conftest import engine, postgres_engine, postgres_server, sqlite_engine

__all__ = ["engine", "postgres_engine", "postgres_server", "sqlite_engine"]


@pytest.fixture(autouse=True)
def _short_waits(monkeypatch):
    monkeypatch.setattr(runner, "LOOK_S", 0.05)
    monkeypatch.setattr(runner, "PAUSE_S_MAX", 0.1)
    monkeypatch.setattr(pages, "WAIT_MS", 100)
    monkeypatch.setattr(membership, "HEARTBEAT_S", 0.2)
    monkeypatch.setattr(membership, "MEMBERS_INTERVAL_S", 0.2)


@pytest.fixture
def shop(engine, kraft_cluster, kraft_client):
    return Shop(engine, kraft_client, kraft_cluster.create_topic(partitions=1))


@pytest.fixture
def sqlite_shop(sqlite_engine, kraft_cluster, kraft_client):
    return Shop(sqlite_engine, kraft_client, kraft_cluster.create_topic(partitions=1))


@pytest.fixture
def postgres_shop(postgres_engine, kraft_cluster, kraft_client):
    return Shop(postgres_engine, kraft_client, kraft_cluster.create_topic(partitions=1))
