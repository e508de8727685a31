"""Has the kernel end a connection whose other end has vanished without closing it."""

import contextlib
import socket
from typing import Final

DEAD_PEER_MS: Final = 3000
_OPTIONS: Final = {
    "TCP_KEEPIDLE": 1,
    "TCP_KEEPALIVE": 1,  # the name of TCP_KEEPIDLE on macOS
    "TCP_KEEPINTVL": 1,
}


def watch_for_dead_peer(sock: socket.socket, timeout_ms: int = DEAD_PEER_MS) -> None:
    """Let the kernel detect a dead peer, by keepalive probes and a timeout for unacknowledged data."""
    limits = {"TCP_KEEPCNT": timeout_ms // 1000, "TCP_USER_TIMEOUT": timeout_ms}  # only Linux has the second
    with contextlib.suppress(OSError):  # macOS refuses options for a connection that the peer has reset already
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in (_OPTIONS | limits).items():
            if hasattr(socket, name):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
