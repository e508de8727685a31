"""Lets the TLS connections of one thread share a read buffer, where asyncio gives 256 KiB to each connection.

That is safe because the buffer holds no data between two callbacks. A selector loop calls `get_buffer`, `recv_into` and
`buffer_updated` in a row, and `buffer_updated` copies the bytes that it does not decrypt at once. Each
thread needs a buffer of its own, because `recv_into` releases the GIL. The connection's own buffers stay small too
(`small_buffers.py`).

asyncio has no setting for this, so the module uses private names, which Python 3.11 to 3.14 have. Without these names,
each connection keeps asyncio's buffers.
"""

import asyncio.sslproto
import threading
from typing import Any, Final

from runtime.tls.small_buffers import Incoming, Outgoing, RecordWise

_NAMES: Final = ("_ssl_buffer", "_ssl_buffer_view")
_of_thread: Final = threading.local()


def share_read_buffers() -> None:
    """Make all later TLS connections of asyncio share their buffers. It changes the process, so only nodes call it."""
    usual: Any = getattr(asyncio.sslproto, "SSLProtocol", None)
    if usual is None or usual.__module__ == __name__:
        return

    class SharingProtocol(usual):  # type: ignore[misc]  # the class may be missing
        def __init__(self, *arguments: Any, **keywords: Any) -> None:
            super().__init__(*arguments, **keywords)
            if all(hasattr(self, name) for name in _NAMES):
                for name in _NAMES:  # the thread's first connection provides the buffer
                    setattr(self, name, vars(_of_thread).setdefault(name, getattr(self, name)))
            if (own := vars(self)).keys() >= {"_incoming", "_outgoing", "_sslobj"}:
                self._incoming, self._outgoing = Incoming(own["_incoming"]), Outgoing(own["_outgoing"])
                self._sslobj = RecordWise(own["_sslobj"], self._incoming, self._outgoing)

        def buffer_updated(self, nbytes: int) -> None:
            try:
                super().buffer_updated(nbytes)
            finally:
                if isinstance(incoming := getattr(self, "_incoming", None), Incoming):
                    incoming.copy_rest()

    setattr(asyncio.sslproto, "SSLProtocol", SharingProtocol)  # noqa: B010 - mypy forbids the assignment
