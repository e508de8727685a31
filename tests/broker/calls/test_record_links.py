"""Record links: each call has its own reply, deadline and cancellation, and none of them closes the link (S15)."""

import asyncio
from types import SimpleNamespace

import pytest

from broker.calls import record_links
from broker.calls.messages import BrokerCall
from broker.calls.record_links import NoLinkError, RecordLinks
from broker.errors import OutcomeUnknownError
from runtime.background.tasks import Tasks
from tests.broker.stand_in_node import stand_in_node
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.frames import ReceiveBuffers

LARGE = bytes(24 << 20)
"""More than the kernel's buffers take."""


class Echo(BrokerCall[bytes], frozen=True):
    data: bytes


class Pair:
    """The links of broker 1, and broker 2 behind a listener that needs no login."""

    def __init__(self):
        self.broker = SimpleNamespace(broker_id=2, epoch=5)
        self.broker.in_service = False  # so that no detour is tried
        self.bugs, self.opened, self.accepted, self.begun, self.cancelled = [], [], [], [], []
        self.is_reachable, self.backlog_bytes = True, 0
        self.links, self.callee = (
            RecordLinks(stand_in_node(broker_id=one, tasks=Tasks(self.bugs.append)), ReceiveBuffers(0), self._connect)
            for one in (1, 2)
        )
        self.callee.incoming.serve(Echo, self._echo)
        self.callee.incoming.on_backlog_change = self._count

    def call(self, data, timeout_s=60.0):
        return asyncio.ensure_future(self.links.call(self.broker, Echo(data), timeout_s=timeout_s))

    def _count(self, change):
        self.backlog_bytes += change

    async def _connect(self, _broker_id):
        if not self.is_reachable:
            raise ConnectionRefusedError("it is away")
        transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, "127.0.0.1", self.port)
        self.opened.append(transport)
        return transport

    def protocol(self):
        return SimpleNamespace(connection_made=self._accept)

    def _accept(self, transport):
        self.accepted.append(transport)
        self.callee.incoming.accept(transport)

    async def _echo(self, call):
        self.begun.append(call.data[:10])
        if call.data == b"refuse":
            raise RefusedError(ErrorCode.INVALID_REQUEST, "as asked")
        if call.data == b"wait":
            try:
                await asyncio.Event().wait()
            finally:
                self.cancelled.append(call.data)
        return LARGE if call.data == b"large" else call.data


@pytest.fixture
async def pair():
    made = Pair()
    server = await asyncio.get_running_loop().create_server(made.protocol, "127.0.0.1", 0)
    made.port = server.sockets[0].getsockname()[1]
    yield made
    await made.links.close()
    await made.callee.close()
    server.close()
    assert made.bugs == []


async def test_the_calls_of_one_iteration_are_one_write_each_way(pair, monkeypatch):
    await pair.call(b"first")
    writes = []
    for transport in (*pair.opened, *pair.accepted):
        monkeypatch.setattr(transport, "write", lambda data, write=transport.write: writes.append(write(data)))
    sent = [b"%d" % number for number in range(50)]
    assert await asyncio.gather(*map(pair.call, sent)) == sent
    assert len(writes) == 2


async def test_a_deadline_a_cancellation_and_a_refusal_end_their_own_call_only(pair):
    waiting, cancelled = pair.call(b"wait"), pair.call(b"wait")
    await until(lambda: len(pair.begun) == 2)
    with pytest.raises(OutcomeUnknownError, match="did not respond"):
        await pair.call(b"wait", timeout_s=0.05)
    cancelled.cancel()
    with pytest.raises(RefusedError, match="as asked"):
        await pair.call(b"refuse")
    await until(lambda: len(pair.begun) - 2 == len(pair.cancelled) > 0)
    assert (await pair.call(b"on"), len(pair.opened)) == (b"on", 1)
    assert not waiting.done()
    pair.accepted[0].abort()
    with pytest.raises(OutcomeUnknownError, match="was lost"):
        await waiting
    assert (await pair.call(b"again"), len(pair.opened)) == (b"again", 2)


