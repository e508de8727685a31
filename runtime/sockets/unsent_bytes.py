"""Count the unsent bytes of an asyncio transport, and see whether it still sends, with and without TLS.

With TLS, the encrypted bytes wait in a second transport beneath the first, which is a private attribute of asyncio.
`get_write_buffer_size` does not count these bytes, and `is_closing` is late when the second transport fails.
`tests/runtime/test_unsent_bytes.py` checks the attribute.
"""

import asyncio
import fcntl
import sys
import termios


def unsent_bytes(transport: asyncio.WriteTransport) -> int:
    """Return the number of written bytes that the kernel has not accepted yet, in all layers of the transport."""
    if _is_detached(transport):
        return 0
    unsent = transport.get_write_buffer_size()
    beneath = _transport_beneath(transport)
    return unsent if beneath is None else unsent + beneath.get_write_buffer_size()


def can_send(transport: asyncio.WriteTransport) -> bool:
    """Whether the transport still sends. This turns False as soon as a write has failed or the transport is closing.

    Check it before a write, because `connection_lost` comes later, and until then asyncio logs each failed write.
    """
    beneath = _transport_beneath(transport)
    return not transport.is_closing() and not (beneath is not None and beneath.is_closing())


def _is_detached(transport: asyncio.BaseTransport) -> bool:
    """Whether a TLS transport was closed twice, after which most of its methods raise AttributeError.

    asyncio still ends the connection, at the latest at its timeout for the TLS shutdown.
    """
    return getattr(transport, "_ssl_protocol", True) is None


def _transport_beneath(transport: asyncio.WriteTransport) -> asyncio.WriteTransport | None:
    beneath: asyncio.WriteTransport | None = getattr(getattr(transport, "_ssl_protocol", None), "_transport", None)
    return beneath


def unacknowledged_bytes(transport: asyncio.BaseTransport) -> int:
    """Return the number of bytes in the kernel that the peer has not acknowledged, or 0 if the system does not say."""
    sock = None if _is_detached(transport) else transport.get_extra_info("socket")
    if sock is None or sock.fileno() < 0:
        return 0
    try:
        return int.from_bytes(fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, b"\0\0\0\0"), sys.byteorder)
    except OSError:
        return 0
