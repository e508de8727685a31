"""A network in memory: connections as in TCP, and links between machines that fail as the seed decides.

A connection delivers bytes in order. A blocked link (source, target) holds data until it is unblocked, as TCP does by
retransmitting. Peers of a killed process learn of it at once; after a power failure they do only when they write to the
restarted machine. A firewall can also block one port for one machine, which stops only the connections to that port.
A link can have a delay and a limited rate, which all its connections share.
Listeners are identified by port, machines by small numbers.
"""

import asyncio
import contextlib
import errno
import math
import os
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Final
from unittest.mock import patch

from tests.simulation.harness.machines.transport import Transport
from tests.simulation.harness.machines.virtual_loop import OsProcess, VirtualLoop, current_process

HANDSHAKES_S: Final = (1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0)
"""How long a kernel waits before it repeats a handshake, as in Linux."""
FIRST_DESCRIPTOR: Final = 1 << 24
"""Above the descriptors of any system."""


@dataclass
class SlowLink:
    """One direction between two machines."""

    delay_s: float
    bytes_per_s: float
    free_s: float = 0.0
    """When the link will have sent all that it was given."""
    sent_bytes: int = 0

    def send(self, size_bytes: int, now_s: float) -> float:
        """Queue a packet, and return when it arrives."""
        self.sent_bytes += size_bytes
        self.free_s = max(self.free_s, now_s) + size_bytes / self.bytes_per_s
        return self.free_s + self.delay_s


