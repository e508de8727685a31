"""Clusters in this process with a store of each kind, small objects and short pauses."""

import pytest

from broker.clock import SystemClock
from broker.remote import checkpoints, commits, leaders, ownership, reads, repairs
from tests.api.kafka.harness.raw_client import OPENED
from tests.archive.stores import seaweed, store_url
from tests.broker.remote.sites import tiered_site
from tests.cli.backups.conftest import kraft, small_objects

__all__ = ["kraft", "seaweed", "small_objects", "store_url"]


@pytest.fixture(autouse=True)
async def quickly(monkeypatch, small_objects):
    del small_objects
    for module, name, seconds in (
        (leaders, "TICK_S", 0.02),
        (leaders, "TAILS_POLL_S", 0.005),
        (leaders, "RETRY_MAX_S", 0.05),
        (commits, "PAUSE_S", 0.004),
        (commits, "URGENT_PAUSE_S", 0.002),
        (checkpoints, "TICK_S", 0.02),
        (checkpoints, "RETRY_MAX_S", 0.05),
        (ownership, "POLL_INTERVAL_S", 0.2),
        (ownership, "RETRY_FIRST_S", 0.01),
        (ownership, "RETRY_MAX_S", 0.05),
        (ownership, "DOUBT_S", 0.1),
        (repairs, "CHECK_AGAIN_S", 0.1),
        (reads, "FAILURE_KEPT_S", 0.05),
    ):
        monkeypatch.setattr(module, name, seconds)
    yield
    while OPENED:
        OPENED.pop().close()


@pytest.fixture
def move_time(monkeypatch):
    """Move the wall clock of all nodes forward."""

    def move(by_ms):
        wall_ms = SystemClock.wall_ms
        monkeypatch.setattr(SystemClock, "wall_ms", lambda clock: wall_ms(clock) + by_ms)

    return move


@pytest.fixture
def folder(tmp_path):
    """A store that a test can look into and damage."""
    return tmp_path / "store"


@pytest.fixture
async def site(tmp_path, folder):
    async with tiered_site(tmp_path / "site", folder) as running:
        yield running
