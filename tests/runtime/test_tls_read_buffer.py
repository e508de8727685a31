"""The TLS connections of a thread share one read buffer, and still get only their own bytes."""

import asyncio
import asyncio.sslproto
import random
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest

from cli.security.authority import Authority
from runtime.tls.read_buffer import share_read_buffers
from tests.waiting import until


@pytest.fixture(autouse=True)
def usual_protocol(monkeypatch):
    """Undo the sharing before and after the test. Other tests of this process may have turned it on."""
    usual = next(kind for kind in asyncio.sslproto.SSLProtocol.__mro__ if kind.__module__ == "asyncio.sslproto")
    monkeypatch.setattr(asyncio.sslproto, "SSLProtocol", usual)


async def echo_through_tls(pem_file, seed):
    """Send different bytes over several connections at once, and return the read buffers of all their ends."""
    server_side, client_side = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server_side.load_cert_chain(pem_file)
    client_side.load_verify_locations(pem_file)
    buffers = []

    async def echo(reader, writer):
        buffers.append(writer.transport._ssl_protocol.get_buffer(-1))
        writer.transport.pause_reading()  # so the other connections read while this one has bytes to decrypt
        await until(lambda: writer.transport.get_read_buffer_size() > 50_000 or len(reader._buffer) > 400_000)
        writer.transport.resume_reading()
        while piece := await reader.read(50_000):
            writer.write(piece)
        writer.close()

    async def ask(port, sent):
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client_side)
        buffers.append(writer.transport._ssl_protocol.get_buffer(-1))
        writer.write(sent)
        is_same = sent == await reader.readexactly(len(sent))
        writer.close()
        await writer.wait_closed()
        assert is_same

    async with await asyncio.start_server(echo, "127.0.0.1", 0, ssl=server_side) as server:
        port, rng = server.sockets[0].getsockname()[1], random.Random(seed)
        await asyncio.gather(*(ask(port, rng.randbytes(600_000)) for _ in range(4)))
    return buffers


@pytest.mark.ci
def test_connections_share_one_buffer_in_each_thread_and_get_their_own_bytes(tmp_path):
    pem_file = tmp_path / "node.pem"
    pem_file.write_bytes(b"".join(Authority.create("test").certify_node(1, ["127.0.0.1"])))
    share_read_buffers()
    with ThreadPoolExecutor(1) as other_thread:
        there = other_thread.submit(asyncio.run, echo_through_tls(pem_file, 1))
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:  # `run` would unset this thread's loop
            here = runner.run(echo_through_tls(pem_file, 2))
    assert [1, 1, 2] == [len(set(map(id, buffers))) for buffers in (here, there.result(), here + there.result())]


@pytest.mark.ci
async def test_openssl_buffers_never_hold_more_than_about_one_record(tmp_path, monkeypatch):
    sizes, bios, new_bio = [], [], ssl.MemoryBIO

    def measured(operation):
        def run(*arguments):
            sizes.extend(bio.pending for bio in bios)
            result = operation(*arguments)
            sizes.extend(bio.pending for bio in bios)
            return result

        return run

    monkeypatch.setattr(ssl, "MemoryBIO", lambda: bios.append(new_bio()) or bios[-1])
    for name in ("read", "write"):
        monkeypatch.setattr(ssl.SSLObject, name, measured(getattr(ssl.SSLObject, name)))
    pem_file = tmp_path / "node.pem"
    pem_file.write_bytes(b"".join(Authority.create("test").certify_node(1, ["127.0.0.1"])))
    share_read_buffers()
    await echo_through_tls(pem_file, 3)
    assert 16_384 < max(sizes) < 18_000


def test_sharing_does_nothing_in_a_python_without_the_private_names(monkeypatch):
    class Renamed:
        def __init__(self):
            self._ssl_buffer = bytearray(1)

    monkeypatch.setattr(asyncio.sslproto, "SSLProtocol", Renamed)
    share_read_buffers()
    assert asyncio.sslproto.SSLProtocol()._ssl_buffer is not asyncio.sslproto.SSLProtocol()._ssl_buffer
    monkeypatch.delattr(asyncio.sslproto, "SSLProtocol")
    share_read_buffers()
    assert not hasattr(asyncio.sslproto, "SSLProtocol")