class Network:
    """All links and listeners."""

    def __init__(self, loop: VirtualLoop, rng: Random) -> None:
        self.loop = loop
        self.rng = rng
        self.blocked: dict[tuple[int, int], float] = {}
        """The blocked links, and the time when each was blocked."""
        self.refused: set[tuple[int, int]] = set()
        """The links on which new connections are refused."""
        self.dropped_ports: dict[tuple[int, int], float] = {}
        """The pairs (machine, port) whose packets a firewall drops, and the time when it began to drop them."""
        self.refused_ports: set[tuple[int, int]] = set()
        """The pairs (machine, port) whose connections a firewall rejects."""
        self.narrow: set[tuple[int, int]] = set()
        """The links with a wrong MTU. A connection gets no further on them than its first large packet."""
        self.slow_links: dict[tuple[int, int], SlowLink] = {}
        self.slowness = 0.0
        """The share of deliveries that take a hundred times as long."""
        self._listeners: dict[int, Listener] = {}
        self._connections: set[Connection] = set()
        self._ends: dict[int, Transport] = {}
        """By descriptor."""
        self._next_port = 20_000
        self._connections_made = 0
        loop.network = self

    def delay_s(self) -> float:
        rng = self.rng
        delay_s = rng.uniform(0.00005, 0.0006)
        return delay_s * 100 if self.slowness and rng.random() < self.slowness else delay_s

    def slow_down(self, one: int, other: int, *, round_trip_s: float, bytes_per_s: float = math.inf) -> None:
        """Give both directions between two machines a delay and a rate."""
        for link in (one, other), (other, one):
            self.slow_links[link] = SlowLink(round_trip_s / 2, bytes_per_s)

    def distance_s(self, source: int, target: int) -> float:
        """The time that a slow link adds to a small packet."""
        link = self.slow_links.get((source, target))
        return 0.0 if link is None else link.delay_s

    def is_open(self, source: int, target: int) -> bool:
        return source == target or (source, target) not in self.blocked

    def _is_open_both_ways(self, one: int, other: int) -> bool:
        return self.is_open(one, other) and self.is_open(other, one)

    def block(self, source: int, target: int) -> None:
        if (source, target) not in self.blocked:
            self.blocked[source, target] = self.loop.time()
            for connection in sorted(self._connections, key=lambda one: one.number):
                connection.link_was_blocked(source, target)

    def unblock(self, source: int, target: int) -> None:
        self.blocked.pop((source, target), None)
        for connection in sorted(self._connections, key=lambda one: one.number):
            connection.flush()

    def widen(self) -> None:
        """Give all links their right MTU again."""
        if self.narrow:
            self.narrow.clear()
            for connection in sorted(self._connections, key=lambda one: one.number):
                connection.flush()

    def block_port(self, source: int, port: int, *, rejects: bool) -> None:
        """Stop the open and the new connections from a machine to a port: with a reset, or by dropping packets."""
        if rejects:
            self.refused_ports.add((source, port))
        else:
            self.dropped_ports.setdefault((source, port), self.loop.time())
        for connection in sorted(self._connections, key=lambda one: one.number):
            if (source, port) != (connection.client.os_process.address, connection.port):
                continue
            if rejects:
                connection.break_off()
            else:
                connection.link_was_blocked(source, connection.server.os_process.address)

    def unblock_port(self, source: int, port: int) -> None:
        self.refused_ports.discard((source, port))
        self.dropped_ports.pop((source, port), None)
        for connection in sorted(self._connections, key=lambda one: one.number):
            connection.flush()

    def listen(self, factory: Callable[[], Any], host: str, port: int) -> "Server":
        del host
        if not port:
            self._next_port += 1
            port = self._next_port
        os_process = current_process()
        assert port not in self._listeners, port
        self._listeners[port] = Listener(factory, os_process)
        os_process.on_killed.append(lambda: self.close(port))
        return Server(self, port)

    def close(self, port: int) -> None:
        self._listeners.pop(port, None)

    async def connect(self, factory: Callable[[], Any], host: str, port: int) -> tuple[Transport, Any]:
        del host
        os_process = current_process()
        for retransmit_s in HANDSHAKES_S:
            await asyncio.sleep(self.delay_s())
            source = os_process.address
            if (far := self._listeners.get(port)) and (distance_s := self.distance_s(source, far.os_process.address)):
                await asyncio.sleep(2 * distance_s)  # sleeps: virtual time
            listener = self._listeners.get(port)
            if (source, port) not in self.dropped_ports:
                link = None if listener is None else (source, listener.os_process.address)
                if link is None or link in self.refused or (source, port) in self.refused_ports:
                    raise ConnectionRefusedError(errno.ECONNREFUSED, f"no listener on port {port}")
                if self._is_open_both_ways(*link):
                    break
            await asyncio.sleep(retransmit_s)
        else:
            raise TimeoutError("the handshake is not answered")
        connection = Connection(self, os_process, listener.os_process, port)
        protocol = factory()
        connection.client.set_protocol(protocol)
        protocol.connection_made(connection.client)
        self.loop.call_soon(connection.accept, listener.factory, context=listener.os_process.context)
        return connection.client, protocol

    def died(self, os_process: OsProcess, *, silently: bool) -> None:
        """Handle the end of a process: its machine resets the connections, unless it lost power."""
        for connection in sorted(self._connections, key=lambda one: one.number):
            connection.end_died(os_process, silently=silently)

    def reset(self, rng: Random, share: float) -> int:
        """Reset a share of the connections between machines; returns their number."""
        broken = 0
        for connection in sorted(self._connections, key=lambda one: one.number):
            if rng.random() < share and connection.client.os_process.address != connection.server.os_process.address:
                connection.break_off()
                broken += 1
        return broken

    def reset_abandoned(self) -> None:
        """Reset the connections whose other end has died unnoticed, as the kernel's probes do in the end."""
        for connection in sorted(self._connections, key=lambda connection: connection.number):
            if any(end.is_dead for end in connection.ends):
                connection.break_off()

    def next_number(self) -> int:
        self._connections_made += 1
        return self._connections_made

    def connected(self) -> set[tuple[int, int]]:
        """(client machine, server machine) of each open connection."""
        return {
            (connection.client.os_process.address, connection.server.os_process.address)
            for connection in self._connections
            if not any(end.is_closing() for end in connection.ends)
        }

    def client_ends(self, client: int, server: int) -> list[Transport]:
        """The client's ends of the open connections from one machine to another, oldest first."""
        return [
            one.client
            for one in sorted(self._connections, key=lambda one: one.number)
            if (client, server) == (one.client.os_process.address, one.server.os_process.address)
            and not one.client.is_closing()
        ]

    def unsent_bytes(self) -> dict[OsProcess, int]:
        """The bytes in the write buffers of each server process."""
        unsent: Counter[OsProcess] = Counter()
        for connection in self._connections:
            unsent[connection.server.os_process] += connection.server.get_write_buffer_size()
        return unsent

    def listens(self, address: int) -> bool:
        return any(listener.os_process.address == address for listener in self._listeners.values())

    def joined(self, connection: "Connection") -> None:
        self._connections.add(connection)
        self._ends.update((end.socket.fileno(), end) for end in connection.ends)

    def left(self, connection: "Connection") -> None:
        self._connections.discard(connection)
        for end in connection.ends:
            self._ends.pop(end.socket.fileno(), None)

    @contextlib.contextmanager
    def with_descriptors(self) -> Iterator[None]:
        """Redirect `os.writev` on a simulated socket's descriptor to that socket."""
        writev = os.writev

        def write(descriptor: int, buffers: Sequence[Any]) -> int:
            end = self._ends.get(descriptor)
            return writev(descriptor, buffers) if end is None else end.write_directly(buffers)

        with patch.object(os, "writev", write):
            yield


