"""The slot of an answer in its connection's queue, while it is not ready or waits behind an earlier answer."""

import asyncio
from typing import TYPE_CHECKING, Any

from wire.messages.headers import RequestHeader

if TYPE_CHECKING:
    from wire.schema import Buffer


class PendingAnswer:
    __slots__ = ("began_s", "buffers", "future", "header", "size_bytes")

    def __init__(self, header: RequestHeader, future: asyncio.Future[Any] | None, began_s: float) -> None:
        """`future` will give the answer. It is None if the answer is ready, and the caller then sets `buffers`."""
        self.header = header
        self.began_s = began_s
        self.future = future
        self.buffers: list[Buffer] = []
        self.size_bytes = 0

    def cancel(self) -> None:
        """Cancel the work on this answer, because its connection has closed."""
        if self.future is not None:
            self.future.cancel()
