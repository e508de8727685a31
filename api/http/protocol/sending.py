"""Send large answers, and close connections whose clients do not read them.

Once a second, and after each large answer, the bytes that still wait in a connection's transport are counted as bytes
in flight. aiohttp alone sends small answers.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kraft.sockets.unsent_bytes import can_send, unacknowledged_bytes, unsent_bytes

if TYPE_CHECKING:
    import asyncio

    from aiohttp import web

    from api.http.protocol.in_flight import InFlightBytes

LARGE_BYTES: Final = 64 * 1024
"""A larger answer counts until the transport has sent it; a smaller one only until it is complete."""
PIECE_BYTES: Final = 256 * 1024
"""To encrypt this much blocks the event loop for about a quarter of a millisecond."""
TLS_HIGH_WATER_BYTES: Final = 64 * 1024
"""Without it aiohttp buffers half a MiB of each TLS connection."""
PRESSED_DEADLINE_S: Final = 5.0
"""The deadline for clients that do not read, while answers use most of their limit."""


async def send(request: web.Request, response: web.Response) -> None:
    """Send the whole answer; raises ConnectionError if the client has closed the connection."""
    body = response.body
    assert isinstance(body, bytes)
    await response.prepare(request)  # while the body is set, so that Content-Length is right
    transport = request.transport
    is_encrypted = transport is not None and transport.get_extra_info("ssl_object") is not None
    if is_encrypted and request.method != "HEAD":
        response.body = None
        with memoryview(body) as pieces:
            for start in range(0, len(body), PIECE_BYTES):
                check_connected(request)
                await response.write(pieces[start : start + PIECE_BYTES])
    await response.write_eof()


def check_connected(request: web.Request) -> None:
    """Raise ConnectionError if the client has left; over TLS aiohttp sees that only at the loop's next turn."""
    if request.transport is None or not can_send(request.transport):
        raise ConnectionResetError("the client has closed the connection")


class UnsentAnswers:
    """The bytes that one client has not read yet, and since when it reads nothing."""

    __slots__ = ("_account", "_deadline_s", "_left_bytes", "_taken_s", "_transport", "_unsent_bytes")

    def __init__(self, transport: asyncio.Transport, account: InFlightBytes, *, deadline_s: float) -> None:
        self._transport = transport
        self._account = account
        self._deadline_s = deadline_s
        self._unsent_bytes = 0
        self._left_bytes = 0
        self._taken_s = 0.0
        if transport.get_extra_info("ssl_object") is not None:
            transport.set_write_buffer_limits(high=TLS_HIGH_WATER_BYTES)

    def check_progress(self, now_s: float) -> None:
        """Count the unsent bytes; abort the connection if the client has read none until the deadline."""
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
        """Count and return the bytes that the transport has not sent."""
        unsent = unsent_bytes(self._transport)
        self._hold(unsent)
        return unsent

    def release(self) -> None:
        """Release the bytes of a closed connection."""
        self._hold(0)

    def _hold(self, unsent: int) -> None:
        if unsent != self._unsent_bytes:
            self._account.change_answers(unsent - self._unsent_bytes)
            self._unsent_bytes = unsent
