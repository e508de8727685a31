"""Cheap client connections for floods: raw sockets, prebuilt requests, and responses that are hardly parsed.

Thousands of clients share the machine with the nodes. asyncio's transports would cost several times as much for each
new connection, and 256 KiB for each one with TLS. So all sockets are in one edge-triggered epoll set (Linux only).
"""

import asyncio
import base64
import resource
import select
import socket
import ssl
import struct
from collections.abc import Mapping
from typing import Final, NamedTuple, Self, TypeVar

from wire.connection import ClientConnection
from wire.messages import API, ApiKey
from wire.schema import Message

HOST: Final = "127.0.0.1"
READ_BYTES: Final = 1 << 16
KEPT_BYTES: Final = 16384
"""How much of a body's end a response keeps, unless the caller wants all of it."""
LAST_CHUNK: Final = b"\r\n0\r\n\r\n"
"""The end of a chunked body. JSON can't contain it, because a string has its line breaks escaped."""
_RESET_AT_CLOSE: Final = struct.pack("ii", 1, 0)

Expected = TypeVar("Expected", bound=Message)


class Target(NamedTuple):
    """The ports of a cluster on 127.0.0.1, in the order of its nodes."""

    http_ports: list[int]
    kafka_ports: list[int]
    password: str | None = None
    """The password of `admin`, if the cluster is secure. All links then use TLS."""

    def request(self, agent: str, method: str, path: str, body: bytes = b"", headers: Mapping[str, str] = {}) -> bytes:
        """Encode an HTTP request. A node tells clients of one address apart by their `agent`."""
        fields = {"Host": "localhost", "User-Agent": agent, **headers}
        if body:
            fields |= {"Content-Type": "application/json", "Content-Length": str(len(body))}
        if self.password is not None:
            fields["Authorization"] = "Basic " + base64.b64encode(f"admin:{self.password}".encode()).decode()
        lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items()), "", ""]
        return "\r\n".join(lines).encode() + body


class Response(NamedTuple):
    status: int
    body: bytes
    """The body's end, or all of it. A chunked body still has its framing."""


class Network:
    """The open links of one event loop. Create it within that loop. The end of its `with` block closes all links."""

    def __init__(self, target: Target, *, is_other_program: bool = False) -> None:
        """`is_other_program` gives its TLS hello another size than the flood's, as a kubelet's has."""
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
        self.target = target
        self.loop = asyncio.get_running_loop()
        self.tls: ssl.SSLContext | None = None
        if target.password is not None:
            # The bench has started these nodes itself. A check of their certificates would only cost CPU time.
            self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            self.tls.check_hostname = False
            self.tls.verify_mode = ssl.CERT_NONE
            self.tls.set_ecdh_curve("X25519")  # with the default groups, a ClientHello has taken 20 times as long
            if is_other_program:
                self.tls.set_alpn_protocols(["http/1.1", "a" * 200, "b" * 200])  # OpenSSL pads a hello to 512 bytes
        self._epoll = select.epoll()
        self._links: dict[int, Link] = {}

    def __enter__(self) -> Self:
        self.loop.add_reader(self._epoll, self._wake_links)
        return self

    def __exit__(self, *_: object) -> None:
        for link in list(self._links.values()):
            link.close()
        self.loop.remove_reader(self._epoll)
        self._epoll.close()

    def register(self, descriptor: int, link: "Link") -> None:
        self._links[descriptor] = link
        self._epoll.register(descriptor, select.EPOLLIN | select.EPOLLOUT | select.EPOLLET)

    def forget(self, descriptor: int) -> None:
        del self._links[descriptor]

    def _wake_links(self) -> None:
        for descriptor, _ in self._epoll.poll(0):
            self._links[descriptor].wake()


