"""A simulated connection fills and empties as asyncio's does, with real write-buffer marks."""

import asyncio
import os
from random import Random

import pytest

from runtime.tls.connections import create_server
from tests.simulation.harness.machines.network import Network
from tests.simulation.harness.machines.tls import PlainTls
from tests.simulation.harness.machines.virtual_loop import OsProcess, virtual_loop

PORT = 1
WINDOW_BYTES = 1_000


class Server(asyncio.Protocol):
    """Records the calls of its transport, and the size of the buffer at each."""

    def __init__(self):
        self.calls = []
        self.transport = None

    def connection_made(self, transport):
        self.transport = transport
        transport.set_write_buffer_limits(high=2_000, low=500)

    def pause_writing(self):
        self.calls.append(("pause", self.transport.get_write_buffer_size()))

    def resume_writing(self):
        self.calls.append(("resume", self.transport.get_write_buffer_size()))

    def connection_lost(self, error):
        self.calls.append(("lost", error))


class Client(asyncio.Protocol):
    def __init__(self):
        self.received = b""

    def data_received(self, data):
        self.received += data


class Connected:
    """A server and a client that does not read yet; each method runs in the process that owns the end."""

    def __init__(self, loop):
        self.loop = loop
        self.network = Network(loop, Random(0))
        self.server, self.client = Server(), Client()
        self.os_processes = OsProcess(1), OsProcess(2)

    async def begin(self, tls=None):
        listening = create_server(lambda: self.server, "", PORT, tls=tls)
        await self.loop.create_task(listening, context=self.os_processes[0].context)
        connecting = self.network.connect(lambda: self.client, "", PORT)
        self.reader, _ = await self.loop.create_task(connecting, context=self.os_processes[1].context)
        self.reader.pause_reading()
        self.reader.peer.window_bytes = WINDOW_BYTES
        await self.pass_time()

    async def pass_time(self):
        await asyncio.sleep(1)  # sleeps: virtual time

    async def write(self, data):
        self.os_processes[0].context.run(self.server.transport.write, data)
        await self.pass_time()

    async def read(self):
        self.os_processes[1].context.run(self.reader.resume_reading)
        await self.pass_time()


def run(scenario, **by):
    with virtual_loop() as loop:
        connected = Connected(loop)

        async def live():
            await connected.begin(**by)
            await scenario(connected)

        with connected.network.with_descriptors():
            loop.run_until_complete(live())


def test_bytes_that_the_kernel_does_not_take_stay_buffered_until_the_reader_resumes():
    async def scenario(connected):
        await connected.write(bytes(3_000))
        assert connected.server.calls == []
        assert connected.server.transport.get_write_buffer_size() == 2_000
        await connected.write(b"x")
        assert connected.server.calls == [("pause", 2_001)]
        await connected.read()
        assert connected.server.calls == [("pause", 2_001), ("resume", 1)]
        assert len(connected.client.received) == 3_001

    run(scenario)


def test_below_the_high_mark_the_server_is_not_paused():
    async def scenario(connected):
        await connected.write(bytes(2_500))
        await connected.read()
        assert connected.server.calls == []
        assert connected.server.transport.get_write_buffer_size() == 0

    run(scenario)


def test_a_close_waits_for_the_reader():
    async def scenario(connected):
        await connected.write(bytes(1_500))
        connected.os_processes[0].context.run(connected.server.transport.close)
        await connected.pass_time()
        assert connected.server.calls == []
        await connected.read()
        assert connected.server.calls == [("lost", None)]
        assert len(connected.client.received) == 1_500

    run(scenario)


def test_bytes_written_to_the_descriptor_overtake_what_lies_in_the_buffer():
    async def scenario(connected):
        descriptor = connected.server.transport.get_extra_info("socket").fileno()
        assert os.writev(descriptor, [b"a", b"bc"]) == 3
        await connected.write(b"-" * WINDOW_BYTES)
        with pytest.raises(BlockingIOError):
            os.writev(descriptor, [b"d"])
        connected.reader.peer.window_bytes += 1
        assert os.writev(descriptor, [b"de"]) == 1
        await connected.read()
        assert connected.client.received == b"abc" + b"-" * 997 + b"d---"

    run(scenario)


def test_over_tls_the_servers_marks_count_the_encrypted_bytes():
    async def scenario(connected):
        await connected.write(bytes(50_000))
        assert connected.server.transport.get_write_buffer_size() == 49_000
        await connected.read()
        assert connected.server.calls == [("pause", 49_000), ("resume", 0)]
        assert len(connected.client.received) == 50_000

    run(scenario, tls=PlainTls())
