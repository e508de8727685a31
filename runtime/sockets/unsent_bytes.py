"""Counts the bytes of a connection that have left its transport, and still wait in the kernel."""

import asyncio
import fcntl
import sys
import termios


def unacknowledged_bytes(transport: asyncio.BaseTransport) -> int:
    """Return the number of bytes in the kernel that the peer has not acknowledged, or 0 if the system does not say."""
    sock = transport.get_extra_info("socket")
    if sock is None or sock.fileno() < 0:
        return 0
    try:
        return int.from_bytes(fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, b"\0\0\0\0"), sys.byteorder)
    except OSError:
        return 0
