"""Each network between nodes acts like a real one: a blocked direction is silent, and later delivers what it held.

The same sentences for proxies and for packets in namespaces. The latter where this runs in a network namespace of its
own: `test_namespaces.py` runs this file in one.
"""

import contextlib
import ctypes
import errno
import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from cli.local.ports import free_ports
from tests.faults.harness.cluster import LOOPBACK
from tests.faults.harness.network.links import Links
from tests.faults.harness.network.namespaces import Namespaces, has_own_network
from tests.faults.harness.network.network import setting
from tests.faults.harness.network.own_namespace import connected
from tests.waiting import wait_until

HERE, THERE, ELSEWHERE = 1, 2, 3
"""This process is node 1; the echo that it talks to counts as node 2."""
SILENCE_S = 0.3
ANSWERED_S = 30.0
ALL_AT_ONCE = 65536
CLONE_NEWNET = 0x40000000


class Proxied:
    """Both ends on one loopback."""

    def __init__(self, cluster: SimpleNamespace) -> None:
        self.network = Links(cluster, seed=7)

    def socket(self, _: int, kind: int = socket.SOCK_STREAM) -> socket.socket:
        return socket.socket(socket.AF_INET, kind)


class Spaced:
    """Each end in a namespace of its own: a socket is where it was made, whichever thread uses it."""

    def __init__(self, cluster: SimpleNamespace) -> None:
        self.network = Namespaces(cluster)

    def socket(self, node_id: int, kind: int = socket.SOCK_STREAM) -> socket.socket:
        made: list[socket.socket] = []

        def make() -> None:
            with Path(self.network.namespace(node_id).file).open("rb") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), CLONE_NEWNET) == 0
            made.append(socket.socket(socket.AF_INET, kind))

        thread = threading.Thread(target=make)  # only this thread is elsewhere
        thread.start()
        thread.join()
        return made[0]


class Wire:
    """Node 1's way to node 2."""

    def __init__(self, site: Proxied | Spaced, cluster: SimpleNamespace) -> None:
        self.site, self.network, self.nodes = site, site.network, cluster.nodes
        there = self.nodes[THERE]
        self.listener = site.socket(THERE)
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # else a connection's end is in the way
        self.listener.bind((there.host, int(setting(there, "http.listeners").rsplit(":", 1)[1])))
        self.listener.listen()
        self.thread = threading.Thread(target=self._serve, daemon=True)
        self.thread.start()
        listed = "advertised.http.listeners" if isinstance(site, Proxied) else "http.listeners"
        host, _, port = setting(there, listed).removeprefix("http://").rpartition(":")
        self.address = (host, int(port))
        self.connection = site.socket(HERE)
        self.connection.settimeout(ANSWERED_S)
        self.connection.connect(self.address)

    def say(self, text: bytes) -> None:
        self.connection.sendall(text)

    def receive(self, timeout_s: float = ANSWERED_S, size: int = 1) -> bytes:
        self.connection.settimeout(timeout_s)
        received = b""
        try:
            while len(received) < size and (more := self.connection.recv(ALL_AT_ONCE)):
                received += more
        except TimeoutError:
            return received or b"silence"
        return received

    def close(self) -> None:
        self.connection.close()
        with contextlib.suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.thread.join(ANSWERED_S)
        self.network.close()

    def _serve(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=echo, args=(self.listener.accept()[0],), daemon=True).start()


def echo(connection: socket.socket) -> None:
    with connection, contextlib.suppress(OSError):
        while received := connection.recv(ALL_AT_ONCE):
            connection.sendall(received)


SITES = {"proxies": Proxied, **({"namespaces": Spaced} if has_own_network() else {})}


@pytest.fixture(params=SITES)
def wire(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Wire]:
    nodes = {}
    for node_id, pid in ((HERE, os.getpid()), (THERE, 0), (ELSEWHERE, 0)):
        config = tmp_path / f"{node_id}.properties"
        peer, kafka, http = (f"{LOOPBACK}:{port}" for port in free_ports(3))
        config.write_text(f"peer.listeners={peer}\nlisteners=PLAINTEXT://{kafka}\nhttp.listeners=http://{http}\n"
                          f"controller.quorum.voters={HERE}@{peer}\n")  # fmt: skip
        nodes[node_id] = SimpleNamespace(
            node_id=node_id, pid=pid, config_file=config, is_running=lambda: False, host=LOOPBACK, within=()
        )
    cluster = SimpleNamespace(nodes=nodes)
    site = SITES[request.param](cluster)
    with contextlib.ExitStack() as stack:
        stack.callback(site.network.close)
        site.network.know(nodes.values())
        wire = Wire(site, cluster)
        stack.pop_all()
    yield wire
    wire.close()


def packets(test: Callable[..., None]) -> Callable[..., None] | None:
    """Proxies work on bytes: where there are only they, there is no such test."""
    return pytest.mark.parametrize("wire", ["namespaces"], indirect=True)(test) if "namespaces" in SITES else None


@pytest.mark.ci
def test_a_blocked_port_holds_its_own_connections_and_no_others(wire: Wire):
    wire.network.block_port([(HERE, THERE)], "listeners", rejects=False)
    wire.say(b"a")
    assert wire.receive() == b"a"
    wire.network.block_port([(HERE, THERE)], "http.listeners", rejects=False)
    wire.say(b"b")
    assert wire.receive(SILENCE_S) == b"silence"
    wire.network.heal()
    assert wire.receive() == b"b"


@pytest.mark.ci
def test_bytes_arrive_over_a_link_without_faults(wire: Wire):
    wire.say(b"hello")
    assert wire.receive() == b"hello"


