"""The interface to a node's clocks: wall time for what is stored, monotonic time for deadlines (S20)."""

import time
from typing import Protocol


class Clock(Protocol):
    def wall_ms(self) -> int:
        """Return the milliseconds since the Unix epoch, for records and retention. This time may jump."""

    def monotonic_ms(self) -> float:
        """Return the milliseconds since an arbitrary start. This time never goes back."""


class SystemClock:
    """The clocks of this machine."""

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def monotonic_ms(self) -> float:
        return time.monotonic() * 1000.0
