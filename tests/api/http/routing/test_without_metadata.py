"""A node that has no metadata, or old metadata, gives only answers that clients retry."""

import asyncio
import re
from pathlib import Path

import pytest

from api.http.routes import routes
from api.http.routing.without_metadata import ALWAYS_SERVED
from api.http.settings import HttpSettings
from tests.clusters import RealCluster
from tests.waiting import until

CLUSTER = "/v3/clusters/-"


@pytest.mark.ci
async def test_a_node_without_metadata_serves_only_what_an_operator_needs(tmp_path: Path):
    cluster = RealCluster(tmp_path, 3, http=HttpSettings())
    try:
        member = await cluster.start_node(1)  # alone it has no quorum
        assert {route.path for route in routes()} >= ALWAYS_SERVED
        for route in routes():
            if not route.is_open and route.path not in ALWAYS_SERVED:
                path = re.sub(r"\{\w+\}", "1", route.path.replace("{cluster_id}", "-"))
                answer = await cluster.client.request(route.method, cluster.url(path))
                assert answer.status == 503, route.path
                assert "Retry-After" in answer.headers, route.path
                assert "node 1 has no metadata yet" in await answer.text()
        await until(lambda: "kraft quorum recover" in member.node.health().reasons[-1])  # not during a usual election
        health = await (await cluster.client.get(cluster.url(f"{CLUSTER}/health"))).json()
        assert "`kraft quorum recover --dry-run`" in health["reasons"][-1]

        # A Kafka client gets no answer, so it asks another broker.
        reader, writer = await asyncio.open_connection("127.0.0.1", member.listener.port)
        writer.write(bytes.fromhex("0000000e 0003 0001 00000001 ffff ffffffff"))  # Metadata of all topics
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(reader.read(1), 0.2)
        writer.close()
    finally:
        await cluster.__aexit__()


@pytest.mark.ci
async def test_a_node_that_has_not_registered_does_not_say_that_a_topic_is_missing(tmp_path: Path):
    async with RealCluster(tmp_path, 3, http=HttpSettings()) as cluster:
        await cluster.create("t")
        assert (await cluster.client.get(cluster.url(f"{CLUSTER}/topics/later"))).status == 404
        for member in cluster.nodes:
            await member.stop()
        await cluster.start_node(1)
        assert (await cluster.client.get(cluster.url(f"{CLUSTER}/topics/later"))).status == 503


async def test_a_node_without_metadata_does_not_refuse_a_password_that_it_cannot_check(tmp_path: Path, monkeypatch):
    monkeypatch.setattr("api.http.access.login.is_loopback", lambda _: False)
    cluster = RealCluster(tmp_path, 3, http=HttpSettings(needs_login=True))
    try:
        await cluster.start_node(1)
        url = cluster.url(f"{CLUSTER}/health")
        assert (await cluster.client.get(url)).status == 401
        answer = await cluster.client.get(url, headers={"Authorization": "Basic YW5uOnNlY3JldA=="})
        assert answer.status == 503
        assert "can't check a password" in await answer.text()
    finally:
        await cluster.__aexit__()
