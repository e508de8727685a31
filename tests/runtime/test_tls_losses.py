"""A connection may be lost at any step. Its protocol then gets its callbacks in an order that asyncio's TLS has too."""

import asyncio
import socket
import ssl
from contextlib import suppress

import aiohttp
import pytest
from aiohttp import web

from runtime.background.node_loop import NodeLoop
from tests.kraft.peer_authority import Authority
from tests.runtime.tls_layers import HOST, asyncios, contexts_of, ours
from tests.waiting import until

STEPS_MAX = 60
WAYS = pytest.mark.parametrize("way", ["reset", "end"])
VERSIONS = pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"])


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls")).node(HOST)


class FailingSocket(socket.socket):
    """A socket whose peer is gone from a chosen call on. Writes then fail, and reads fail or find the end."""

    @classmethod
    def pair(cls, steps, way):
        near, far = socket.socketpair()
        failing = cls(fileno=near.detach())
        failing.steps_left = steps
        failing.way = way
        return failing, far

    @property
    def has_failed(self):
        return self.steps_left < 0

    def send(self, data):
        self.steps_left -= 1
        if self.has_failed:
            raise BrokenPipeError
        return super().send(data)

    def sendmsg(self, buffers):
        return self.send(b"".join(buffers))

    def recv_into(self, buffer):
        self.steps_left -= 1
        if not self.has_failed:
            return super().recv_into(buffer)
        if self.way == "reset":
            raise ConnectionResetError
        return 0


class Talker(asyncio.Protocol):
    """Starts a task as aiohttp does, and exchanges two messages. It records its callbacks."""

    def __init__(self, *, begins):
        self.begins = begins
        self.events = []
        self.received_count = 0

    def connection_made(self, transport):
        self.transport = transport
        self.events.append("made")
        self.task = asyncio.create_task(self.begin())

    async def begin(self):
        self.events.append("task")
        if self.begins:
            self.transport.write(b"x")

    def data_received(self, data):
        self.events.append("data")
        self.received_count += len(data)
        if self.begins and self.received_count == 2:
            self.transport.close()
        else:
            self.transport.write(b"x")

    def eof_received(self):
        self.events.append("end")

    def connection_lost(self, _):
        self.events.append("lost")

    @property
    def order(self):
        """The callbacks without the data, whose place beside the task's first step depends on the packets."""
        assert "data" not in self.events[-1:]
        return tuple(event for event in self.events if event != "data")


async def at_each_step(way, converse):
    """Run `converse(near, far)` with a loss at the first step of `near`, then at the second, until no step is left."""
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    for steps in range(STEPS_MAX):
        near, far = FailingSocket.pair(steps, way)
        await converse(near, far)
        await until(lambda: near.fileno() < 0 and far.fileno() < 0, "both sockets are closed")  # noqa: B023 - it is awaited here
        await asyncio.sleep(0)  # asyncio's layer tells its protocol one iteration later
        assert errors == [], f"after {steps} steps"
        if not near.has_failed:
            assert steps >= 4
            return
    pytest.fail("the conversation does not end")


async def open_quietly(layer, sock, protocol, context, name):
    with suppress(OSError):
        await layer(sock, protocol, context, name)


@WAYS
@VERSIONS
@pytest.mark.parametrize("is_server", [True, False], ids=["server", "client"])
async def test_callbacks_come_in_an_order_that_asyncios_layer_has_too(files, is_server, version, way):
    server, client = contexts_of(files, version)
    roles = [(server, None), (client, HOST)]
    near_role, far_role = roles if is_server else reversed(roles)

    async def orders_of(layer):
        talkers = []

        async def converse(near, far):
            talkers.append(Talker(begins=not is_server))
            await asyncio.gather(
                open_quietly(layer, near, talkers[-1], *near_role),
                open_quietly(asyncios, far, Talker(begins=is_server), *far_role),
            )

        await at_each_step(way, converse)
        return {talker.order for talker in talkers}

    usual = {(), ("made", "task", "lost"), ("made", "task", "end", "lost")}
    assert await orders_of(asyncios) <= usual
    assert await orders_of(ours) <= usual


async def echo(request):
    return web.Response(body=await request.read())


def handler_of(errors):
    """Return aiohttp's protocol for one connection. The exception of its task is added to `errors`."""

    class Watched(web.RequestHandler):
        async def start(self):
            try:
                await super().start()
            except Exception as error:  # noqa: BLE001 - the test asserts that there is none
                errors.append(error)

    return Watched(web.Server(echo), loop=asyncio.get_running_loop(), access_log=None)


class OneSocket(aiohttp.BaseConnector):
    """Connects aiohttp's client over a given socket, with a given layer."""

    def __init__(self, layer, sock, context):
        super().__init__(force_close=True)
        self.open_layer = lambda protocol: layer(sock, protocol, context, HOST)

    async def _create_connection(self, *_):
        protocol = self._factory()
        await self.open_layer(protocol)
        return protocol


async def post(layer, sock, context):
    """Return the echo of a request, or None if the connection was lost."""
    async with aiohttp.ClientSession(connector=OneSocket(layer, sock, context)) as session:
        with suppress(aiohttp.ClientError, OSError):
            async with session.post(f"http://{HOST}/", data=b"hello") as response:
                return await response.read()
    return None


@WAYS
@VERSIONS
@pytest.mark.parametrize("is_server", [True, False], ids=["server", "client"])
def test_aiohttp_survives_a_loss_at_every_step(files, is_server, version, way):
    server, client = contexts_of(files, version)
    errors = []
    echoes = []

    async def converse(near, far):
        server_end, client_end = ((ours, near), (asyncios, far))[:: 1 if is_server else -1]
        serving = open_quietly(*server_end, handler_of(errors), server, None)
        _, echoed = await asyncio.gather(serving, post(*client_end, client))
        echoes.append(echoed)

    with asyncio.Runner(loop_factory=NodeLoop) as runner:
        runner.run(at_each_step(way, converse))
    assert errors == []
    assert set(echoes) == {None, b"hello"}