class Listener:
    def __init__(self, factory: Callable[[], Any], os_process: OsProcess) -> None:
        self.factory = factory
        self.os_process = os_process


class Server:
    """What `create_server` returns."""

    def __init__(self, network: Network, port: int) -> None:
        self._network = network
        self._port = port
        self.sockets = [self]

    def getsockname(self) -> tuple[str, int]:
        return "127.0.0.1", self._port

    def fileno(self) -> int:
        return -1

    def close(self) -> None:
        if self.sockets:
            self.sockets = []
            self._network.close(self._port)

    async def wait_closed(self) -> None:
        """Nothing is left to wait for after `close`."""


class Connection:
    def __init__(self, network: Network, client: OsProcess, server: OsProcess, port: int) -> None:
        self.number = network.next_number()
        self.network = network
        self.port = port
        self.client = Transport(self, client, FIRST_DESCRIPTOR + 2 * self.number)
        self.server = Transport(self, server, FIRST_DESCRIPTOR + 2 * self.number + 1)
        self.client.peer, self.server.peer = self.server, self.client
        network.joined(self)

    @property
    def ends(self) -> tuple[Transport, Transport]:
        return self.client, self.server

    def is_open(self, source: int, target: int) -> bool:
        """Whether this connection's packets get from one of its machines to the other."""
        network = self.network
        return network.is_open(source, target) and (
            not network.dropped_ports or (self.client.os_process.address, self.port) not in network.dropped_ports
        )

    def blocked_since_s(self, link: tuple[int, int]) -> float:
        """The time since which this link or this connection's port is blocked; the present time if neither is."""
        network, now_s = self.network, self.network.loop.time()
        port_blocked_since_s = network.dropped_ports.get((self.client.os_process.address, self.port), now_s)
        return min(network.blocked.get(link, now_s), port_blocked_since_s)

    def accept(self, factory: Callable[[], Any]) -> None:
        """Accept the connection, in the server's process."""
        protocol = factory()
        self.server.set_protocol(protocol)
        protocol.connection_made(self.server)
        self.server.deliver()

    def flush(self) -> None:
        """Continue after a link was unblocked."""
        for end in self.ends:
            end.flush()

    def link_was_blocked(self, source: int, target: int) -> None:
        """Stop the answers to both ends' probes, whichever direction is blocked."""
        if {source, target} == {self.client.os_process.address, self.server.os_process.address}:
            for end in self.ends:
                end.miss_peer((source, target))

    def break_off(self) -> None:
        """Reset both ends; data in transit is lost."""
        for end in self.ends:
            end.break_off(ConnectionResetError("reset on the way"))

    def end_died(self, os_process: OsProcess, *, silently: bool) -> None:
        for end in self.ends:
            if end.os_process is os_process:
                end.is_dead = end._is_closing = True
                if silently:
                    end.peer.is_half_open = True
                    end.peer.miss_peer()
                else:
                    end.reset_peer()
        if self.client.is_dead and self.server.is_dead:
            self.network.left(self)
