"""A slow or failing name server delays only the first connection to a name."""

import asyncio
import socket
import threading

import aiohttp
import pytest

from api.http.forwarding.forwarder import NodeResolver
from broker.replication import leader_connection
from metadata.image import Endpoint
from runtime.sockets import host_names
from runtime.sockets.host_names import addresses_of, addresses_to_bind

NAME = "node.test"


class NameServer:
    """Answers every name with `answer`, once `is_open` is set."""

    def __init__(self):
        self.answer, self.asked, self.is_open = ["127.0.0.1"], 0, threading.Event()
        self.is_open.set()

    def getaddrinfo(self, *_, **__):
        self.asked += 1
        assert self.is_open.wait(20)
        if isinstance(self.answer, OSError):
            raise self.answer
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, 0)) for address in self.answer]


@pytest.fixture
def dns(monkeypatch):
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.getaddrinfo)
    monkeypatch.setattr(host_names, "_names", {})
    monkeypatch.setattr(host_names, "FRESH_S", 0)
    yield server
    server.is_open.set()


async def test_numbers_are_not_looked_up(dns):
    assert [await addresses_of("127.0.0.1"), await addresses_of("::1")] == [("127.0.0.1",), ("::1",)]
    assert (await addresses_to_bind(""), dns.asked) == ("", 0)


async def test_callers_share_one_look_up_and_its_deadline_names_the_host(dns):
    dns.is_open.clear()
    remaining = asyncio.ensure_future(addresses_of(NAME))
    for _ in range(3):
        with pytest.raises(socket.gaierror, match=r"'node\.test' has no response after 0\.01 s"):
            await addresses_of(NAME, timeout_s=0.01)
    dns.is_open.set()
    assert (await remaining, dns.asked) == (("127.0.0.1",), 1)


async def test_the_last_address_serves_meanwhile_and_a_changed_one_is_found(dns, monkeypatch):
    await addresses_of(NAME)
    dns.is_open.clear()
    dns.answer = ["127.0.0.2"]
    assert await addresses_of(NAME) == ("127.0.0.1",)
    monkeypatch.setattr(host_names, "REFRESH_WAIT_S", 20)
    dns.is_open.set()
    assert await addresses_of(NAME) == ("127.0.0.2",)


async def test_an_address_outlasts_a_failing_name_server_but_not_its_name(dns, monkeypatch):
    monkeypatch.setattr(host_names, "REFRESH_WAIT_S", 20)
    await addresses_of(NAME)
    dns.answer = socket.gaierror(socket.EAI_AGAIN, "try again")
    assert await addresses_of(NAME) == ("127.0.0.1",)
    dns.answer = socket.gaierror(socket.EAI_NONAME, "not known")
    with pytest.raises(socket.gaierror, match="failed: not known"):
        await addresses_of(NAME)


async def test_replication_and_forwarding_connect_while_the_name_server_hangs(dns):
    def answer(_, writer):
        writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        writer.write_eof()
        writers.append(writer)

    writers = []
    server = await asyncio.start_server(answer, await addresses_to_bind(NAME), 0)
    port = server.sockets[0].getsockname()[1]
    dns.is_open.clear()
    connection = await leader_connection.open_connection(Endpoint(NAME, port), client_id="c", leader_id=1, tls=None)
    connection.close()
    connector = aiohttp.TCPConnector(resolver=NodeResolver(), use_dns_cache=False)
    async with aiohttp.ClientSession(connector=connector) as session, session.get(f"http://{NAME}:{port}") as response:
        assert response.status == 204
    for writer in writers:
        writer.close()
    server.close()


async def test_a_port_refuses_only_if_it_does_at_every_address_of_its_name(dns):
    dns.answer = ["127.0.0.2", "127.0.0.1"]
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        assert not await host_names.refuses(NAME, port, timeout_s=20)
    assert await host_names.refuses(NAME, port, timeout_s=20)
    dns.answer = socket.gaierror(socket.EAI_NONAME, "no such name")
    assert not await host_names.refuses("other.test", port, timeout_s=20)