@pytest.mark.sampled(1)
@pytest.mark.parametrize("direction", [(HERE, THERE), (THERE, HERE)])
def test_a_blocked_direction_is_silent_and_delivers_the_held_bytes_when_healed(wire: Wire, direction: tuple[int, int]):
    wire.say(b"before")
    assert wire.receive() == b"before"
    wire.network.block([direction])
    wire.say(b"during")
    assert wire.receive(SILENCE_S) == b"silence"
    wire.network.heal()
    assert wire.receive() == b"during"


@pytest.mark.ci
def test_blocked_links_between_other_nodes_do_not_affect_a_connection(wire: Wire):
    wire.network.block([(HERE, ELSEWHERE), (ELSEWHERE, THERE), (THERE, ELSEWHERE)])
    wire.say(b"hello")
    assert wire.receive() == b"hello"


@pytest.mark.ci
def test_a_reset_ends_the_connections_of_the_link(wire: Wire):
    wire.say(b"before")
    assert wire.receive() == b"before"
    wire.network.reset([(HERE, THERE)])

    def is_over() -> bool:
        try:
            return wire.receive(SILENCE_S) == b""
        except ConnectionError:
            return True

    wait_until(is_over, "the connection has ended")


def test_a_rejecting_node_refuses_connections_to_its_peer_port_until_it_is_healed(wire: Wire):
    there = wire.nodes[THERE]
    listed = "advertised.peer.listeners" if isinstance(wire.site, Proxied) else "peer.listeners"
    host, _, port = setting(there, listed).rpartition(":")

    def error_number() -> int:
        with wire.site.socket(HERE) as probe:
            return probe.connect_ex((host, int(port)))

    with wire.site.socket(THERE) as listener:
        listener.bind((there.host, int(setting(there, "peer.listeners").rsplit(":", 1)[1])))
        listener.listen()
        wire.network.reject([(THERE, HERE), (THERE, ELSEWHERE)])
        assert error_number() == 0, "the other direction"
        wire.network.reject([(HERE, THERE), (ELSEWHERE, THERE)])
        assert error_number() == errno.ECONNREFUSED
        wire.network.heal()
        assert error_number() == 0


@pytest.mark.ci
def test_a_connection_survives_a_reset_of_the_other_direction(wire: Wire):
    """A connection belongs to who opened it."""
    wire.network.reset([(THERE, HERE)])
    wire.say(b"still")
    assert wire.receive() == b"still"


@pytest.mark.ci
def test_a_slow_link_is_slow_until_it_is_whole(wire: Wire):
    text = bytes(16384)
    wire.say(text)
    assert wire.receive(size=len(text)) == text
    wire.network.slow(0.2)
    began_s = time.monotonic()
    wire.say(text)
    assert wire.receive(size=len(text)) == text
    assert time.monotonic() - began_s > 0.2
    wire.network.heal()
    wire.say(b"quick")
    assert wire.receive() == b"quick"


@pytest.mark.ci
def test_a_link_carries_so_many_bytes_a_second(wire: Wire):
    text = bytes(20_000)
    wire.network.slow(0.0, 50_000)
    began_s = time.monotonic()
    wire.say(text)
    assert wire.receive(size=len(text)) == text
    assert time.monotonic() - began_s > 0.3


@pytest.mark.ci
def test_packets_that_are_lost_come_when_they_are_sent_again(wire: Wire):
    wire.network.lose(1.0)
    wire.say(b"lost")
    assert wire.receive(SILENCE_S) == b"silence"
    wire.network.heal()
    assert wire.receive() == b"lost"


@pytest.mark.ci
def test_faults_come_together_and_go_together(wire: Wire):
    wire.network.slow(0.05)
    wire.network.block([(THERE, HERE)])
    wire.say(b"during")
    assert wire.receive(SILENCE_S) == b"silence"
    wire.network.block([])
    assert wire.receive() == b"during"


# --- packets only ----------------------------------------------------------------------------------------------------


@packets
def test_packet_loss_is_close_to_the_requested_share(wire: Wire):
    wire.network.lose(0.3)
    with wire.site.socket(HERE, socket.SOCK_DGRAM) as speaker, wire.site.socket(THERE, socket.SOCK_DGRAM) as ear:
        ear.bind((wire.nodes[THERE].host, 0))
        arrived = 0
        for _ in range(20):
            for _ in range(50):  # no more than fit into what a socket holds
                speaker.sendto(b"received?", ear.getsockname())
            ear.settimeout(0)
            with contextlib.suppress(BlockingIOError):
                while ear.recv(16):
                    arrived += 1
    assert 600 <= arrived <= 800


@packets
def test_clients_are_not_affected_by_faults_between_nodes(wire: Wire):
    """Nor do those that a node's own namespace holds: what it says to itself is not on the wire."""
    wire.network.block([(HERE, THERE), (THERE, HERE)])
    wire.network.lose(1.0)
    wire.network.slow(1.0, 1000)
    text = bytes(16384)
    began_s = time.monotonic()
    for client in (socket.socket(), wire.site.socket(THERE)):
        wire.connection.close()
        wire.connection = client
        client.settimeout(ANSWERED_S)
        client.connect(wire.address)
        wire.say(text)
        assert wire.receive(size=len(text)) == text
    assert time.monotonic() - began_s < 16.0, "16 KiB at 1000 bytes a second"


@packets
def test_a_namespace_is_gone_with_its_network(wire: Wire):
    holder = wire.network.namespace(HERE).file
    wire.close()
    assert not Path(holder).exists()
    assert connected() == []
    Namespaces(SimpleNamespace(nodes={})).close()
