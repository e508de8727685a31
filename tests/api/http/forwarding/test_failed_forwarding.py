"""H2: a node that can't forward requests is not well, and says which address fails."""

import asyncio
import contextlib
from functools import partial

import pytest

from api.http.forwarding import forwarder
from broker.health.conditions import Condition
from broker.replication import unserved_clients
from cli.local.ports import free_ports
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until


@contextlib.asynccontextmanager
async def server_that_sends(response):
    async def serve(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(response)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1]


def address_with_port(port, broker):
    """Give broker 2 this port, as a wrong `advertised.http.listeners` would."""
    return f"127.0.0.1:{port if broker.broker_id == 2 else broker.http.port}"


@pytest.mark.ci
async def test_h2_every_kind_of_failure_to_forward_is_reported_with_its_address(tmp_path, monkeypatch):
    monkeypatch.setattr(unserved_clients, "UNSERVED_MS", 0)
    async with (
        group_cluster(tmp_path, size=3) as api,
        server_that_sends(b"") as hangs_up,
        server_that_sends(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n") as is_foreign,
    ):
        node = api.cluster.members[1].node

        def reasons():
            return [one.text for one in node.health().findings if one.condition is Condition.CLIENTS_UNSERVED]

        assert (await api("GET", f"{C}/brokers/2/configs")).status == 200
        assert (await api("GET", f"{C}/brokers/2/configs/unknown")).status == 404
        assert reasons() == [], "a client's own mistake is no failure"
        for port, problem in (
            (free_ports(1)[0], "refused the connection"),
            (hangs_up, "did not respond"),
            (is_foreign, "responded with 404 without an error code"),
            (node.image.brokers[1].http.port, "is another node"),
        ):
            monkeypatch.setattr(forwarder, "_address_of", partial(address_with_port, port))
            for path in "2/configs", "-/versions":  # a relayed request, and a question to every broker
                monkeypatch.setattr(node.unserved, "_refusals", {})
                await api("GET", f"{C}/brokers/{path}")
                [reason] = reasons()
                assert f"broker 2 at 127.0.0.1:{port} {problem}" in reason
                assert "advertised.http.listeners" in reason


async def test_h3_a_node_that_is_down_causes_no_advice_about_ports(tmp_path, monkeypatch):
    monkeypatch.setattr(unserved_clients, "UNSERVED_MS", 0)
    async with group_cluster(tmp_path, size=3) as api:
        node = api.cluster.members[1].node
        await api.cluster.members[2].stop()
        await until(lambda: node.image.brokers[2].fenced)
        assert (await api("GET", f"{C}/brokers/2/configs")).status == 503
        assert [one.text for one in node.health().findings if one.condition is Condition.CLIENTS_UNSERVED] == []
