"""A node that takes long to start is alive meanwhile: while it waits for other voters, and while it recovers logs."""

import asyncio
import socket
import threading

import aiohttp
import pytest

from api.http.protocol.errors import RETRIABLE
from api.http.settings import HttpSettings
from api.process import waiting_listeners
from api.process.exit_messages import StartError
from api.process.node_identity import _form_with_others
from api.process.systemd import Systemd
from broker.configuration.config import Listener, load_config
from cli.local.ports import free_ports
from logstore.log_directory import LogDirectory
from tests.clusters import RealCluster
from tests.waiting import until


def is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


async def test_a_voter_that_waits_is_alive_and_says_for_what_and_then_frees_its_port(tmp_path):
    def form(node_id: int):
        own = [f"node.id={node_id}", f"node.directory={tmp_path}/{node_id}", f"controller.quorum.voters={voters}"]
        config, _ = load_config(None, {}, [*own, f"http.listeners=http://127.0.0.1:{ports[2 + node_id]}"])
        return _form_with_others(config, "shop", Systemd.of({}, 0), None)

    ports = free_ports(6)
    voters = ",".join(f"{index + 1}@127.0.0.1:{ports[index]}" for index in range(3))
    first = asyncio.create_task(form(1))
    await until(lambda: is_open(ports[3]))
    async with aiohttp.ClientSession(f"http://127.0.0.1:{ports[3]}") as client:
        async with client.get("/healthz?from=probe") as answer:
            assert (answer.status, await answer.json()) == (200, {"status": "alive"})
        for request in (client.get("/readyz"), client.get("/caughtupz"), client.post("/topics/a", data=bytes(500_000))):
            async with request as answer:
                document = await answer.json()
                assert (answer.status, document["error_code"]) == (503, RETRIABLE)
                assert "voter 3 is not connected" in document["reasons"]
    await asyncio.gather(form(2), form(3))
    first.cancel()  # the first voter would now wait until the other two run as nodes
    await asyncio.wait([first])
    assert not any(map(is_open, ports))


async def test_a_port_in_use_is_named_and_a_silent_client_is_dropped(monkeypatch):
    monkeypatch.setattr(waiting_listeners, "CONNECTION_S", 0.01)
    at = Listener("http", "127.0.0.1", *free_ports(1))
    async with waiting_listeners.answering([at], None, list):
        with pytest.raises(StartError, match=str(at.port)):
            await waiting_listeners.answering([at], None, list).__aenter__()
        reader, writer = await asyncio.open_connection(at.host, at.port)
        assert await reader.read() == b""
        writer.close()


async def test_a_node_is_alive_while_it_recovers_its_logs(tmp_path, monkeypatch):
    def open_slowly(*arguments):
        has_begun.set()
        assert may_end.wait(60)
        return open_directory(*arguments)

    has_begun, may_end, open_directory = threading.Event(), threading.Event(), LogDirectory.open
    monkeypatch.setattr(LogDirectory, "open", open_slowly)
    cluster = RealCluster(tmp_path, 1, http=HttpSettings())
    starting = asyncio.create_task(cluster.start_node(1))
    try:
        await until(has_begun.is_set)
        for path, status in {"/healthz": 200, "/readyz": 503, "/caughtupz": 503}.items():
            async with cluster.client.get(cluster.url(path)) as answer:
                assert answer.status == status
    finally:
        may_end.set()
        await starting
        await cluster.__aexit__()
