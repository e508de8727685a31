"""Answer on the HTTP ports while a voter waits for the other voters, before there is a node that could serve them.

That wait has no time limit, and a supervisor that found the port closed would restart the process again and again. So
`/healthz` gets 200. Every other request gets 503 with the reasons for the wait, and its connection is closed.
"""

import asyncio
import contextlib
import json
import ssl
from collections.abc import AsyncIterator, Callable, Iterable
from typing import Final

from api.http.protocol.errors import RETRIABLE
from api.process.exit_messages import StartError, cannot_listen
from broker.configuration.config_values import Listener
from runtime.sockets.closing_ports import close_port
from runtime.sockets.host_names import addresses_to_bind
from runtime.tls.connections import create_server

CONNECTION_S: Final = 5.0
CONNECTIONS_MAX: Final = 100
HEAD_BYTES_MAX: Final = 256 * 1024

Reasons = Callable[[], list[str]]


@contextlib.asynccontextmanager
async def answering(listeners: Iterable[Listener], tls: ssl.SSLContext | None, reasons: Reasons) -> AsyncIterator[None]:
    """Answer HTTP requests at these listeners while the block runs. Raise StartError if a port can't be used.

    `reasons` returns what the node is waiting for, which goes into the 503 answers.
    """
    servers: list[asyncio.Server] = []
    transports: set[asyncio.Transport] = set()
    try:
        for at in listeners:
            try:
                server = await create_server(
                    lambda: _Connection(transports, reasons),
                    await addresses_to_bind(at.host) or None,
                    at.port,
                    tls=tls if at.tls else None,
                    handshake_timeout_s=CONNECTION_S,
                )
            except OSError as error:
                raise StartError(cannot_listen("HTTP", str(at), error)) from error
            servers.append(server)
        yield
    finally:
        for server in servers:
            close_port(server)
        await asyncio.sleep(0)  # the ports close, and a socket that was just accepted gets its transport
        for transport in list(transports):
            transport.abort()
        await asyncio.sleep(0)  # their sockets close


class _Connection(asyncio.Protocol):
    """A connection that answers one HTTP request.

    If the request may have a body, the client is left to close the connection. Closing it here with an unread body
    would reset the connection.
    """

    def __init__(self, transports: set[asyncio.Transport], reasons: Reasons) -> None:
        self._transports = transports
        self._reasons = reasons
        self._head: bytes | None = b""
        """The bytes of the request that have arrived so far, or None once the request is answered."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._transports.add(transport)
        lifetime_s = CONNECTION_S if len(self._transports) <= CONNECTIONS_MAX else 0
        self._timer = asyncio.get_running_loop().call_later(lifetime_s, transport.abort)

    def connection_lost(self, _error: Exception | None) -> None:
        self._timer.cancel()
        self._transports.discard(self._transport)

    def data_received(self, data: bytes) -> None:
        if self._head is None:
            return
        self._head += data
        if b"\r\n\r\n" in self._head or len(self._head) > HEAD_BYTES_MAX:
            method, _, rest = self._head.partition(b" ")
            self._head = None
            self._transport.write(_answer(method, rest.partition(b" ")[0].partition(b"?")[0], self._reasons()))
            if method in (b"GET", b"HEAD"):  # they have no body, and simple probes read until the connection ends
                self._transport.close()


def _answer(method: bytes, path: bytes, waits: list[str]) -> bytes:
    document: dict[str, object] = {"status": "alive"}
    status = "200 OK"
    if path != b"/healthz":
        reasons = ["waiting for the other voters", *waits]
        message = f"not ready: {'; '.join(reasons)}"
        document = {"ready": False, "reasons": reasons, "error_code": RETRIABLE, "message": message}
        status = "503 Service Unavailable\r\nRetry-After: 1"
    body = json.dumps(document).encode()
    head = f"HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\nConnection: close"
    return f"{head}\r\n\r\n".encode() + (b"" if method == b"HEAD" else body)
