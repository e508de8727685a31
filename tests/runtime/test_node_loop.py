"""A node's loop knows its iterations, and accepts connections through the queue of clients' work (L9)."""

import asyncio
import contextlib
import socket
import sys
import threading

import pytest

from runtime.background import node_loop
from runtime.background.client_threads import in_thread
from runtime.background.node_loop import NodeLoop
from runtime.background.tasks import Tasks, raise_bug
from runtime.background.work_queue import ITERATION_S, WorkQueue
from runtime.sockets import acceptor
from runtime.sockets.acceptor import Acceptor, Refusals
from runtime.sockets.closing_ports import close_port
from tests.api.slow_reader import client_tls, server_tls
from tests.runtime.held_queue import held
from tests.waiting import until

BROKER = "10.0.0.2"
REFUSALS = Refusals(lambda _: b"429", is_exempt=lambda received: b"webhook" in received)


@pytest.fixture
def loop():
    with contextlib.closing(NodeLoop()) as made:
        yield made


def test_each_iteration_gets_a_new_deadline(loop):
    async def deadlines():
        before = loop.work_queue.iteration_deadline_s
        await asyncio.sleep(0)
        assert before < loop.work_queue.iteration_deadline_s == loop.iterations.began_s + ITERATION_S

    loop.run_until_complete(deadlines())


def test_work_counts_as_busy_and_as_a_delay_but_waiting_does_not(loop, monkeypatch):
    now_s, delays = [loop.iterations.began_s], []
    monkeypatch.setattr(node_loop, "perf_counter", lambda: now_s[0])
    monkeypatch.setattr(node_loop, "_select", lambda _, timeout: now_s.insert(0, now_s[0] + timeout) or [])
    loop.iterations.on_delay = delays.append
    loop.iterations.select(5.0)
    now_s[0] += 0.4
    loop.iterations.select(0.0)
    assert pytest.approx(loop.iterations.busy_s) == 0.4
    assert pytest.approx(delays, abs=1e-6) == [0.0, 0.3]


def test_an_iteration_reads_few_sockets_and_each_socket_gets_its_chance(loop):
    with contextlib.ExitStack() as stack:
        for _ in range(150):
            ours, theirs = map(stack.enter_context, socket.socketpair())
            theirs.send(b"x")
            loop.add_reader(ours, print)
            stack.callback(loop.remove_reader, ours)
        chosen = [{key.fd for key, _ in loop.iterations.select(0)} for _ in range(3)]
    assert list(map(len, chosen)) == [node_loop.SOCKETS_AT_ONCE] * 3
    assert len(set().union(*chosen)) == 150


def test_clients_share_one_thread_for_computations_which_delays_no_check_of_a_batch(loop):
    may_end = threading.Event()

    def compute():
        assert may_end.wait(60)
        return threading.current_thread()

    async def run():
        computing = asyncio.gather(*(in_thread(compute) for _ in range(20)))
        await until(lambda: loop.computation_thread.slots.has_waiters)
        await in_thread(may_end.set, is_batch_check=True)
        return set(await computing)

    (thread,) = loop.run_until_complete(run())
    assert loop.work_queue.take_usage().awaited == "other long computations"
    loop.close()
    assert not thread.is_alive()


class Port:
    """A server behind an `Acceptor`, which notes the first bytes of each connection that it opens."""

    def __init__(self):
        self.queue, self.tasks, self.room = WorkQueue(), Tasks(raise_bug), 1000
        self.acceptor = Acceptor(self.queue, self.tasks, room=lambda: self.room, broker_addresses=lambda: {BROKER})
        self.served, self.clients = [], []

    async def listen(self, **tls):
        served = self.served

        class Serves(asyncio.Protocol):
            def connection_made(self, transport):
                self.transport = transport

            def data_received(self, data):
                served.append(data)
                self.transport.close()

        return await self.acceptor.create_server(Serves, "127.0.0.1", 0, backlog=500, refusals=REFUSALS, **tls)

    def connect(self, server, request):
        """Connect and send without letting the loop run."""
        self.clients.append(client := socket.create_connection(server.sockets[0].getsockname(), timeout=30))
        client.send(request)
        return client


@pytest.fixture
async def port(monkeypatch):
    monkeypatch.setattr(acceptor, "REQUEST_WAIT_S", 600.0)  # only a test makes a socket late, and no busy machine
    made = Port()
    made.server = await made.listen()
    yield made
    close_port(made.server)
    for client in made.clients:
        client.close()
    await until(lambda: not made.queue.is_in_use and not made.tasks.count)


async def test_a_lone_connection_does_not_wait(port):
    port.connect(port.server, b"GET /")
    with held(port.queue, is_crowded=False):
        await until(lambda: port.served)


@pytest.mark.ci
async def test_a_probe_does_not_wait_behind_a_storm_from_its_own_address(port):
    for _ in range(300):
        port.connect(port.server, b"POST /v3/records")
    port.connect(port.server, b"GET /healthz")
    await until(lambda: len(port.served) == 301)
    assert port.served.index(b"GET /healthz") < 150


