"""Accepts a node's new connections through its `WorkQueue`, so that a storm of them gets only a part of the core (L9).

An accepted socket waits without a transport or TLS, and so costs little more than its descriptor. It is not left in the
kernel's queue, where a probe would wait behind clients that have long gone. The sockets are grouped by their address
and their first bytes, and the groups are served in rotation.

Invariant: no more sockets wait than `max.connections` leaves room for, or than `WAITING_MIN` if that is more.
"""

import asyncio
import socket
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import cycle, islice
from typing import Any, Final, NamedTuple

from runtime.background.tasks import Tasks
from runtime.background.timer import Timer
from runtime.background.work_queue import Admission, Flow, WorkQueue

ACCEPTS_AT_ONCE: Final = 128
STORM_COUNT: Final = 32
"""A group with more waiting sockets than this is no longer served in the order of arrival."""
WAITING_MIN: Final = 32
"""How many sockets may wait at a node that has no room for clients, so that nodes and probes still get in (L8)."""
SHARES: Final = 0.5
"""The share of opening connections. Accepting them is far cheaper, and has a whole share so that it keeps up."""
ACCEPTING: Final = "accepting connections"
CONNECTING: Final = "new connections"
PLAIN_COST_S: Final = 0.0005
TLS_COST_S: Final = 0.0015
"""The CPU time of a new connection. Its transport and handshake come in later iterations, which are not measured."""
SLOWED_FACTOR: Final = 16
"""While HTTP requests queue up, a storm's connections open this many times more slowly: they would only bring more."""
COMPARED_GROUPS_MAX: Final = 64
RETRY_S: Final = 1.0
"""The pause after a failed accept, which usually means that the process has no free descriptor."""
REQUEST_BYTES: Final = 64 * 1024
TLS_HANDSHAKE: Final = b"\x16"
TCP_ESTABLISHED: Final = b"\x01"


class _Group(NamedTuple):
    """The sockets at one port that have the same address and the same first bytes."""

    port: "_Port"
    flow: Flow


class Acceptor:
    """Creates the servers of one node, and keeps the sockets that wait at all of them."""

    def __init__(self, queue: WorkQueue, tasks: Tasks, *, room: Callable[[], int]) -> None:
        """`room` returns how many more connections of clients the node may have."""
        self.queue = queue
        self.tasks = tasks
        self._room = room
        self._waiting: dict[_Group, deque[tuple[socket.socket, float]]] = {}
        """The sockets with the times of their accept, the oldest first. A group has one piece of queued work."""
        self._waiting_count = 0
        self._takes_newest = cycle((True, True, True, False))
        """In a storm the newest client most likely still waits. Every fourth is the oldest, so that none starves."""

    async def create_server(
        self, new_protocol: Callable[[], Any], host: Any, port: int, *, backlog: int, refusal: bytes = b"", **tls: Any
    ) -> asyncio.Server:
        """Listen as `loop.create_server` does. `refusal` is sent to a client without TLS that is turned away."""
        loop = asyncio.get_running_loop()
        server = await loop.create_server(new_protocol, host, port, backlog=backlog, **tls)
        connect = partial(loop.connect_accepted_socket, new_protocol, **tls)
        for listening in server.sockets:
            _Port(self, server, listening.fileno(), connect, None if tls.get("ssl") else refusal).watch()
        return server

    def add(self, sock: socket.socket, group: _Group) -> None:
        """Let an accepted socket wait. If there is no room for it, the largest group loses its oldest socket."""
        if (waiting := self._waiting.get(group)) is None:
            waiting = self._waiting[group] = deque()
            self._queue_next(group, self.queue.now_s())
        waiting.append((sock, self.queue.now_s()))
        self._waiting_count += 1
        if len(waiting) > STORM_COUNT and _has_closed(waiting[0][0]):
            self._take(group, newest=False).close()
        elif self._waiting_count > max(self._room(), WAITING_MIN):
            compared = (group, *islice(self._waiting, COMPARED_GROUPS_MAX))
            largest = max(compared, key=lambda one: len(self._waiting[one]))
            self.queue.count_refusal(largest.flow)
            largest.port.refuse(self._take(largest, newest=False))

    def close(self) -> None:
        """Turn away the sockets that still wait."""
        for group, waiting in self._waiting.items():
            while waiting:
                group.port.refuse(self._take(group, newest=False))

    def _take(self, group: _Group, *, newest: bool) -> socket.socket:
        self._waiting_count -= 1
        return (self._waiting[group].pop() if newest else self._waiting[group].popleft())[0]

    def _queue_next(self, group: _Group, since_s: float) -> None:
        is_slowed = len(self._waiting[group]) > STORM_COUNT and self.queue.is_backlogged
        cost_s = group.port.cost_s * (SLOWED_FACTOR if is_slowed else 1)
        self.queue.add(group.flow, partial(self._on_admission, group), cost_s_min=cost_s, since_s=since_s)

    def _on_admission(self, group: _Group, _admission: Admission) -> None:
        """Open one of the group's sockets. In a storm, close those on the way whose clients have gone."""
        waiting = self._waiting[group]
        newest = len(waiting) > STORM_COUNT and next(self._takes_newest)
        for _ in range(min(len(waiting), STORM_COUNT)):
            sock = self._take(group, newest=newest)
            if len(waiting) < STORM_COUNT or not _has_closed(sock):
                group.port.open(sock)
                break
            sock.close()
        if waiting:
            self._queue_next(group, waiting[0][1])
        else:
            del self._waiting[group]


