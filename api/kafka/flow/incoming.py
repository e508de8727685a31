"""The incoming side of a connection, which assembles requests from bytes and reserves memory for large requests.

The rest of a large request is read only after memory for its whole size has been reserved. Until then the connection
holds just the bytes of the first read. Bytes that are not a valid request raise InvalidFrameError.

Invariants:
- Memory is reserved for a request only while its connection is being read, or once the request is complete.
- A request that was passed to `keep` is counted as long as it is in memory, even after the connection has closed.
"""

import asyncio
from collections.abc import Callable, Collection
from typing import Final

from api.kafka.flow.bytes_in_flight import SMALL_REQUEST_BYTES, KafkaBytesInFlight
from runtime.background.work_queue import WorkQueue
from wire.connection import InvalidFrameError, ReceiveBuffers, RequestFrame, ServerConnection

DEADLINE_BYTES: Final = 16 * 1024 * 1024
"""A request of up to this size must arrive within the usual deadline. A larger one gets proportionally more time."""
BYTES_PER_S_MIN: Final = 1_000
"""A request that keeps this rate outlasts its deadline (P6), unless memory is short."""
BUSY_READ_BYTES: Final = 16 * 1024
"""The size of a read on an overloaded node, because it takes long to split 256 KiB into small requests."""
PRESSED_DEADLINE_S: Final = 5.0
"""While memory is short, a connection is closed if no byte of its incomplete request arrives for this long."""


