"""A cipher that changes nothing, for the nodes' TLS layer. Only servers use it; clients read the data as it is."""

import ssl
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

    def pending(self) -> int:
        return 0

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
