"""Clusters in this process, and the command line."""

import pytest

from broker.schedules import deliveries, views
from tests.cli.backups.conftest import folder, kraft, source, target
from tests.schedules.sites import scheduling_site

__all__ = ["folder", "kraft", "source", "target"]


@pytest.fixture(autouse=True)
def quickly(monkeypatch):
    monkeypatch.setattr(deliveries, "POLL_INTERVAL_S", 0.05)
    monkeypatch.setattr(deliveries, "PROBE_PAUSE_MS", 100)
    monkeypatch.setattr(views, "OVERDUE_MS", 50)


@pytest.fixture
async def site(tmp_path):
    async with scheduling_site(tmp_path / "site") as running:
        await running.create("t")
        yield running