class IncomingRequests:
    """Splits the bytes of one connection into requests, and keeps their memory counted in `KafkaBytesInFlight`."""

    __slots__ = (
        "_account",
        "_begun_bytes",
        "_begun_s",
        "_exempt_bytes",
        "_has_whole_requests",
        "_has_whole_size",
        "_held_bytes",
        "_is_closed",
        "_is_throttled",
        "_is_waiting",
        "_loop",
        "_on_admitted",
        "_queue",
        "_received_s",
        "_request_bytes_max",
        "_wire",
    )

    def __init__(
        self,
        account: KafkaBytesInFlight,
        request_bytes_max: int,
        buffers: ReceiveBuffers,
        queue: WorkQueue,
        on_admitted: Callable[[], None],
    ) -> None:
        """`on_admitted` is called when reading can continue after `settle` returned False."""
        self._loop = asyncio.get_running_loop()
        self._account = account
        self._queue = queue
        self._request_bytes_max = request_bytes_max
        self._wire = ServerConnection(request_bytes_max, buffers)
        self._on_admitted = on_admitted
        self._is_waiting = False
        self._has_whole_size = False
        """Whether memory is reserved for the whole of the large request that is being received."""
        self._is_closed = False
        self._is_throttled = False
        self._begun_bytes = self._held_bytes = self._exempt_bytes = 0
        self._received_s = self._loop.time()
        self._has_whole_requests = False
        """Whether a request has arrived since the last call of `idle_s`. The flag saves reading the clock each time."""
        self._begun_s: float | None = None
        """When the incomplete request began to arrive, or None if there is no incomplete request."""

    def idle_s(self, now_s: float) -> float:
        """Return for how many seconds the client has sent nothing. Called once a second, it is only that exact."""
        if self._has_whole_requests:
            self._has_whole_requests = False
            self._received_s = now_s
        return now_s - self._received_s

    def space(self) -> memoryview:
        """Return the buffer for the next read from the socket.

        While memory for requests is short the buffer is small, because the read may begin a large request that has no
        memory reserved yet.
        """
        space = self._wire.space()
        if self._queue.is_in_use and self._begun_bytes < BUSY_READ_BYTES and not self._has_whole_size:
            return space[:BUSY_READ_BYTES]
        requests = self._account.requests
        if not requests.held_bytes or self._has_whole_size or not requests.is_pressed:
            return space
        return space[:SMALL_REQUEST_BYTES]

    def received(self, count: int) -> list[RequestFrame]:
        """Return the requests that the `count` bytes of the last read have completed.

        Raise InvalidFrameError if the bytes are not a valid request. No request can be received after that.
        """
        try:
            frames = self._wire.received(count)
        except InvalidFrameError as error:
            self._begun_bytes = 0
            self._begun_s = None
            self._has_whole_size = False
            if error.frame_bytes is not None:
                error.args = (self._refusal_text(error.frame_bytes),)
            raise
        self._begun_bytes = self._wire.pending_bytes
        if frames:
            self._has_whole_size = False
        if not self._begun_bytes:
            self._begun_s = None
            self._has_whole_requests = True
            return frames
        self._received_s = self._loop.time()
        if frames or self._begun_s is None:
            self._begun_s = self._received_s
        return frames

    def keep(self, frame: RequestFrame, until: asyncio.Future[None]) -> None:
        """Count the memory of a request that its handler still holds, until the future `until` is done."""
        size_bytes = frame.size_bytes
        change = self._account.requests.change
        change(size_bytes)
        until.add_done_callback(lambda _: change(-size_bytes))

    def read_on(self) -> None:
        """Restart the deadlines after a pause in which the connection was not read."""
        self._received_s = self._loop.time()
        if self._begun_s is not None:
            self._begun_s = self._received_s

    def settle(self, unhandled: Collection[RequestFrame], *, is_throttled: bool) -> bool:
        """Bring the count of this connection's memory up to date, and return whether the connection may be read.

        `unhandled` are the complete requests that wait to be handled. If a large request has begun to arrive, try to
        reserve its memory. A throttled connection may be read only to finish a request whose memory is already
        reserved.
        """
        self._is_throttled = is_throttled
        begun_bytes = self._begun_bytes
        if not (begun_bytes or unhandled or self._held_bytes or self._exempt_bytes):
            return not is_throttled
        if self._is_closed:
            return False
        whole_bytes = self._wire.frame_bytes if begun_bytes else 0
        is_large = whole_bytes > SMALL_REQUEST_BYTES
        sizes = [frame.size_bytes for frame in unhandled]
        large_bytes = sum(size for size in sizes if size > SMALL_REQUEST_BYTES)
        exempt_bytes = sum(sizes) - large_bytes
        held_bytes = large_bytes
        if self._has_whole_size:
            held_bytes += whole_bytes
        else:
            exempt_bytes += begun_bytes
        self._hold(held_bytes, exempt_bytes)
        if is_large and not (self._has_whole_size or self._is_waiting or is_throttled or unhandled):
            if self._account.requests.reserve(whole_bytes, self._on_reserved, now_s=self._received_s):
                self._has_whole_size = True
                self._held_bytes += whole_bytes
            else:
                self._is_waiting = True
        return not self._is_waiting and (self._has_whole_size or not is_throttled)

    def is_overdue(self, now_s: float, deadline_s: float) -> bool:
        """Return whether the request that has begun to arrive has missed its deadline."""
        if self._begun_s is None or self._is_waiting or self._is_closed:
            return False
        if self._is_throttled and not self._has_whole_size:
            return False  # the connection is not read
        if self._account.requests.is_pressed and now_s - self._received_s > PRESSED_DEADLINE_S:
            return True
        limit_s = deadline_s * max(1.0, self._wire.frame_bytes / DEADLINE_BYTES)
        if not self._account.requests.is_pressed and now_s - self._received_s <= deadline_s:
            limit_s += self._begun_bytes / BYTES_PER_S_MIN
        return now_s - self._begun_s > limit_s

    def close(self) -> None:
        """Release all memory of this connection. Nothing can be received afterwards."""
        self._is_closed = True
        self._begun_bytes = 0
        self._wire.close()
        self._account.requests.leave_queue(self._on_reserved)
        self._hold(0, 0)

    def _on_reserved(self) -> None:
        self._is_waiting = False
        self._has_whole_size = True
        self._held_bytes += self._wire.frame_bytes
        self._on_admitted()

    def _refusal_text(self, size_bytes: int) -> str:
        if size_bytes < 0:
            return f"a request cannot have {size_bytes} bytes"
        return (
            f"a request of {size_bytes} bytes is above socket.request.max.bytes={self._request_bytes_max}: raise that,"
            " or let the client send less at once (another protocol may look like this too)"
        )

    def _hold(self, held_bytes: int, exempt_bytes: int) -> None:
        if held_bytes != self._held_bytes:
            change_bytes = held_bytes - self._held_bytes
            self._held_bytes = held_bytes
            self._account.requests.change(change_bytes)
        if exempt_bytes != self._exempt_bytes:
            change_bytes = exempt_bytes - self._exempt_bytes
            self._exempt_bytes = exempt_bytes
            self._account.change_exempt(change_bytes)
