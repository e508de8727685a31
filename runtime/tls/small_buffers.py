"""Passes the bytes of a TLS connection through OpenSSL's buffers one record at a time.

asyncio puts whole reads and writes into two `MemoryBIO`s, each of which keeps its largest size until the connection
closes. An idle connection could so keep over half a MiB. These classes stand in for the two buffers and for the
`SSLObject`, and hold all further bytes in Python objects, which are freed. Sockets are still read and written in
large pieces.
"""

import ssl
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeVar

RECORD_BYTES: Final = 16 * 1024
"""The most data in one TLS record (RFC 8446)."""
INCOMING_BYTES_MAX: Final = RECORD_BYTES + 512
"""Enough for an encrypted record. OpenSSL takes a larger one in two parts."""

T = TypeVar("T")


class Incoming:
    """The received bytes that OpenSSL has not read yet."""

    __slots__ = ("_bio", "backlog")

    def __init__(self, bio: ssl.MemoryBIO) -> None:
        self._bio = bio
        self.backlog = deque[memoryview]()

    @property
    def pending(self) -> int:
        return self._bio.pending + sum(map(len, self.backlog))

    def write(self, data: memoryview) -> None:
        """Take the data without a copy. Call `copy_rest` before its buffer is overwritten."""
        if self.backlog or self._bio.pending + len(data) > INCOMING_BYTES_MAX:
            self.backlog.append(data)
        else:
            self._bio.write(data)

    def copy_rest(self) -> None:
        """Copy what OpenSSL has left of the last write, which is nothing unless the application has paused."""
        if self.backlog:
            self.backlog[-1] = memoryview(bytes(self.backlog[-1]))

    def feed(self, operation: Callable[..., T], *arguments: Any) -> T:
        """Run an operation of OpenSSL, and give it as much of the backlog as it needs."""
        bio, backlog = self._bio, self.backlog
        while backlog:
            first = backlog.popleft()
            if (count := bio.write(first[: INCOMING_BYTES_MAX - bio.pending])) < len(first):
                backlog.appendleft(first[count:])
            try:
                return operation(*arguments)
            except ssl.SSLWantReadError:
                if bio.pending or not backlog:  # more bytes would not help, or there are none
                    raise
        return operation(*arguments)


class Outgoing:
    """The encrypted bytes that the socket's transport has not got yet."""

    __slots__ = ("_bio", "_records", "_size_bytes")

    def __init__(self, bio: ssl.MemoryBIO) -> None:
        self._bio = bio
        self._records: list[bytes] = []
        self._size_bytes = 0

    @property
    def pending(self) -> int:
        return self._size_bytes + self._bio.pending

    def fill(self, encrypt: Callable[[bytes | memoryview], int], data: bytes | memoryview) -> int:
        """Encrypt the data, and return how much of it was taken. That is all of it, except during a renegotiation."""
        bio, size_bytes = self._bio, len(data)
        if bio.pending + size_bytes <= RECORD_BYTES:
            return encrypt(data)
        view, count = memoryview(data), 0
        try:
            while count < size_bytes:
                self._records.append(record := bio.read())
                self._size_bytes += len(record)
                count += encrypt(view[count : count + RECORD_BYTES])
        except ssl.SSLWantReadError:
            if not count:
                raise
        return count

    def read(self) -> bytes:
        if not self._records:
            return self._bio.read()
        records, self._records, self._size_bytes = self._records, [], 0
        return b"".join([*records, self._bio.read()])


class RecordWise:
    """An `SSLObject` that reads from `Incoming` and writes to `Outgoing`."""

    __slots__ = ("_tls", "do_handshake", "read", "unwrap", "write")

    def __init__(self, tls: ssl.SSLObject, incoming: Incoming, outgoing: Outgoing) -> None:
        self._tls = tls
        self.write = partial(outgoing.fill, tls.write)
        self.do_handshake = partial(incoming.feed, tls.do_handshake)
        self.read = partial(incoming.feed, tls.read)
        self.unwrap = partial(incoming.feed, tls.unwrap)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._tls, name)
