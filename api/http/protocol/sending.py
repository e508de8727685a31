"""Sends large answers, and closes the connections of clients that do not read their answers.

Once a second, and after each large answer, the bytes that still wait in a connection's transport are counted as bytes
in flight. Small answers do not go through `send`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from broker.steps import PARTITION_BYTES_MAX, STEP_BYTES
from runtime.background.client_tasks import pause
from runtime.sockets.unsent_bytes import unacknowledged_bytes

if TYPE_CHECKING:
    import asyncio

    from aiohttp import web

    from api.http.protocol.in_flight import HttpBytesInFlight

LARGE_BYTES: Final = 64 * 1024
"""An answer above this size counts as bytes in flight until the transport has sent it.

A smaller answer counts only until it is built.
"""
PIECE_BYTES: Final = 256 * 1024
"""How much is written to a connection at a time. Encrypting it blocks the event loop for about 0.25 ms."""
PRESSED_DEADLINE_S: Final = 5.0
"""How long a client may read nothing before it is disconnected, while answers use most of their memory limit."""


async def send(request: web.Request, response: web.Response) -> None:
    """Send the whole answer. Raises ConnectionError if the client has closed the connection."""
    body = response.body
    assert isinstance(body, bytes)
    # This must happen while the body is still set, so that Content-Length is right.
    await response.prepare(request)
    transport = request.transport
    is_encrypted = transport is not None and transport.get_extra_info("ssl_object") is not None
    is_long = is_encrypted or len(body) > PARTITION_BYTES_MAX
    if (is_long or len(body) > PIECE_BYTES) and request.method != "HEAD":
        # The body is written in pieces, because the transport copies all that the socket does not take, which would
        # double the memory of an unread answer. Encrypting all of it at once would also block the event loop. The body
        # is taken out of the response so that `write_eof` does not send it a second time.
        response.body = None
        with memoryview(body) as pieces:
            for start in range(0, len(body), PIECE_BYTES):
                if is_long and start and start % STEP_BYTES == 0:
                    await pause()  # a write pauses by itself only if the client reads too slowly
                check_connected(request)
                await response.write(pieces[start : start + PIECE_BYTES])
    await response.write_eof()


def check_connected(request: web.Request) -> None:
    """Raise ConnectionError if the client has closed the connection."""
    if request.transport is None or request.transport.is_closing():
        raise ConnectionResetError("the client has closed the connection")


class UnsentAnswers:
    """Tracks the answer bytes that one client has not read yet, and disconnects the client if it stops reading."""

    __slots__ = ("_account", "_deadline_s", "_left_bytes", "_taken_s", "_transport", "_unsent_bytes")

    def __init__(self, transport: asyncio.Transport, account: HttpBytesInFlight, *, deadline_s: float) -> None:
        self._transport = transport
        self._account = account
        self._deadline_s = deadline_s
        self._unsent_bytes = 0
        self._left_bytes = 0
        """The bytes that were in the transport or unacknowledged in the kernel at the last check."""
        self._taken_s = 0.0
        """When a check last found that `_left_bytes` had changed."""

    def check_progress(self, now_s: float) -> None:
        """Update the count of unsent bytes, and abort the connection if the client has read nothing for too long."""
        unsent = self.count()
        if not unsent:
            self._left_bytes = 0
            return
        left = unsent + unacknowledged_bytes(self._transport)
        deadline_s = min(self._deadline_s, PRESSED_DEADLINE_S) if self._account.is_pressed else self._deadline_s
        if left != self._left_bytes:
            self._left_bytes = left
            self._taken_s = now_s
        elif now_s - self._taken_s > deadline_s:
            self._transport.abort()

    def count(self) -> int:
        """Return how many bytes the transport has not sent yet, and count them as the node's bytes in flight."""
        unsent = self._transport.get_write_buffer_size()
        self._hold(unsent)
        return unsent

    def release(self) -> None:
        """Stop counting this connection's unsent bytes as bytes in flight. Call it when the connection has closed."""
        self._hold(0)

    def _hold(self, unsent: int) -> None:
        if unsent != self._unsent_bytes:
            self._account.add_answers_unchecked(unsent - self._unsent_bytes)
            self._unsent_bytes = unsent
