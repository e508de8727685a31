"""A connection that arrives while a port closes is refused or reaches its protocol."""

import asyncio
import socket

import pytest

from runtime.sockets.closing_ports import close_port


@pytest.mark.parametrize("iterations", range(4))
async def test_each_accepted_socket_reaches_its_protocol(iterations):
    loop, accepted, lost = asyncio.get_running_loop(), [], []

    class Closer(asyncio.Protocol):
        def __init__(self):
            accepted.append(self)

        def connection_made(self, transport):
            transport.abort()

        def connection_lost(self, _):
            lost.append(self)

    server = await loop.create_server(Closer, "127.0.0.1", 0)
    with socket.create_connection(server.sockets[0].getsockname()):
        for _ in range(iterations):
            await asyncio.sleep(0)
        close_port(server)
        close_port(server)
        for _ in range(5):
            await asyncio.sleep(0)
    assert not server.sockets
    assert lost == accepted
    assert accepted or iterations < 2
