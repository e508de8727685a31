"""The time limits of one attempt, which both runtimes check while they wait.

Invariant (P6): an attempt whose bytes keep moving, in either direction, ends only at the limit of its whole call, or
when its caller gives it up. A write that has ended without a response sends nothing more.
"""

from __future__ import annotations

import contextlib
import math
import socket
import struct
import sys
from typing import TYPE_CHECKING, Any, Final

from kraft_log._clock import monotonic
from kraft_log.core.runtimes.runtime import PartialTransferError

if TYPE_CHECKING:
    from kraft_log.core.runtimes.runtime import Attempt

CHECK_INTERVAL_S: Final = 0.5
IDLE_CONNECTION_S: Final = 60.0
"""A connection that was idle for longer is not used again, because a firewall or a NAT may have forgotten it."""
_STREAM: Final = "application/x-ndjson"
_SO_NWRITE: Final = 0x1024
"""The option of macOS for the bytes in a socket's send buffer."""


class Transfer:
    """Decides whether an attempt has timed out, from the bytes that it has sent and received."""

    def __init__(self, attempt: Attempt, silence_s: float) -> None:
        self._body_bytes = len(attempt.call.body or b"")
        self._began_s = monotonic()
        # A stream may keep sending for ever, so silence alone would never end it.
        self._deadline_s = self._began_s + max(silence_s, 0.0 if attempt.call.accept == _STREAM else attempt.total_s)
        self._counts = 0, 0
        self._is_given_up = attempt.is_given_up
        self.count_silence(silence_s)

    def count_silence(self, silence_s: float) -> None:
        """Allow this much silence from now on. The runtime must call `check` after `interval_s`."""
        now_s = monotonic()
        self.silence_s = silence_s
        self._moved_s = now_s
        self.interval_s = min(CHECK_INTERVAL_S, silence_s / 4)

    def pause(self) -> None:
        """Count no silence until `count_silence` is called, because the client itself holds the request back."""
        self._moved_s = math.inf

    def check(self, unsent_bytes: int, received_bytes: int) -> float:
        """Return the seconds until the next check, or raise TimeoutError.

        `unsent_bytes` is the part of the request that the other host has not acknowledged.
        """
        if self._is_given_up is not None and self._is_given_up():
            # It counts as a timeout, because a caller that always gives up early must still leave a frozen node.
            raise TimeoutError
        now_s = monotonic()
        if self._counts != (unsent_bytes, received_bytes):
            self._counts = unsent_bytes, received_bytes
            # The movement is dated to the start of the interval, so that a frozen node gets no extra time.
            self._moved_s = max(self._moved_s, now_s - self.interval_s)
        if (left_s := min(self._moved_s + self.silence_s, self._deadline_s) - now_s) > 0:
            return max(0.001, min(left_s, self.interval_s))
        sent_bytes = self._body_bytes - unsent_bytes
        seconds = now_s - self._began_s
        if received_bytes:
            raise PartialTransferError(f"timed out after receiving {amount_and_rate(received_bytes, seconds)}")
        if sent_bytes > 0 and (unsent_bytes or self._moved_s > self._began_s + self.interval_s):
            moved = f"{amount_and_rate(sent_bytes, seconds)} of a request of {self._body_bytes / 1000:,.0f} kB"
            is_moving = now_s < self._moved_s + self.silence_s / 2
            advice = ": the link is too slow for this timeout" if is_moving else ""
            raise PartialTransferError(f"timed out after sending {moved}{advice}")
        raise TimeoutError


def amount_and_rate(size_bytes: int, seconds: float) -> str:
    """Describe a transfer for an error message, as in `1,850 kB in 30.0 s (62 kB/s)`."""
    return f"{size_bytes / 1000:,.0f} kB in {seconds:.1f} s ({size_bytes / 1000 / max(seconds, 0.001):,.0f} kB/s)"


def discard_at_close(connected: Any, *, discards: bool) -> None:
    """Choose whether the kernel drops its unsent bytes when the socket is closed, also by the end of the process.

    By default it keeps delivering them for minutes. A socket that discards ends with a reset, which proxies log.
    """
    with contextlib.suppress(OSError):  # the socket is closed
        linger = struct.pack("HH" if sys.platform == "win32" else "ii", discards, 0)
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)


def unacknowledged_bytes(connected: Any) -> int:
    """Return the bytes that the kernel still holds for the other host, or 0 if the system does not say.

    The kernel takes megabytes at once, so a request can be on its way long after it was written to the socket.
    """
    with contextlib.suppress(ImportError, OSError, ValueError, AttributeError):  # also for a socket that is closed
        import fcntl  # noqa: PLC0415 - Windows lacks it
        import termios  # noqa: PLC0415 - as above

        if sys.platform == "darwin":
            return int(connected.getsockopt(socket.SOL_SOCKET, _SO_NWRITE))
        return int.from_bytes(fcntl.ioctl(connected.fileno(), termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    return 0
