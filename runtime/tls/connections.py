"""Opens servers and connections with `TlsTransport`, in place of the argument `ssl` of asyncio's methods."""

import asyncio
from collections.abc import Awaitable, Callable
from ssl import SSLContext
from typing import Any, Final, TypeVar

from runtime.tls.transport import TlsTransport

HANDSHAKE_TIMEOUT_S: Final = 60.0
"""The default, which is that of asyncio."""

Connection = TypeVar("Connection", bound=asyncio.BaseProtocol)
OpenPlain = Callable[[Callable[[], Any]], Awaitable[tuple[asyncio.Transport, Any]]]
"""Opens a connection without TLS for a factory of protocols, as `loop.create_connection` does."""


async def create_server(
    new_protocol: Callable[[], asyncio.BaseProtocol],
    host: Any,
    port: int,
    *,
    tls: SSLContext | None = None,
    handshake_timeout_s: float = HANDSHAKE_TIMEOUT_S,
    backlog: int = 100,
) -> asyncio.Server:
    """Listen as `loop.create_server` does, with TLS if there is a context."""

    def accept() -> asyncio.BaseProtocol:
        if tls is None:
            return new_protocol()
        return TlsTransport(new_protocol(), tls, server_hostname=None, handshake_timeout_s=handshake_timeout_s)

    return await asyncio.get_running_loop().create_server(accept, host, port, backlog=backlog)


async def open_connection(
    open_plain: OpenPlain,
    new_protocol: Callable[[], Connection],
    *,
    tls: SSLContext | None,
    server_hostname: str | None,
    handshake_timeout_s: float = HANDSHAKE_TIMEOUT_S,
) -> tuple[asyncio.Transport, Connection]:
    """Open a connection, and wait for its handshake if there is a context. A server's `server_hostname` is None.

    Raises OSError, which includes `ssl.SSLError`. A failed or cancelled call leaves no connection open.
    """
    if tls is None:
        return await open_plain(new_protocol)
    outcomes = asyncio.Queue[Exception | None]()
    protocol = new_protocol()

    def add_tls() -> TlsTransport:
        return TlsTransport(
            protocol,
            tls,
            server_hostname=server_hostname,
            handshake_timeout_s=handshake_timeout_s,
            on_handshake=outcomes.put_nowait,
        )

    plain, encrypted = await open_plain(add_tls)
    try:
        error = await outcomes.get()
    except asyncio.CancelledError:
        plain.abort()
        raise
    if error is not None:
        raise error
    return encrypted, protocol
