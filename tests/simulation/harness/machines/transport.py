"""One end of a simulated connection: asyncio's write buffer, above a kernel with limited space.

The kernel takes what it has space for; the rest waits in the write buffer, whose marks call `pause_writing` and
`resume_writing` through asyncio's own code. The kernels of both ends hold at most `window_bytes` of unread data, so a
slow receiver fills first them and then the buffer. Code that writes to the socket's descriptor bypasses the buffer.
"""

import asyncio
import errno
import socket
from asyncio.transports import _FlowControlMixin
from collections import deque
from collections.abc import Iterable
from contextvars import Context
from socket import IPPROTO_TCP
from typing import TYPE_CHECKING, Any, Final

from tests.simulation.harness.machines.virtual_loop import OsProcess

if TYPE_CHECKING:
    from tests.simulation.harness.machines.network import Connection

TCP_USER_TIMEOUT: Final[int] = getattr(socket, "TCP_USER_TIMEOUT", 18)
WINDOW_BYTES: Final = 256 * 1024
NARROW_BYTES: Final = 1400
BURST_BYTES: Final = 64 * 1024
"""A slow link delivers so much at once. Real packets would only cost more time."""
BURST_S: Final = 1.0
"""A thin link's burst is at most what it carries in this time.

A real link that is busy delivers packets all the time. Seconds of silence would look like a blocked port (L7).
"""
RETRANSMIT_S: Final = 0.25
"""The time after which a kernel sends unacknowledged data again to a machine without power."""


class Socket:
    """What `get_extra_info("socket")` returns."""

    family = socket.AF_INET

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.user_timeout_s = 0.0
        """0: the kernel retries for many minutes."""

    def fileno(self) -> int:
        return self._descriptor

    def setsockopt(self, level: int, option: int, value: int) -> None:
        """Store `TCP_USER_TIMEOUT`; the kernel then also probes an idle connection."""
        if (level, option) == (IPPROTO_TCP, TCP_USER_TIMEOUT):
            self.user_timeout_s = value / 1000


