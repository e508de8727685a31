"""Keeps the unread part of a long body in the kernel, where it takes none of the node's memory.

By default asyncio and aiohttp read up to 768 KiB ahead of a handler, also while that handler waits.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from aiohttp import web

from api.http.protocol.pinned_aiohttp import set_buffer_limits

READ_BYTES: Final = 32 * 1024
BUFFERED_BYTES_MAX: Final = 2 * READ_BYTES
"""aiohttp stops reading only after the read that has exceeded its limit."""


@contextmanager
def small_reads(request: web.Request) -> Iterator[None]:
    """Let about `BUFFERED_BYTES_MAX` of the body wait in memory during the block."""
    content = request.content
    transport: Any = request.transport  # asyncio's transports and `TlsTransport` read up to `max_size` at a time
    if content.is_eof() or not hasattr(transport, "max_size"):
        yield
        return
    usual_read_bytes = transport.max_size
    usual_limits = content.get_read_buffer_limits()
    transport.max_size = READ_BYTES
    set_buffer_limits(content, READ_BYTES, READ_BYTES)
    try:
        yield
    finally:
        transport.max_size = usual_read_bytes
        set_buffer_limits(content, *usual_limits)