async def test_a_call_that_cannot_be_encoded_leaves_nothing_on_the_link(pair):
    await pair.call(b"first")
    answers = await asyncio.gather(*map(pair.call, (b"a", "\udcff", b"b")), return_exceptions=True)
    assert list(map(type, answers)) == [bytes, NoLinkError, bytes]


@pytest.mark.ci
async def test_a_call_that_a_broker_does_not_read_holds_back_the_next_which_is_never_sent(pair):
    await pair.call(b"first")
    pair.accepted[0].pause_reading()
    large = pair.call(LARGE)
    await until(pair.opened[0].get_write_buffer_size)
    with pytest.raises(RefusedError, match="no further request"):
        await pair.call(b"late", timeout_s=0.05)
    following = pair.call(b"patient")
    pair.accepted[0].resume_reading()
    assert (len(await large), await following) == (len(LARGE), b"patient")
    assert pair.begun == [b"first", LARGE[:10], b"patient"]


@pytest.mark.ci
async def test_replies_that_are_not_read_count_as_held_bytes_until_they_are_gone(pair):
    await pair.call(b"first")
    pair.opened[0].pause_reading()
    large = pair.call(b"large")
    await until(lambda: pair.backlog_bytes > 0)
    pair.opened[0].resume_reading()
    assert (len(await large), pair.backlog_bytes) == (len(LARGE), 0)


async def test_a_broker_that_is_away_gets_nothing(pair, monkeypatch):
    pair.is_reachable = False
    monkeypatch.setattr(record_links, "RECONNECT_S", 0.0)
    with pytest.raises(NoLinkError, match="it is away"):
        await pair.call(b"a")
    pair.is_reachable = True
    with pytest.raises(NoLinkError):
        await pair.call(b"not waiting for the next attempt")
    await pair.links._links[2]._connecting
    assert (await pair.call(b"b"), pair.begun) == (b"b", [b"b"])


async def test_a_broker_that_has_started_again_gets_a_new_connection(pair):
    waiting = pair.call(b"wait")
    await until(lambda: pair.begun)
    pair.broker.epoch += 1
    assert (await pair.call(b"a"), len(pair.opened)) == (b"a", 2)
    with pytest.raises(OutcomeUnknownError, match="started again"):
        await waiting


async def test_l6_calls_go_through_a_third_broker_while_their_own_link_does_not_open(pair, monkeypatch):
    """Broker 3 does not reach broker 2, but it reaches broker 1, which does."""
    monkeypatch.setattr(record_links, "DETOUR_AFTER_S", 0.0)
    pair.broker.in_service = True
    third = SimpleNamespace(**vars(pair.broker) | {"broker_id": 1})
    image = SimpleNamespace(brokers={1: third, 2: pair.broker})
    pair.links._node.image, loop = image, asyncio.get_running_loop()

    async def connect(broker_id):
        if broker_id == 2:
            raise ConnectionRefusedError("its link is blocked")
        return (await loop.create_connection(asyncio.Protocol, *server.sockets[0].getsockname()))[0]

    node = stand_in_node(broker_id=3, image=image, quorum=SimpleNamespace(connected_ids={1}))
    links = RecordLinks(node, ReceiveBuffers(0), connect)
    accepting = SimpleNamespace(connection_made=pair.links.incoming.accept)
    server = await loop.create_server(lambda: accepting, "127.0.0.1", 0)
    try:
        assert await links.call(pair.broker, Echo(b"hello"), timeout_s=60) == b"hello"
        with pytest.raises(RefusedError, match="as asked"):
            await links.call(pair.broker, Echo(b"refuse"), timeout_s=60)
        waiting = asyncio.ensure_future(links.call(pair.broker, Echo(b"wait"), timeout_s=60))
        await until(lambda: b"wait" in pair.begun)
        pair.is_reachable = False
        pair.accepted[0].abort()
        with pytest.raises(OutcomeUnknownError):  # S15: it has reached broker 2
            await waiting
        with pytest.raises(NoLinkError, match="its link is blocked"):
            await links.call(pair.broker, Echo(b"late"), timeout_s=60)
        assert pair.begun == [b"hello", b"refuse", b"wait"]
    finally:
        await links.close()
        server.close()
