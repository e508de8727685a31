"""asyncio's own TLS layer above a simulated connection, with a cipher that changes nothing.

As in a real process, its buffers are separate from those of the transport and have another size. Only servers use it;
clients read the data as it is.
"""

import ssl
from asyncio.sslproto import SSLProtocol, _SSLProtocolTransport
from types import SimpleNamespace
from typing import Any


class PlainText:
    """Replaces an `ssl.SSLObject`."""

    context = SimpleNamespace(verify_mode=ssl.CERT_NONE)

    def __init__(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO) -> None:
        self._incoming = incoming
        self._outgoing = outgoing

    def do_handshake(self) -> None:
        """Without effect."""

    def unwrap(self) -> None:
        """Without effect."""

    def getpeercert(self) -> None:
        return None

    cipher = compression = getpeercert

    def write(self, data: Any) -> int:
        return self._outgoing.write(data)

    def read(self, count: int, buffer: Any = None) -> Any:
        if not self._incoming.pending:
            raise ssl.SSLWantReadError
        data = self._incoming.read(count)
        if buffer is None:
            return data
        buffer[: len(data)] = data
        return len(data)


class PlainTls:
    """Replaces an `ssl.SSLContext`."""

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, **_: object) -> PlainText:
        return PlainText(incoming, outgoing)


class TlsTransport(_SSLProtocolTransport):
    def __del__(self) -> None:
        """Without effect: asyncio would warn about a connection that is open at the end of a run."""


class TlsProtocol(SSLProtocol):
    """The protocol of the transport; the server's own protocol runs above it."""

    def _get_app_transport(self) -> TlsTransport:
        if self._app_transport is None:
            self._app_transport = TlsTransport(self._loop, self)
        return self._app_transport