async def test_a_storm_beyond_the_limit_loses_its_own_oldest_connections_with_a_refusal(port):
    port.room, other = 0, await port.listen()
    with held(port.queue, is_crowded=False) as hold:
        storm = [port.connect(port.server, b"POST /v3/records") for _ in range(100)]
        while not port.queue.refusals_count:
            await hold.serve_once()
        port.connect(other, b"GET /healthz")
    await until(lambda: len(port.served) + port.queue.refusals_count == 101)
    close_port(other)
    assert b"GET /healthz" in port.served
    # The loop must keep running, because it closes a served connection only in its next iteration.
    responses = [await asyncio.to_thread(client.recv, 10) for client in storm]
    assert 0 < port.queue.refusals_count == responses.count(b"429")


@pytest.mark.ci
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells that a client has closed")
async def test_in_a_storm_clients_that_have_gone_are_not_served(port):
    for _ in range(300):
        port.connect(port.server, b"POST /v3/records").close()
    port.connect(port.server, b"GET /healthz")
    await until(lambda: b"GET /healthz" in port.served and not port.queue.is_in_use)
    assert len(port.served) < 150


async def test_a_small_group_of_sockets_loses_none_to_a_flood_at_the_limit(port):
    port.room = 0
    with held(port.queue, is_crowded=False):
        for request in [b"POST /v3/records"] * 40 + [b"GET /healthz"] * 3 + [b"POST /v3/records"] * 40:
            port.connect(port.server, request)
        await until(lambda: port.queue.refusals_count == 83 - 1 - acceptor.WAITING_MIN)
    await until(lambda: port.served.count(b"GET /healthz") == 3)


async def test_connections_that_wait_when_the_port_closes_are_refused(port):
    with held(port.queue, is_crowded=False):
        waiting = [port.connect(port.server, b"GET /") for _ in range(5)][1:]
        await until(lambda: port.served)
        close_port(port.server)
        await asyncio.sleep(0)
    await until(lambda: not port.queue.is_in_use)
    assert [client.recv(10) for client in waiting] == [b"429"] * 4


@pytest.mark.parametrize(
    ("hosts", "other"),
    [(120, (BROKER, b"POST /v3/broker")), (120, ("10.0.0.9", b"GET /healthz")), (9, ("10.0.0.9", b"POST /v3/small"))],
)
async def test_another_client_gets_through_a_storm_from_many_addresses(port, monkeypatch, hosts, other):
    """It arrives in the middle, so that neither the oldest nor the newest socket first would help it."""
    clients = [(f"10.1.0.{min(number, hosts)}", b"POST /v3/records") for number in range(120)]
    clients.insert(60, other)
    addresses, accept = iter(clients), socket.socket.accept
    monkeypatch.setattr(socket.socket, "accept", lambda sock: (accept(sock)[0], (next(addresses)[0], 0)))
    for _, request in clients:
        port.connect(port.server, request)
    await until(lambda: len(port.served) == len(clients))
    assert other[1] in port.served[:40]
    assert not port.acceptor._by_address


async def test_a_connection_that_has_waited_too_long_is_refused_unless_it_is_exempt(port):
    with held(port.queue, is_crowded=False) as hold:
        _, late, _ = [port.connect(port.server, one) for one in (b"GET /", b"POST /v3/records", b"POST /v3/webhook")]
        await until(lambda: port.served)
        while hold.waiting_count:
            hold.pass_time(acceptor.REQUEST_WAIT_S + 1)
            await hold.serve_once()
    assert late.recv(10) == b"429"
    await until(lambda: b"POST /v3/webhook" in port.served)


async def test_late_webhooks_are_served_although_the_room_has_shrunk_meanwhile(port):
    with held(port.queue, is_crowded=False) as hold:
        for _ in range(50):
            port.connect(port.server, b"POST /v3/webhook")
        await until(lambda: port.served)
        port.room = 40
        hold.pass_time(acceptor.REQUEST_WAIT_S + 1)
        await hold.serve_all()
    await until(lambda: len(port.served) == 50)


async def test_the_handshake_of_a_late_tls_hello_waits_in_the_queue(port, tmp_path):
    server = await port.listen(tls=server_tls(tmp_path))
    with held(port.queue, is_crowded=False) as hold:
        client = port.connect(server, b"")
        await until(lambda: port.tasks.count)
        opening = asyncio.create_task(asyncio.to_thread(client_tls().wrap_socket, client, server_hostname="127.0.0.1"))
        await until(lambda: hold.waiting_count)
    with await opening as secure:
        secure.send(b"GET /")
        await until(lambda: port.served)
        await asyncio.to_thread(secure.unwrap)
    close_port(server)


async def test_a_tls_client_that_sends_no_hello_is_disconnected(port, tmp_path):
    server = await port.listen(tls=server_tls(tmp_path), handshake_timeout_s=0.01)
    assert await asyncio.to_thread(port.connect(server, b"").recv, 1) == b""
    close_port(server)
