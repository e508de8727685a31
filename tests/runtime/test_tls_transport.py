"""Our TLS layer behaves like that of asyncio, and no byte of one connection reaches another."""

import asyncio
import os
import random
import select
import socket
import ssl
from contextlib import suppress
from functools import partial

import pytest

from runtime.background.node_loop import NodeLoop
from runtime.sockets.unsent_bytes import unacknowledged_bytes
from runtime.tls.connections import create_server
from runtime.tls.transport import TlsTransport
from tests.kraft.peer_authority import Authority
from tests.runtime.tls_layers import HOST, asyncios, contexts_of, ours
from tests.waiting import until

SEED = os.environ.get("KRAFT_TEST_SEED", "0")


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("tls")).node(HOST)


BOTH_LAYERS = pytest.mark.parametrize("layer", [ours, asyncios])


class End(asyncio.BaseProtocol):
    """Records what it is told, and pauses after a read with the probability `pauses`."""

    def __init__(self, chance=None, pauses=0.0):
        self.chance = chance or random.Random(SEED)
        self.pauses = pauses
        self.received = bytearray()
        self.events = []
        self.is_full = False
        self.is_paused = False
        self.lost = asyncio.get_running_loop().create_future()

    def connection_made(self, transport):
        self.transport = transport
        self.events.append("made")

    def on_bytes(self, data):
        assert self.events == ["made"]
        assert not self.is_paused or not isinstance(self.transport, TlsTransport)  # asyncio's may deliver once more
        self.received += data
        if self.chance.random() < self.pauses:
            self.is_paused = True
            self.transport.pause_reading()
            self.resume_after(self.chance.randrange(1, 5))

    def resume_after(self, iterations):
        if iterations:
            asyncio.get_running_loop().call_soon(self.resume_after, iterations - 1)
        elif not self.lost.done():
            self.is_paused = False
            self.transport.resume_reading()

    def eof_received(self):
        self.events.append("end")

    def pause_writing(self):
        self.is_full = True

    def resume_writing(self):
        self.is_full = False

    def connection_lost(self, error):
        self.lost.set_result(error)


class CopyingEnd(End, asyncio.Protocol):
    def data_received(self, data):
        self.on_bytes(data)


class BufferedEnd(End, asyncio.BufferedProtocol):
    def get_buffer(self, _):
        self.space = memoryview(bytearray(self.chance.choice([1, 100, 16_384, 20_000, 300_000])))
        return self.space

    def buffer_updated(self, count):
        self.on_bytes(self.space[:count])


class Link:
    """Relays the bytes between the sockets `near` and `far` in random parts."""

    def __init__(self, chance):
        self.near, self.to_near = socket.socketpair()
        self.far, self.to_far = socket.socketpair()
        self.to_near.settimeout(0)
        self.to_far.settimeout(0)
        self.bytes_until_cut = 2**62
        directions = (self.to_near, self.to_far), (self.to_far, self.to_near)
        self.relays = [asyncio.create_task(self.relay(*sockets, chance)) for sockets in directions]

    async def relay(self, source, target, chance):
        loop = asyncio.get_running_loop()
        with suppress(OSError):
            while data := await loop.sock_recv(source, chance.choice([1, 4, 5, 700, 16_406, 100_000])):
                if target is self.to_near:
                    data = data[: self.bytes_until_cut]
                    self.bytes_until_cut -= len(data)
                await loop.sock_sendall(target, data)
                await asyncio.sleep(0)
                if not self.bytes_until_cut:
                    break
        with suppress(OSError):
            target.shutdown(socket.SHUT_WR)


@pytest.fixture
async def connect(files):
    """`connect(layer, near, far)` connects two protocols. `near` uses the layer, and `far` uses that of asyncio."""
    links = []
    ends = []

    async def connect_ends(layer, near, far, *, near_is_server=True, version=ssl.TLSVersion.TLSv1_3):
        link = Link(near.chance)
        links.append(link)
        server, client = contexts_of(files, version)
        roles = [(server, None), (client, HOST)]
        near_role, far_role = roles if near_is_server else reversed(roles)
        await asyncio.gather(layer(link.near, near, *near_role), asyncios(link.far, far, *far_role))
        ends.extend((near, far))
        return link

    yield connect_ends
    for end in ends:
        if not end.lost.done():
            end.transport.abort()
        await end.lost
    for link in links:
        await asyncio.gather(*link.relays)
        link.to_near.close()
        link.to_far.close()


async def send(end, chance):
    """Write random bytes in random parts, and return them."""
    sent = bytearray()
    for _ in range(8):
        data = chance.randbytes(chance.choice([0, 1, 300, 16_384, 16_385, 140_000]))
        end.transport.write(chance.choice([bytes, bytearray, memoryview])(data))
        sent += data
        await asyncio.sleep(0)
        await until(lambda: not end.is_full)
    return sent


