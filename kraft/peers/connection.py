"""One TCP connection to another node: a hello from each side, then frames.

It owns the handshake with its deadline, the buffer limits and the socket's keepalive settings, and passes decoded
frames to its owner (`PeerTransport`). It closes if the peer does not start with a hello in time, sends a malformed
frame, or sends a hello that the owner refuses.

Invariants: it calls the owner's `on_established` at most once, and `on_lost` exactly once after that; it delivers
nothing after `close`; at most `MAX_QUEUED_BYTES` wait for a slow reader.
"""

import asyncio
from typing import Any, Final, Protocol, cast

import structlog

from kraft.peers.frames import (
    MAX_FRAME_BYTES,
    MAX_HELLO_FRAME_BYTES,
    FrameError,
    FrameKind,
    FrameReader,
    Hello,
    Refusal,
    decode_body,
    encode_frame,
)
from runtime.sockets.dead_peers import watch_for_dead_peer

HELLO_TIMEOUT_S: Final = 5.0
# With more unsent bytes than this a peer gets no more entries.
SLOW_PEER_BYTES: Final = 4 * 1024 * 1024
# With more unsent bytes than this the connection closes.
MAX_QUEUED_BYTES: Final = 32 * 1024 * 1024
# How long the kernel takes to detect a dead peer, idle or not.

_log = structlog.get_logger("kraft.peer")


class ConnectionOwner(Protocol):
    """Receives a connection's events, on the connection's loop."""

    def on_open(self, connection: "PeerConnection") -> bool: ...
    def own_hello(self, dialed: int | None = None) -> Hello: ...
    def refusal_of(self, connection: "PeerConnection", hello: Hello) -> Refusal | None: ...
    def on_established(self, connection: "PeerConnection") -> None: ...
    def on_frame(self, connection: "PeerConnection", kind: FrameKind, value: Any) -> None: ...
    def on_refusal(self, connection: "PeerConnection", refusal: Refusal) -> None: ...
    def on_lost(self, connection: "PeerConnection") -> None: ...


class PeerConnection(asyncio.Protocol):
    """One side of a connection between two nodes.

    `expected_node_id` is the node that this side has dialed, or None if this side has accepted the connection.
    """

    def __init__(self, owner: ConnectionOwner, *, expected_node_id: int | None) -> None:
        self.expected_node_id = expected_node_id
        self.hello: Hello | None = None
        """The peer's latest hello; None until the connection is established."""
        self.refused = False
        self.closed = False
        self.finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._is_lost = False
        self._owner = owner
        self._reader = FrameReader(MAX_HELLO_FRAME_BYTES)
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None

    @property
    def is_dialer(self) -> bool:
        """Whether this side opened the connection."""
        return self.expected_node_id is not None

    @property
    def node_id(self) -> int:
        """The peer's node id, once the connection is established."""
        assert self.hello is not None
        return self.hello.node_id

    @property
    def address(self) -> str:
        """The peer's address, for log messages."""
        return str(self._transport.get_extra_info("peername")) if self._transport else "?"

    @property
    def certificate(self) -> dict[str, Any] | None:
        """The peer's verified certificate as `ssl.getpeercert` gives it; None without TLS."""
        assert self._transport is not None
        return cast("dict[str, Any] | None", self._transport.get_extra_info("peercert"))

    @property
    def queued_bytes(self) -> int:
        """The number of written bytes that the kernel has not accepted yet."""
        return self._transport.get_write_buffer_size() if self._transport else 0

    @property
    def is_slow(self) -> bool:
        """Whether the peer reads too slowly to get more entries."""
        return self.queued_bytes >= SLOW_PEER_BYTES

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the deadline for the peer's hello. The side that has dialed sends its hello first."""
        self._transport = cast("asyncio.Transport", transport)
        if not self._owner.on_open(self):
            self.closed = True
            self._transport.abort()
            return
        self._transport.set_write_buffer_limits(high=SLOW_PEER_BYTES)
        sock = transport.get_extra_info("socket")
        if sock is not None:
            watch_for_dead_peer(sock)
        self._deadline = asyncio.get_running_loop().call_later(HELLO_TIMEOUT_S, self._hello_overdue)
        if self.is_dialer:
            self.send(encode_frame(FrameKind.HELLO, self._owner.own_hello(self.expected_node_id)))

    def data_received(self, data: bytes) -> None:
        """Handle each frame that is complete. A malformed frame closes the connection."""
        if self.closed:
            return
        self._reader.feed(data)
        try:
            while not self.closed and (frame := self._reader.next_frame()) is not None:
                self._take(*frame)
        except FrameError as error:
            _log.warning("peer connection closed: bad frame", peer=self.address, reason=str(error))
            self.close()

    def send(self, frame: bytes | bytearray) -> None:
        """Queue whole frames; closes the connection if the peer reads too slowly."""
        if self.closed or self._transport is None or self._transport.is_closing():
            return
        self._transport.write(frame)
        if self.queued_bytes > MAX_QUEUED_BYTES:
            _log.warning("peer connection closed: peer reads too slowly", peer=self.address, queued=self.queued_bytes)
            # Close in the next loop iteration, because `close` calls the owner, which may be in the middle of a change.
            asyncio.get_running_loop().call_soon(self.close)

    def close(self) -> None:
        """Close at once and drop queued bytes; safe to call twice."""
        if self.closed:
            return
        self.closed = True
        if self._deadline is not None:
            self._deadline.cancel()
        if self._transport is not None and not self._is_lost:  # asyncio could report the loss twice, and then fail
            self._transport.abort()
        if self.hello is not None:
            self._owner.on_lost(self)

    def connection_lost(self, _error: Exception | None) -> None:
        """Close this side and complete `finished`. asyncio calls this when the socket is closed."""
        self._is_lost = True
        self.close()
        if not self.finished.done():
            self.finished.set_result(None)

    def _take(self, kind: int, body: bytes) -> None:
        value = decode_body(kind, body)
        if self.hello is not None:
            self._owner.on_frame(self, FrameKind(kind), value)
        elif isinstance(value, Hello):
            self._on_hello(value)
        elif isinstance(value, Refusal) and self.is_dialer:
            self._give_up(value)
        else:
            raise FrameError("sent a frame before its hello")

    def _on_hello(self, hello: Hello) -> None:
        refusal = self._owner.refusal_of(self, hello)
        if refusal is not None:
            self._refuse(refusal)
            return
        if self._deadline is not None:
            self._deadline.cancel()
        self.hello = hello
        self._reader.max_frame_bytes = MAX_FRAME_BYTES
        if not self.is_dialer:
            self.send(encode_frame(FrameKind.HELLO, self._owner.own_hello()))
        self._owner.on_established(self)

    def _refuse(self, refusal: Refusal) -> None:
        assert self._transport is not None
        if self.is_dialer:
            self._give_up(refusal)
            return
        self._owner.on_refusal(self, refusal)
        self.send(encode_frame(FrameKind.REFUSAL, refusal))
        self.closed = True  # ignore what the peer sends from here on; the queued refusal is still sent
        if self._deadline is not None:
            self._deadline.cancel()
        self._transport.close()

    def _give_up(self, refusal: Refusal) -> None:
        self.refused = True
        self._owner.on_refusal(self, refusal)
        self.close()

    def _hello_overdue(self) -> None:
        _log.warning("peer connection closed: no hello in time", peer=self.address, timeout_s=HELLO_TIMEOUT_S)
        self.close()
