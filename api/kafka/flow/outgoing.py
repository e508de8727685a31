"""The outgoing side of a connection: sends answers, counts unread bytes, and notices clients that do not read.

What the socket accepts at once is written without a copy. The rest waits in a queue, from which the transport gets one
piece at a time; so the progress of every piece is known, also over TLS, where asyncio does not report what it has
encrypted. Invariants: bytes leave in the order of `write`; all unsent bytes are counted, including those in the
transport's buffers, and the count is updated with each piece and every `check_progress`; bytes that the client has read
do not count.
"""

import asyncio
import itertools
import os
from collections import deque
from collections.abc import Callable
from typing import Final

from api.kafka.flow.bytes_in_flight import BytesInFlight
from kraft.sockets.unsent_bytes import can_send, unacknowledged_bytes, unsent_bytes
from wire.schema import Buffer

PIECE_BYTES: Final = 64 * 1024
WRITEV_MAX: Final = 1024
"""IOV_MAX of Linux and macOS."""


class OutgoingAnswers:
    """The outgoing side of one connection."""

    __slots__ = (
        "_account",
        "_given_bytes",
        "_held_bytes",
        "_is_closing",
        "_is_for_follower",
        "_is_paused",
        "_kept_bytes",
        "_loop",
        "_on_taken",
        "_queue",
        "_sent_of_first",
        "_socket_fd",
        "_taken_bytes",
        "_taken_s",
        "_transport",
        "_writes_directly",
        "queued_bytes",
    )

    def __init__(self, transport: asyncio.Transport, account: BytesInFlight, on_taken: Callable[[], None]) -> None:
        """`on_taken` is called when the client has read a part of the queue."""
        self._transport = transport
        self._account = account
        self._on_taken = on_taken
        self._loop = asyncio.get_running_loop()
        socket = transport.get_extra_info("socket")
        is_encrypted = transport.get_extra_info("ssl_object") is not None
        self._socket_fd: int | None = None if socket is None else socket.fileno()
        self._writes_directly = socket is not None and not is_encrypted
        self._queue: deque[Buffer] = deque()
        self._sent_of_first = 0
        self.queued_bytes = 0
        """The size of the queued answers. Each buffer counts whole, since it stays in memory until its last byte has
        left."""
        self._kept_bytes = 0
        self._held_bytes = 0
        self._given_bytes = self._taken_bytes = 0
        self._taken_s = 0.0
        self._is_paused = False
        self._is_closing = False
        self._is_for_follower = False

    def start(self) -> None:
        """Make asyncio report whenever its buffer starts to fill or becomes empty; it may do so at once."""
        # With 0 its TLS transport would report an empty buffer as full.
        self._transport.set_write_buffer_limits(high=0 if self._writes_directly else 1, low=0)

    def stalled_s(self, now_s: float) -> float:
        """Return how long the client has read nothing of its answers, or has kept a closing connection open."""
        return now_s - self._taken_s if self._is_closing or self._held_bytes > self._kept_bytes else 0.0

    def write(self, buffers: list[Buffer]) -> None:
        """Send the buffers after those written before; no effect after `close`."""
        if self._is_closing or self._transport.is_closing():
            return
        if not self._queue and not self._is_paused:
            if self._writes_directly:
                count, self._sent_of_first = self._write_now(buffers)
                if count == len(buffers):
                    return
                buffers = buffers[count:]
            self._taken_s = self._loop.time()
            self._given_bytes = self._taken_bytes = 0
        self._queue.extend(buffers)
        size_bytes = sum(map(len, buffers))
        self.queued_bytes += size_bytes
        self._given_bytes += size_bytes
        self._feed()

    def keep(self, count: int) -> None:
        """Count answers that wait for an earlier one, or release some."""
        self._kept_bytes += count
        self._note()

    def serve_follower(self) -> None:
        """Exempt the connection's answers from the limit from now on: a follower must not wait for consumers."""
        if not self._is_for_follower:
            held_bytes, self._held_bytes = self._held_bytes, 0
            self._account.answers.change(-held_bytes)
            self._is_for_follower = True
            self._note()

    def pause(self) -> None:
        """Note that the transport's buffer is not empty."""
        self._is_paused = True

    def resume(self) -> None:
        """Continue with the queue: the transport's buffer is empty."""
        self._is_paused = False
        self._taken_s = self._loop.time()
        if self._queue:
            if self._writes_directly:
                self._write_queue_now()
            self._feed()
            self._on_taken()
        else:
            self._note()

    def check_progress(self, now_s: float) -> None:
        """Update the progress once a second, including that of the kernel's buffer, which nothing reports."""
        if self._held_bytes <= self._kept_bytes:
            return
        left_bytes = self.queued_bytes - self._sent_of_first + unsent_bytes(self._transport)
        taken_bytes = self._given_bytes - left_bytes - unacknowledged_bytes(self._transport)
        if taken_bytes > self._taken_bytes:
            self._taken_s = now_s
        self._taken_bytes = taken_bytes
        self._note()

    def close(self) -> None:
        """Close the connection once everything is sent."""
        if not self._is_closing:
            self._is_closing = True
            if not self._queue:
                self._end()

    def release(self) -> None:
        """Release the memory of a closed connection."""
        self._queue.clear()
        self.queued_bytes = self._kept_bytes = 0
        self._hold(0)

    def _feed(self) -> None:
        """Pass pieces to the transport until its buffer holds something."""
        queue = self._queue
        while queue and not self._is_paused and can_send(self._transport):
            first, start = queue[0], self._sent_of_first
            end = start + PIECE_BYTES
            if end < len(first):
                self._sent_of_first = end
                self._transport.write(bytes(memoryview(first)[start:end]))
                continue
            self.queued_bytes -= len(queue.popleft())
            self._sent_of_first = 0
            self._transport.write(self._with_following(memoryview(first)[start:] if start else first))
        self._note()
        if self._is_closing and not queue:
            self._end()

    def _with_following(self, first: Buffer) -> Buffer:
        """Fill a piece from the queue: an answer may have two buffers for each partition, and a write is slow."""
        queue, parts, size_bytes = self._queue, [first], len(first)
        while queue and size_bytes + len(queue[0]) <= PIECE_BYTES:
            parts.append(queue.popleft())
            size_bytes += len(parts[-1])
        self.queued_bytes -= size_bytes - len(first)
        return first if len(parts) == 1 else b"".join(parts)

    def _end(self) -> None:
        """Close the transport. Over TLS this may never end if the client closed its side while requests were unread."""
        self._taken_s = self._loop.time()
        self._transport.close()

    def _write_queue_now(self) -> None:
        queue, start = self._queue, self._sent_of_first
        buffers = list(itertools.islice(queue, WRITEV_MAX))
        if start:
            buffers[0] = memoryview(buffers[0])[start:]
        count, sent = self._write_now(buffers)
        self._sent_of_first = sent if count else start + sent
        for _ in range(count):
            self.queued_bytes -= len(queue.popleft())

    def _write_now(self, buffers: list[Buffer]) -> tuple[int, int]:
        """Write what the socket accepts at once; returns the number of complete buffers, and the bytes of the next one.

        This avoids the copies that asyncio makes: before Python 3.12 two for each fetched MiB, more than all other
        work.
        """
        assert self._socket_fd is not None
        try:
            written = os.writev(self._socket_fd, buffers[:WRITEV_MAX])
        except OSError:
            return 0, 0  # the socket is full, or has failed; then the transport meets the same failure
        for position, buffer in enumerate(buffers):
            if written < len(buffer):
                return position, written
            written -= len(buffer)
        return len(buffers), 0

    def _note(self) -> None:
        self._hold(self._kept_bytes + self.queued_bytes + unsent_bytes(self._transport))

    def _hold(self, held_bytes: int) -> None:
        count = held_bytes - self._held_bytes
        if count:
            self._held_bytes = held_bytes
            if self._is_for_follower:
                self._account.change_exempt(count)
            else:
                self._account.answers.change(count)
