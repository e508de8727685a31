"""One end of a record link: a connection for calls that sends all messages of one loop iteration in one write."""

import asyncio
from collections.abc import Callable
from typing import Any, Final

from msgspec import msgpack

from broker.calls.connection import CallConnection, Received
from wire.frames import LENGTH_BYTES, ReceiveBuffers

WRITE_BYTES_MAX: Final = 256 * 1024
"""Once so many bytes are queued, they are written at once, without waiting for the end of the loop's iteration."""

_encode_into: Final = msgpack.Encoder().encode_into


class RecordConnection(CallConnection[Received]):
    def __init__(
        self,
        transport: asyncio.Transport,
        receives: type[Received],
        buffers: ReceiveBuffers,
        *,
        on_message: Callable[[Any, Received], None],
        on_lost: Callable[[Any], object],
        on_backlog_change: Callable[[int], None] = lambda _: None,
    ) -> None:
        """`on_backlog_change` gets each change in the number of bytes that wait because the other end reads slowly."""
        super().__init__(transport, receives, buffers, on_message=on_message, on_lost=on_lost)
        self._loop = asyncio.get_running_loop()
        self._on_backlog_change = on_backlog_change
        self._queued = bytearray()
        self._backlog_bytes = 0
        self.is_writable = asyncio.Event()
        """An event that is clear while the other end reads too slowly. It is set again if the connection is lost."""
        self.is_writable.set()
        self.received_bytes = 0

    @property
    def is_within_message(self) -> bool:
        """Whether a part of the next message has arrived."""
        return self._frames.pending_bytes > 0

    def queue(self, fields: tuple[Any, ...]) -> None:
        """Queue a `Request` or `Reply`, given as the tuple of its fields, to send with this iteration's other messages.

        The call or answer in the tuple is not encoded yet, which saves a copy.
        """
        queued = self._queued
        start = len(queued)
        try:
            _encode_into(fields, queued, start + LENGTH_BYTES)
        except BaseException:
            del queued[start:]  # half a message would break the link for all calls
            raise
        try:
            queued[start : start + LENGTH_BYTES] = (len(queued) - start - LENGTH_BYTES).to_bytes(LENGTH_BYTES, "big")
            if len(queued) >= WRITE_BYTES_MAX:
                self.flush()
            elif start == 0:
                self._loop.call_soon(self.flush)
        except Exception:
            self.close()  # nothing might send the queue any more, so the next call opens a new connection (L11)
            raise

    def flush(self) -> None:
        try:
            queued, self._queued = self._queued, bytearray()
            if queued and not self._transport.is_closing():
                self._transport.write(queued)
                if not self.is_writable.is_set():
                    self._set_backlog(self._transport.get_write_buffer_size())
        except Exception:
            self.close()  # as in `queue`
            raise

    def _set_backlog(self, size_bytes: int) -> None:
        self._on_backlog_change(size_bytes - self._backlog_bytes)
        self._backlog_bytes = size_bytes

    def pause_writing(self) -> None:
        self.is_writable.clear()

    def resume_writing(self) -> None:
        self._set_backlog(0)
        self.is_writable.set()

    def buffer_updated(self, nbytes: int) -> None:
        self.received_bytes += nbytes
        super().buffer_updated(nbytes)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self.resume_writing()