@pytest.mark.sampled(4, rest="regression")
@BOTH_LAYERS
@pytest.mark.parametrize("number", range(30))
async def test_connections_get_exactly_their_own_bytes_with_any_splits_and_pauses(connect, layer, number):
    async def converse(chance):
        near = chance.choice([CopyingEnd, BufferedEnd])(chance, pauses=chance.choice([0, 0.3, 1]))
        far = CopyingEnd(chance, pauses=chance.choice([0, 0.5]))
        version = chance.choice([ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
        await connect(layer, near, far, near_is_server=chance.random() < 0.5, version=version)
        assert (("commonName", HOST),) in near.transport.get_extra_info("peercert")["subject"]
        from_near, from_far = await asyncio.gather(send(near, chance), send(far, chance))
        await until(lambda: len(near.received) >= len(from_far) and len(far.received) >= len(from_near))
        assert (near.received, far.received) == (from_far, from_near)
        far.transport.close()
        assert await near.lost is None
        assert near.events == ["made", "end"]

    await asyncio.gather(*(converse(random.Random(f"{SEED} {number} {index}")) for index in range(3)))


@pytest.mark.parametrize("kind", [CopyingEnd, BufferedEnd])
async def test_a_reader_that_pauses_gets_all_bytes_before_the_end(connect, kind):
    near = kind(pauses=1)
    far = CopyingEnd()
    await connect(ours, near, far)
    data = near.chance.randbytes(100_000)
    far.transport.write(data)
    far.transport.close()
    assert await near.lost is None
    assert (near.received, near.events) == (data, ["made", "end"])


@BOTH_LAYERS
async def test_a_slow_reader_pauses_the_writer_and_gets_what_was_unsent_at_the_close(connect, layer):
    near = CopyingEnd()
    far = CopyingEnd()
    await connect(layer, near, far)
    far.transport.pause_reading()
    data = near.chance.randbytes(1_000_000)
    near.transport.write(data)
    near.transport.write(data)
    assert near.is_full
    assert near.transport.get_write_buffer_size() >= len(data)
    near.transport.close()
    far.transport.resume_reading()
    await far.lost
    assert (far.received, far.events) == (2 * data, ["made", "end"])


@pytest.mark.parametrize("closes_at_resume", [True, False])
async def test_a_protocol_may_close_when_it_resumes_and_abort_when_it_is_lost(connect, closes_at_resume):
    class Closing(CopyingEnd):
        def resume_writing(self):
            self.transport.close()

        def connection_lost(self, error):
            self.transport.abort()
            super().connection_lost(error)

    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    near = Closing()
    far = CopyingEnd()
    await connect(ours, near, far)
    near.transport.set_write_buffer_limits(0)
    near.transport.write(bytes(500_000))
    if not closes_at_resume:
        near.transport.close()
    await asyncio.gather(near.lost, far.lost)
    assert (len(far.received), errors) == (500_000, [])


async def test_a_clients_close_ends_although_the_server_reads_nothing(connect, monkeypatch):
    monkeypatch.setattr("runtime.tls.transport.CLOSE_TIMEOUT_S", 0)
    near = CopyingEnd()
    far = CopyingEnd()
    await connect(ours, near, far, near_is_server=False)
    far.transport.pause_reading()
    near.transport.write(bytes(4 << 20))
    near.transport.close()
    assert await near.lost is None


@BOTH_LAYERS
@pytest.mark.parametrize("cut", [1, 5, 121, 122, 127, 243])
async def test_a_cut_stream_ends_after_its_last_whole_record(connect, layer, cut):
    near = CopyingEnd()
    far = CopyingEnd()
    link = await connect(layer, near, far)
    link.bytes_until_cut = cut
    far.transport.write(b"a" * 100)  # a record of TLS 1.3 adds 22 bytes
    far.transport.write(b"b" * 100)
    await near.lost
    assert (near.received, near.events) == (b"a" * 100 * (cut // 122), ["made", "end"])


@BOTH_LAYERS
@pytest.mark.parametrize("name", [None, HOST])
@pytest.mark.parametrize(
    ("sent", "error"),
    [(b"\x16\x03\x03\x01", ConnectionAbortedError), (b"GET / HTTP/1.1\r\n", ssl.SSLError), (b"", ConnectionResetError)],
    ids=["stalls", "is no TLS", "ends"],
)
async def test_a_failed_handshake_never_reaches_the_protocol(files, layer, name, sent, error):
    server, client = contexts_of(files)
    end = CopyingEnd()
    near, far = socket.socketpair()
    with far:
        if sent:
            far.send(sent)
        else:
            far.shutdown(socket.SHUT_WR)
        with pytest.raises(error):
            await layer(near, end, client if name else server, name, 0.01 if error is ConnectionAbortedError else 60)
        await until(lambda: near.fileno() < 0)
    assert end.events == []


async def test_a_cancelled_handshake_closes_its_socket(files):
    near, far = socket.socketpair()
    with far:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(ours(near, CopyingEnd(), contexts_of(files)[1], HOST), 0.01)
        await until(lambda: near.fileno() < 0)


@pytest.mark.parametrize("place", ["record", "read", "write", "unwrap", "get_buffer", "buffer_updated"])
async def test_a_failure_of_one_connection_leaves_no_byte_for_the_next(connect, place):
    asyncio.get_running_loop().set_exception_handler(lambda *_: None)
    failing, its_peer, sound, sound_peer = (BufferedEnd() for _ in range(4))
    link = await connect(ours, failing, its_peer)
    await connect(ours, sound, sound_peer)
    if place == "record":
        link.to_near.send(2 * (b"\x17\x03\x03\x00\x20" + bytes(32)))
    else:
        owner = failing if "buffer" in place else failing.transport.get_extra_info("ssl_object")
        call = getattr(owner, place)

        def call_and_fail(*arguments):
            with suppress(ssl.SSLError):
                if place != "read":  # so that the received bytes are still in the shared buffer
                    call(*arguments)
            raise MemoryError

        setattr(owner, place, call_and_fail)
    if place in ("write", "unwrap"):
        with pytest.raises(MemoryError):
            failing.transport.write(b"secret") if place == "write" else failing.transport.close()
    else:
        its_peer.transport.write(b"secret" * 10_000)
        assert isinstance(await failing.lost, ssl.SSLError if place == "record" else MemoryError)
    sound.transport.write(b"out")
    sound_peer.transport.write(b"in")
    await until(lambda: (sound.received, sound_peer.received) == (b"in", b"out"))


async def test_no_connection_uses_the_buffers_during_the_call_of_another(connect):
    """A finalizer can run at any moment."""
    reading, its_peer, other = (CopyingEnd() for _ in range(3))
    await connect(ours, reading, its_peer)
    await connect(ours, other, CopyingEnd())
    tls = reading.transport.get_extra_info("ssl_object")

    def interrupted_read(*arguments):
        del tls.read
        with pytest.raises(AssertionError, match="another connection"):
            other.transport.write(b"x")
        other.transport.close()
        return tls.read(*arguments)

    tls.read = interrupted_read
    its_peer.transport.write(b"own")
    await until(lambda: reading.received == b"own")
    assert await other.lost is None


def test_the_loop_of_a_node_uses_the_layer_for_libraries_and_checks_the_host_name(files):
    async def scenario():
        server_tls, client_tls = contexts_of(files)
        served = CopyingEnd()
        async with await create_server(lambda: served, "127.0.0.1", 0, tls=server_tls) as server:
            address = server.sockets[0].getsockname()
            dial = partial(asyncio.get_running_loop().create_connection, CopyingEnd, *address, ssl=client_tls)
            with pytest.raises(ssl.SSLCertVerificationError, match="mismatch"):
                await dial(server_hostname="another")
            transport, end = await dial(server_hostname=HOST, ssl_shutdown_timeout=1)
            assert isinstance(transport, TlsTransport)
            transport.write(bytes(8 << 20))
            assert unacknowledged_bytes(transport) > 0
            await until(lambda: len(served.received) == 8 << 20 and not unacknowledged_bytes(transport))
            transport.close()
            transport.close()  # as aiohttp does
            await asyncio.gather(end.lost, served.lost)
            assert (transport.get_write_buffer_size(), unacknowledged_bytes(transport)) == (0, 0)

    with asyncio.Runner(loop_factory=NodeLoop) as runner:
        runner.run(scenario())


async def test_a_read_brings_at_most_max_size_and_the_rest_of_one_record(connect):
    near = CopyingEnd()
    far = CopyingEnd()
    sizes = []
    near.on_bytes = lambda data: sizes.append(len(data))
    link = await connect(ours, near, far)
    near.transport.max_size = 20_000
    near.transport.pause_reading()
    far.transport.write(bytes(1_000_000))
    await until(lambda: select.select([link.near], [], [], 0)[0])
    await until(lambda: len(link.near.recv(100_000, socket.MSG_PEEK)) > 50_000)
    near.transport.resume_reading()
    await until(lambda: sum(sizes) == 1_000_000)
    assert max(sizes) <= 20_000 + 16_384
