"""Fixtures that run real nodes for `kraft apply`."""

from functools import partial

import pytest

from tests.cli.applying.harness.applied_cluster import applied_cluster


@pytest.fixture
def start(away, capfd, monkeypatch):
    """`async with start(size=..., settings=..., users=...)` runs a cluster."""
    return partial(applied_cluster, away, capfd, monkeypatch)


@pytest.fixture
async def real(start):
    async with start() as cluster:
        yield cluster
