"""How long an upload to S3 may take, so that a slow line is not mistaken for a server that hangs.

The library does not report how much of a file it has sent. It does set TCP's keep-alive and user timeout, so the kernel
ends a connection on which the server has taken no byte for 30 s. What remains is a server that takes a whole file and
then never answers. The limit for that is the time of a stall, plus the time that the bytes may need on the line.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

SLOWEST_BYTES_PER_S: Final = 32_000
"""The speed that is assumed for the network until an upload has shown a higher speed: 256 kbit/s."""
MEASURED_BYTES_MIN: Final = 1 << 20
"""The smallest upload that is used to measure the speed. A smaller upload mostly measures the server's delay."""
MARGIN: Final = 10
"""The factor by which an upload may be slower than the last measured upload before it times out."""


class UploadWatch:
    def __init__(self, stall_s: float) -> None:
        self._stall_s = stall_s
        self._bytes_per_s: float = SLOWEST_BYTES_PER_S
        self._sizes: dict[asyncio.Timeout, int] = {}
        """The size in bytes of each upload that is under way, by the upload's timeout."""

    @contextlib.asynccontextmanager
    async def limit(self, size_bytes: int) -> AsyncIterator[None]:
        """Limit the time of the upload in the `async with` block, and raise TimeoutError if it takes too long."""
        loop = asyncio.get_running_loop()
        began_s, timeout, allowed_s = loop.time(), asyncio.timeout(None), 0.0
        timer: asyncio.TimerHandle

        def check() -> None:
            nonlocal timer, allowed_s
            # The uploads share the line evenly. So while this upload sends its bytes, every other upload sends at most
            # the same number of bytes.
            shared_bytes = sum(min(size_bytes, other_bytes) for other_bytes in self._sizes.values())
            allowed_s = max(allowed_s, self._stall_s + shared_bytes / self._bytes_per_s)
            if loop.time() < began_s + allowed_s:
                timer = loop.call_later(self._stall_s / 4, check)
            else:
                self._bytes_per_s = SLOWEST_BYTES_PER_S  # perhaps the line has become slower
                timeout.reschedule(loop.time())

        self._sizes[timeout] = size_bytes
        timer = loop.call_later(self._stall_s / 4, check)
        try:
            async with timeout:
                yield
        finally:
            timer.cancel()
            del self._sizes[timeout]
        if size_bytes >= MEASURED_BYTES_MIN:
            self._bytes_per_s = max(SLOWEST_BYTES_PER_S, size_bytes / max(loop.time() - began_s, 0.001) / MARGIN)