class Link:
    """A connection that opens at its first use, and again after `close`. Its failures are OSErrors.

    One task may send while another receives. After a failure or a cancellation, the caller must close the link.
    """

    def __init__(self, network: Network, port: int) -> None:
        self.port = port
        self.source: str | None = None
        """The loopback address from which the link connects, if not the usual one."""
        self._network = network
        self._socket: socket.socket | None = None
        self._waiters: list[asyncio.Future[None]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self, *, resets: bool = False) -> None:
        """Close the socket. With `resets`, the kernel also drops what it has not sent yet."""
        if self._socket is not None:
            if resets:
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_AT_CLOSE)
            self._network.forget(self._socket.fileno())
            self._socket.close()
            self._socket = None

    def wake(self) -> None:
        """Let the waiting tasks retry, because the socket's state has changed."""
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)
        self._waiters.clear()

    async def send(self, data: bytes) -> None:
        opened = self._socket or await self.open()
        left = memoryview(data)
        while left:
            try:
                left = left[opened.send(left) :]
            except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                await self._changed()

    async def receive(self) -> bytes:
        """Return the next bytes that arrive."""
        assert self._socket is not None, "nothing was sent"
        while True:
            try:
                if data := self._socket.recv(READ_BYTES):
                    return data
            except (BlockingIOError, ssl.SSLWantReadError):
                await self._changed()
            else:
                raise ConnectionResetError("the node has closed the connection")

    async def open(self) -> socket.socket:
        """Begin to connect, and with TLS also finish the handshake. A refused connection may only fail the next use."""
        self._socket = plain = socket.socket(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.source is not None:
            plain.bind((self.source, 0))
        plain.connect_ex((HOST, self.port))
        self._network.register(plain.fileno(), self)
        if self._network.tls is None:
            return plain
        await self._changed()  # the socket is connected, or refused
        plain.getpeername()
        descriptor = plain.fileno()
        self._socket = None
        try:
            self._socket = secure = self._network.tls.wrap_socket(plain, do_handshake_on_connect=False)
        except OSError:  # it has closed the socket
            self._network.forget(descriptor)
            raise
        while True:
            try:
                secure.do_handshake()
            except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
                await self._changed()
            else:
                return secure

    def _changed(self) -> asyncio.Future[None]:
        self._waiters.append(waiter := self._network.loop.create_future())
        return waiter


class HttpLink(Link):
    """An HTTP connection with one request at a time."""

    async def ask(self, request: bytes, *, timeout_s: float, keeps_body: bool = False) -> Response:
        """Return the response. After a failure or a timeout, close the connection and raise an OSError."""
        try:
            async with asyncio.timeout(timeout_s):
                await self.send(request)
                return await self._receive_response(keeps_body=keeps_body)
        except OSError:
            self.close()
            raise

    async def _receive_response(self, *, keeps_body: bool) -> Response:
        data = await self.receive()
        while (head_end := data.find(b"\r\n\r\n")) < 0:
            data += await self.receive()
        head = data[: head_end + 2].lower()
        body = data[head_end + 4 :]
        length = head.partition(b"\r\ncontent-length:")[2].partition(b"\r")[0]
        left_bytes = int(length or 0) - len(body)
        is_chunked = b"\r\ntransfer-encoding: chunked" in head
        while True:
            is_complete = body.endswith(LAST_CHUNK) if is_chunked else left_bytes <= 0
            if is_complete:
                break
            data = await self.receive()
            left_bytes -= len(data)
            body = body + data if keeps_body else body[-KEPT_BYTES:] + data[-KEPT_BYTES:]
        if b"\r\nconnection: close" in head:
            self.close()
        return Response(int(head[9:12]), body)


class KafkaLink(Link):
    """A Kafka connection with one request at a time."""

    def __init__(self, network: Network, port: int, client_id: str) -> None:
        super().__init__(network, port)
        self._client_id = client_id
        self._wire = ClientConnection(client_id)

    async def ask(self, key: ApiKey, request: Message, expected: type[Expected], *, timeout_s: float) -> Expected:
        """Send the request in its newest version, and return the response. Failures are as in `HttpLink.ask`."""
        if self._socket is None:
            self._wire = ClientConnection(self._client_id)
        try:
            async with asyncio.timeout(timeout_s):
                await self.send(b"".join(self._wire.send(key, API[key].versions.stop - 1, request)[1]))
                while not (responses := self._wire.receive(await self.receive())):
                    pass
        except OSError:
            self.close()
            raise
        response = responses[0][1]
        assert isinstance(response, expected), response
        return response