class Transport(_FlowControlMixin):
    def __init__(self, connection: "Connection", os_process: OsProcess, descriptor: int) -> None:
        super().__init__(loop=connection.network.loop)
        self.connection = connection
        self.os_process = os_process
        self.socket = Socket(descriptor)
        self.peer: Transport
        self.window_bytes = WINDOW_BYTES
        self.is_dead = False
        self.is_half_open = False
        """The other end is gone without a reset: its machine lost power, or the link was blocked."""
        self._protocol: Any = None
        self._is_closing = False
        self._is_lost = False
        self._is_paused = False
        self._buffer = bytearray()
        """asyncio's write buffer: what the kernel has not accepted."""
        self._sent: deque[bytes | None] = deque()
        """In transit to the other end; None is the end of the stream."""
        self._on_slow_link: deque[tuple[float, bytes | None]] = deque()
        """The packets that a slow link delays before they are in `_sent`, each with the end of its delay."""
        self._received: deque[bytes | None] = deque()
        self._unread_bytes = 0
        """Accepted by the kernel, and not known to be read by the other end."""
        self._acknowledged_bytes = 0
        """Read by the other end, but the blocked link holds back the acknowledgement."""
        self._arrives_s = 0.0
        self._is_scheduled = False
        self._is_writable_soon = False

    # ---- methods for the protocol

    def write(self, data: Any) -> None:
        if self._is_closing or not data:
            return
        if not self._buffer:
            count = self._send(data)
            if count == len(data):
                return
            data = memoryview(data)[count:]
        self._buffer += data
        self._maybe_pause_protocol()

    def writelines(self, list_of_data: Iterable[Any]) -> None:
        self.write(b"".join(list_of_data))

    def write_directly(self, buffers: Iterable[Any]) -> int:
        """`os.writev` on the descriptor: the number of bytes that the kernel accepts; raises OSError."""
        if self._is_lost:
            raise OSError(errno.EBADF, "the socket is closed")
        count = self._send(b"".join(buffers))
        if not count:
            raise BlockingIOError(errno.EAGAIN, "the socket's buffer is full")
        return count

    def close(self) -> None:
        """Close after all data was sent."""
        if not self._is_closing:
            self._is_closing = True
            if not self._buffer:
                self._end_stream()

    def abort(self) -> None:
        self._force_close(None)

    def _force_close(self, error: Exception | None) -> None:
        if not self._is_lost:
            self._is_closing = True
            self._drop_sent()
            self.reset_peer()
            self._lose(error)

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        self._loop.call_soon(self.deliver)

    def is_reading(self) -> bool:
        return not self._is_paused

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "peername":
            return (f"10.0.0.{self.peer.os_process.address}", 1)
        return self.socket if name == "socket" else default

    def get_write_buffer_size(self) -> int:
        return len(self._buffer)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_protocol(self) -> Any:
        return self._protocol

    # ---- the kernel

    def _send(self, data: Any) -> int:
        """Return how many of these bytes the kernel accepts."""
        count = min(len(data), self.window_bytes - self._unread_bytes)
        if count <= 0:
            return 0
        self._unread_bytes += count
        self._transmit(bytes(data) if count == len(data) else bytes(memoryview(data)[:count]))
        return count

    def _transmit(self, data: bytes | None) -> None:
        link = self.connection.network.slow_links.get((self.os_process.address, self.peer.os_process.address))
        if link is None and not self._on_slow_link:
            self._sent.append(data)
            self.schedule()
            return
        now_s = self._loop.time()
        burst_bytes = BURST_BYTES if link is None else int(min(BURST_BYTES, link.bytes_per_s * BURST_S))
        packets = [None] if data is None else [data[at : at + burst_bytes] for at in range(0, len(data), burst_bytes)]
        for packet in packets:
            due_s = now_s if link is None else link.send(len(packet or b""), now_s)
            if not self._on_slow_link:
                self._loop.call_at(due_s, self._leave_slow_link, context=Context())
            self._on_slow_link.append((due_s, packet))

    def _leave_slow_link(self) -> None:
        if self._on_slow_link:
            self._sent.append(self._on_slow_link.popleft()[1])
            self.schedule()
        if self._on_slow_link:
            self._loop.call_at(self._on_slow_link[0][0], self._leave_slow_link, context=Context())

    def _drop_sent(self) -> None:
        self._sent.clear()
        self._on_slow_link.clear()

    def _end_stream(self) -> None:
        """End the stream after all data was sent; as in a kernel, unread received data causes a reset."""
        if self._received or self.peer._buffer:
            self.reset_peer()
        else:
            self._transmit(None)
        self._lose(None)

    def flush(self) -> None:
        """Continue after a link was unblocked."""
        self.schedule()
        self._free_window()

    def _was_read(self, count: int) -> None:
        """Handle that the other end has read `count` bytes."""
        self._acknowledged_bytes += count
        self._free_window()

    def _free_window(self) -> None:
        network = self.connection.network
        if not self._acknowledged_bytes or not self.peer._reaches_peer():
            return
        self._unread_bytes -= self._acknowledged_bytes
        self._acknowledged_bytes = 0
        if self._buffer and not self._is_writable_soon:
            self._is_writable_soon = True
            self._loop.call_later(network.delay_s(), self._write_ready, context=self.os_process.context)

    def _write_ready(self) -> None:
        """Write from the buffer, since the kernel has space; as in asyncio."""
        self._is_writable_soon = False
        if self._is_lost or not self._buffer:
            return
        del self._buffer[: self._send(self._buffer)]
        self._maybe_resume_protocol()
        if self._is_closing and not self._buffer:
            self._end_stream()

    # ---- transit

    def _reaches_peer(self) -> bool:
        return self.connection.is_open(self.os_process.address, self.peer.os_process.address)

    def schedule(self, after_s: float = 0.0) -> None:
        """Deliver sent data after a delay, in order, while the link is open; or the kernel's probe of the other end."""
        network = self.connection.network
        has_more = bool(self._sent) or (self.is_half_open and (bool(self._buffer) or self.socket.user_timeout_s > 0))
        if self._is_scheduled or not has_more or not self._reaches_peer():
            return
        self._is_scheduled = True
        self._arrives_s = max(self._loop.time() + network.delay_s() + after_s, self._arrives_s)
        self._loop.call_at(self._arrives_s, self._arrive, context=Context())

    def _arrive(self) -> None:
        network, peer = self.connection.network, self.peer
        self._is_scheduled = False
        if not self._reaches_peer():
            return
        if self.is_half_open:
            if peer.is_dead and not network.listens(peer.os_process.address):
                self.schedule(RETRANSMIT_S)
                return
            self._drop_sent()
            self._loop.call_soon(self._lose, ConnectionResetError("reset"), context=self.os_process.context)
            return
        if network.narrow and self._is_stuck():
            if self.socket.user_timeout_s:
                self._loop.call_later(self.socket.user_timeout_s, self._end_if_stuck, context=self.os_process.context)
            return
        peer._received.extend(self._sent)
        self._sent.clear()
        if not peer.is_dead and peer._protocol is not None:
            self._loop.call_soon(peer.deliver, context=peer.os_process.context)

    def _is_stuck(self) -> bool:
        is_narrow = (self.os_process.address, self.peer.os_process.address) in self.connection.network.narrow
        return is_narrow and any(data is not None and len(data) > NARROW_BYTES for data in self._sent)

    def _end_if_stuck(self) -> None:
        if self._is_stuck():
            self._force_close(TimeoutError(errno.ETIMEDOUT, "a packet is not acknowledged"))

    def deliver(self) -> None:
        """Pass received data to the protocol, in the process that owns this end."""
        while self._received and not (self._is_paused or self._is_closing):
            data = self._received.popleft()
            if data is None:
                self._is_closing = True
                self._lose(None)
            else:
                left = self._hand_over(data)
                if left:
                    self._received.appendleft(left)
                self.peer._was_read(len(data) - len(left))

    def _hand_over(self, data: bytes) -> bytes:
        """Pass data to either kind of protocol; returns the rest if the protocol stops reading."""
        protocol = self._protocol
        if not isinstance(protocol, asyncio.BufferedProtocol):
            protocol.data_received(data)
            return b""
        while data and not (self._is_paused or self._is_lost):
            space = protocol.get_buffer(-1)
            count = min(len(space), len(data))
            space[:count] = data[:count]
            data = data[count:]
            protocol.buffer_updated(count)
        return data

    def miss_peer(self, link: tuple[int, int] | None = None) -> None:
        """Start the user timeout, since nothing arrives from the other end while this link is blocked, or for ever."""
        if self.is_half_open:
            self.schedule()
        if self.socket.user_timeout_s:
            self._loop.call_later(self.socket.user_timeout_s, self._give_up, link, context=self.os_process.context)

    def _give_up(self, link: tuple[int, int] | None) -> None:
        now_s = self._loop.time()
        blocked_since_s = 0.0 if link is None else self.connection.blocked_since_s(link)
        if now_s - blocked_since_s >= self.socket.user_timeout_s:
            self._force_close(TimeoutError(errno.ETIMEDOUT, "no answer from the other end"))

    def reset_peer(self) -> None:
        """Reset the other end, unless the link is blocked."""
        network, peer = self.connection.network, self.peer
        if self._reaches_peer():
            error = ConnectionResetError("reset by peer")
            delay_s = network.delay_s() + network.distance_s(self.os_process.address, peer.os_process.address)
            self._loop.call_later(delay_s, peer._lose, error, context=peer.os_process.context)
        else:
            peer.is_half_open = True

    def break_off(self, error: Exception) -> None:
        """Reset this end; data in transit is lost."""
        self._drop_sent()
        if not self.is_dead:
            self._loop.call_soon(self._lose, error, context=self.os_process.context)

    def _lose(self, error: Exception | None) -> None:
        if self._is_lost:
            return
        self._is_lost = self._is_closing = True
        self._buffer.clear()
        if error is not None:
            self._drop_sent()
        if self._protocol is not None:
            self._loop.call_soon(self._protocol.connection_lost, error, context=self.os_process.context)
        if self.peer._is_lost or self.peer.is_dead:
            self.connection.network.left(self.connection)