class _Port:
    """One listening socket, whose reader replaces that of asyncio. `refusal` is None if the port has TLS."""

    def __init__(
        self,
        acceptor: Acceptor,
        server: asyncio.Server,
        descriptor: int,
        connect: Callable[[socket.socket], Awaitable[object]],
        refusal: bytes | None,
    ) -> None:
        self.cost_s = TLS_COST_S if refusal is None else PLAIN_COST_S
        self._acceptor, self._queue = acceptor, acceptor.queue
        self._loop = server.get_loop()
        self._server, self._descriptor, self._connect, self._refusal = server, descriptor, connect, refusal
        self._retry = Timer(self._loop)

    def watch(self) -> None:
        if self._server.is_serving():
            self._loop.add_reader(self._descriptor, self._on_readable)

    def _on_readable(self) -> None:
        self._loop.remove_reader(self._descriptor)
        if self._queue.must_wait():
            self._accept_later()
        else:
            self._accept(opens_first=True)

    def _accept_later(self) -> None:
        self._queue.add(Flow(ACCEPTING, ""), lambda _: self._loop.call_soon(self._accept))

    def _accept(self, *, opens_first: bool = False) -> None:
        """Accept some connections, and let them wait. With `opens_first`, the first does not wait."""
        if not self._server.is_serving():
            return
        listening = socket.socket(fileno=self._descriptor)  # asyncio's wrapper has no `accept`
        try:
            for number in range(ACCEPTS_AT_ONCE):
                sock, peer = listening.accept()
                sock.setblocking(False)  # noqa: FBT003 - Python's signature
                if opens_first and not number:
                    self.open(sock)
                else:
                    self._acceptor.add(sock, _Group(self, Flow(CONNECTING, peer[0], _first_bytes(sock), SHARES)))
        except (BlockingIOError, ConnectionAbortedError):
            self.watch()
        except OSError as error:
            self._loop.call_exception_handler({"message": f"a connection could not be accepted: {error}"})
            self._retry.set_after(RETRY_S, self.watch)
        else:
            self._accept_later()
        finally:
            listening.detach()

    def open(self, sock: socket.socket) -> None:
        if self._server.is_serving():
            self._acceptor.tasks.start(self._give_transport(sock), "new connection")
        else:
            self.refuse(sock)

    async def _give_transport(self, sock: socket.socket) -> None:
        with suppress(OSError):  # the client has left, or its handshake has failed; asyncio closes the socket
            await self._connect(sock)

    def refuse(self, sock: socket.socket) -> None:
        with sock, suppress(OSError):
            if self._refusal and sock.recv(REQUEST_BYTES):  # a close with unread bytes would reset the connection
                sock.send(self._refusal)


def _first_bytes(sock: socket.socket) -> str:
    """Return what sets a probe apart from a flood at the same address, as far as the client has sent it yet.

    That is the start of an HTTP request, such as `GET /hea`, or the length of a TLS hello, which differs between
    programs. Other bytes could be a secret, and health shows this text.
    """
    try:
        start = sock.recv(8, socket.MSG_PEEK)
    except OSError:
        return ""
    if start[:1] == TLS_HANDSHAKE:
        return f"TLS hello of {int.from_bytes(start[3:5])} bytes"
    return start.decode(errors="replace") if b" /" in start else ""


def _has_closed(sock: socket.socket) -> bool:
    """Return whether the client has closed its side, even if its request is unread. Only Linux tells."""
    return hasattr(socket, "TCP_INFO") and sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) != TCP_ESTABLISHED
