"""A connection of `http.client` whose time limits are those of a `Transfer`.

A socket's own timeout is not enough. It covers the whole of a `sendall`, and it takes the time in which the kernel
still sends the request for a silence of the node.
"""

from __future__ import annotations

import http.client
import io
from typing import TYPE_CHECKING, Any, Final

from kraft_log._clock import monotonic
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.runtimes.transfer import Transfer, discard_at_close, unacknowledged_bytes

if TYPE_CHECKING:
    import socket

    from kraft_log.core.runtimes.runtime import Attempt

JOINED_BYTES_MAX: Final = 16 * 1024
"""A body up to this size leaves in one write with its head. Copying a larger one would cost more than that saves."""
TLS_PIECE_BYTES: Final = 64 * 1024
"""A TLS socket reports all of a `send` or nothing, so only pieces show how far an upload has come."""


class _WatchedSocket(io.RawIOBase):
    """What `http.client` gets in place of its socket. It waits in short steps, and checks the transfer between them."""

    def __init__(self, connected: socket.socket, piece_bytes: int | None) -> None:
        self._piece_bytes = piece_bytes
        self._socket = connected
        self.holds_head = False
        """Whether the next `sendall` is a request's head, which waits for its body so that the node wakes only once."""
        self._head = b""

    def watch(self, transfer: Transfer) -> None:
        self._transfer = transfer
        self._received_bytes = 0
        self._check_after(transfer.interval_s)

    def _check_after(self, wait_s: float) -> None:
        self._check_due_s = monotonic() + wait_s
        if self._socket.gettimeout() != wait_s:  # setting it is a system call
            self._socket.settimeout(wait_s)

    def _check(self, unwritten_bytes: int = 0) -> None:
        unsent_bytes = unwritten_bytes + unacknowledged_bytes(self._socket)
        self._check_after(self._transfer.check(unsent_bytes, self._received_bytes))

    def sendall(self, data: bytes | bytearray | memoryview) -> None:
        if self.holds_head:
            self.holds_head = False
            self._head = bytes(data)
            return
        rest = memoryview(self._head + data if self._head else data)
        self._head = b""
        while rest:
            try:
                rest = rest[self._socket.send(rest[: self._piece_bytes]) :]
            except TimeoutError:
                self._check_due_s = 0.0
            if rest and monotonic() >= self._check_due_s:
                self._check(len(rest))

    def readinto(self, buffer: Any) -> int:
        if self._received_bytes and monotonic() >= self._check_due_s:
            self._check()
        while True:
            try:
                count = self._socket.recv_into(buffer)
            except TimeoutError:
                self._check()
            else:
                self._received_bytes += count
                return count

    def readable(self) -> bool:
        return True

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def close(self) -> None:
        """Leave the socket to its `Connection`, because `http.client` calls this before it has read the last body."""


class Connection:
    """An open connection for one request at a time. Its methods raise OSError or `http.client.HTTPException`."""

    def __init__(self, attempt: Attempt) -> None:
        """Connect to the attempt's server."""
        host = attempt.server.host
        port = attempt.server.port
        self._http = (
            http.client.HTTPConnection(host, port, timeout=attempt.connect_s)
            if attempt.tls is None
            else http.client.HTTPSConnection(host, port, timeout=attempt.connect_s, context=attempt.tls)
        )
        try:
            self._http.connect()
            self._peer: str = self._http.sock.getpeername()[0]
        except BaseException:
            self._http.close()
            raise
        self.sock: socket.socket = self._http.sock
        self.idle_since_s = 0.0
        self._http.sock = self._watched = _WatchedSocket(self.sock, None if attempt.tls is None else TLS_PIECE_BYTES)
        self._is_writing = False

    @property
    def is_reusable(self) -> bool:
        """Whether the server keeps the connection open after its last response."""
        return self._http.sock is not None

    def watch(self, attempt: Attempt) -> Transfer:
        """Apply the time limits of this attempt from now on."""
        transfer = Transfer(attempt, attempt.answer_s)
        self._watched.watch(transfer)
        return transfer

    async def send(self, attempt: Attempt) -> None:
        """Write the request to the socket."""
        call = attempt.call
        transfer = self.watch(attempt)
        self._is_writing = not call.counts_only_silence
        if self._is_writing:
            discard_at_close(self.sock, discards=True)
        if attempt.before_last_byte is None:
            self._watched.holds_head = 0 < len(call.body or b"") <= JOINED_BYTES_MAX
            self._http.request(call.method, attempt.target, call.body, attempt.headers)
            return
        body = memoryview(call.body or b"")
        self._http.request(call.method, attempt.target, body[:-1], attempt.headers)
        await attempt.before_last_byte()
        transfer.count_silence(transfer.silence_s)
        self._watched.sendall(body[-1:])

    def receive(self) -> Answer:
        """Read the whole response."""
        with self._http.getresponse() as response:
            if self._is_writing:
                discard_at_close(self.sock, discards=False)
            began_s = monotonic()
            headers = {name.lower(): text for name, text in response.getheaders()}
            return Answer(response.status, headers, response.read(), monotonic() - began_s, self._peer)

    def close(self) -> None:
        self.sock.close()
