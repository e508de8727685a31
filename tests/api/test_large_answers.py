"""A large answer is read and sent over several iterations of the loop, for Kafka and HTTP clients."""

import asyncio
from itertools import pairwise
from types import SimpleNamespace

import pytest
from aiohttp import web

from api.http.protocol import sending
from api.http.protocol.in_flight import HttpBytesInFlight, count_request_bytes
from api.http.reads import many_partitions
from api.http.reads.isolation import READ_COMMITTED
from api.http.reads.leader_reads import Batches, RecordsLeft
from api.http.reads.many_partitions import Position, ReadLimits, read_available
from api.kafka.flow import outgoing
from api.kafka.flow.bytes_in_flight import KafkaBytesInFlight
from api.kafka.flow.outgoing import WRITE_BYTES_MAX, OutgoingAnswers
from broker.steps import STEP_BYTES
from metadata.integers import MAX_INT32

MIB = 1 << 20


class EagerTransport(asyncio.Transport):
    """The connection of a client that takes every byte at once."""

    def __init__(self, *, is_direct):
        super().__init__({"socket": SimpleNamespace(fileno=lambda: -1)} if is_direct else {})
        self.taken = bytearray()
        self.is_closed = False

    def write(self, data):
        assert not self.is_closed
        self.taken += data

    def writev(self, _, buffers):
        self.write(data := b"".join(buffers))
        return len(data)

    def close(self):
        self.is_closed = True

    def is_closing(self):
        return self.is_closed

    def get_write_buffer_size(self):
        return 0


async def growth_by_iteration(size, is_done) -> list[int]:
    """Return by how much `size()` has grown so far, and in each further iteration until `is_done()`."""
    sizes = [0, size()]
    while not is_done():
        assert len(sizes) < 1000
        await asyncio.sleep(0)
        sizes.append(size())
    return [after - before for before, after in pairwise(sizes)]


@pytest.mark.parametrize("is_direct", [True, False], ids=["plain", "TLS"])
async def test_a_kafka_client_that_reads_fast_gets_its_answers_in_steps_and_in_order(monkeypatch, is_direct):
    transport, account = EagerTransport(is_direct=is_direct), KafkaBytesInFlight(256 * MIB)
    monkeypatch.setattr(outgoing, "os", transport)
    answers = OutgoingAnswers(transport, account, on_taken=lambda: None, client=pytest.fail)
    buffers = [bytes([number]) * size for number, size in enumerate([50, MIB] * 8)]
    answers.write(buffers)
    answers.write([b"the next answer"])
    answers.close()
    growth = await growth_by_iteration(lambda: len(transport.taken), transport.is_closing)
    assert max(growth) <= (WRITE_BYTES_MAX if is_direct else STEP_BYTES)
    assert transport.taken == b"".join(buffers) + b"the next answer"
    assert account.held_bytes == 0


async def test_an_http_client_that_reads_fast_gets_its_answer_in_steps():
    transport, body = EagerTransport(is_direct=False), bytes(range(256)) * (MIB // 32)

    class Response(web.Response):
        async def prepare(self, _):
            pass

        async def write(self, data):
            transport.write(data)

        async def write_eof(self):
            transport.write(self.body or b"")

    task = asyncio.ensure_future(sending.send(SimpleNamespace(transport=transport, method="GET"), Response(body=body)))
    assert max(await growth_by_iteration(lambda: len(transport.taken), task.done)) == STEP_BYTES
    assert transport.taken == body


async def test_an_http_read_of_many_partitions_takes_steps_and_counts_its_bytes_meanwhile(monkeypatch):
    context, held = SimpleNamespace(in_flight=HttpBytesInFlight(256 * MIB)), []
    count_request_bytes(context.in_flight)

    async def fetch(_context, _at, wanted, _deadline, **_):
        held.append(context.in_flight.answer_bytes)
        return Batches(bytes(wanted.max_bytes), 0, 1, 1, 0, 1, None, 1, committed_only=True)

    monkeypatch.setattr(many_partitions, "_fetch", fetch)
    positions = {index: Position(None, index, "earliest") for index in range(8)}
    limits, left = ReadLimits(8 * MIB, MAX_INT32, READ_COMMITTED), RecordsLeft(MAX_INT32)
    task = asyncio.ensure_future(read_available(context, positions, limits, left, lists_all=True))
    assert max(await growth_by_iteration(lambda: len(held), task.done)) == 1
    assert (held, context.in_flight.held_bytes) == ([index * MIB for index in range(8)], 0)
