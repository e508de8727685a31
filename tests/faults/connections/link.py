"""A client's connection that leaves after a chosen number of steps, in a chosen way.

Its TLS runs in memory, so that each flight of the handshake is a step too.
"""

import contextlib
import socket
import ssl
import struct
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from wire.connection import ClientConnection
from wire.messages import ApiKey
from wire.schema import Message

WAYS = ("reset", "close", "half close")
TLS_WAYS = (*WAYS, "close_notify")


class Cut(NamedTuple):
    """When and how a client leaves."""

    steps: int
    way: str
    around_last_step: Callable[[], contextlib.AbstractContextManager[object]] = contextlib.nullcontext
    """Its block has the last bytes and the leaving, for example so that the node finds both at once."""
    before_leaving: Callable[[], object] = lambda: None


NEVER = Cut(10**9, "close")


class LeftError(Exception):
    """The client has left, so its conversation ends here."""


class Link:
    def __init__(self, port: int, cut: Cut, *, timeout_s: float = 30.0) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._cut = cut
        self._steps_left = cut.steps
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls: ssl.SSLObject | None = None
        self._kafka = ClientConnection("leaver")
        self._kafka_responses: list[Message] = []

    def close(self) -> None:
        self._socket.close()

    @contextlib.contextmanager
    def uncut(self) -> Iterator[None]:
        """Do not count the steps of the block, because another conversation has them."""
        steps_left = self._steps_left
        self._steps_left = NEVER.steps
        yield
        self._steps_left = steps_left

    # ---- steps

    def _step(self, data: bytes = b"") -> None:
        self._steps_left -= 1
        if self._steps_left:
            self._socket.sendall(data)
            return
        self._socket.sendall(data[:-1024])  # a frozen node would not take a large request
        with self._cut.around_last_step():
            self._socket.sendall(data[-1024:])
            self._cut.before_leaving()
            self._leave()
        if self._cut.way == "half close":
            with contextlib.suppress(ConnectionError):
                while self._socket.recv(1 << 20):
                    pass
        raise LeftError

    def _leave(self) -> None:
        with contextlib.suppress(OSError):  # the node may have closed first
            if self._cut.way == "half close":
                self._socket.shutdown(socket.SHUT_WR)
                return
            if self._cut.way == "reset":
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            elif self._cut.way == "close_notify" and self._tls is not None:
                with contextlib.suppress(ssl.SSLError):
                    self._tls.unwrap()
                self._socket.sendall(self._outgoing.read())
        self._socket.close()

    def _read_socket(self) -> bytes:
        if not (data := self._socket.recv(65536)):
            raise ConnectionResetError("the node has closed the connection")
        return data

    def shake_hands(self, context: ssl.SSLContext | None) -> None:
        self._step()
        if context is None:
            return
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname="localhost")
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                if self._outgoing.pending:
                    self._step(self._outgoing.read())
                self._incoming.write(self._read_socket())
            else:
                self._step(self._outgoing.read())
                return

    def send(self, *parts: bytes) -> None:
        for part in parts:
            if self._tls is not None:
                self._tls.write(part)
            self._step(part if self._tls is None else self._outgoing.read())

    def receive(self) -> bytes:
        """Return the node's next bytes, which may be only the start of a large response."""
        data = self._receive()
        self._step()
        return data

    def _receive(self) -> bytes:
        if self._tls is None:
            return self._read_socket()
        while True:
            try:
                return self._tls.read(65536) or self._read_socket()
            except ssl.SSLWantReadError:
                self._incoming.write(self._read_socket())

    # ---- Kafka's protocol

    def encode(self, key: ApiKey, version: int, request: Message) -> bytes:
        return b"".join(self._kafka.send(key, version, request)[1])

    def response(self) -> Any:
        while not self._kafka_responses:
            self._kafka_responses += [message for _, message in self._kafka.receive(self._receive())]
        self._step()
        return self._kafka_responses.pop(0)

    def ask(self, key: ApiKey, version: int, request: Message) -> Any:
        self.send(self.encode(key, version, request))
        return self.response()
