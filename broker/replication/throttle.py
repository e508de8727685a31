"""The rate limit for copying partitions to new replicas, so that clients keep their bandwidth (pure).

Unused allowance is kept for one second at most, so there is no burst after a pause. A fetch may exceed the allowance;
the next one then waits longer.
"""

from typing import Final

BURST_S: Final = 1.0
UNLIMITED_BYTES: Final = 0x7FFFFFFF


class ReplicationThrottle:
    """A token bucket; without a rate there is no limit."""

    def __init__(self) -> None:
        self._bytes_per_s: int | None = None
        self._left_bytes = 0.0
        self._filled_s = 0.0

    def limit(self, bytes_per_s: int | None, *, now_s: float) -> bool:
        """Set the rate (None: no limit); returns whether it changed."""
        if bytes_per_s == self._bytes_per_s:
            return False
        self._bytes_per_s = bytes_per_s
        self._left_bytes = 0.0
        self._filled_s = now_s
        return True

    def wait_s(self, now_s: float) -> float:
        """Seconds until the next fetch is allowed; 0 if it is now."""
        if self._bytes_per_s is None:
            return 0.0
        rate = max(self._bytes_per_s, 1)
        self._left_bytes = min(self._left_bytes + (now_s - self._filled_s) * rate, BURST_S * rate)
        self._filled_s = now_s
        return max(0.0, -self._left_bytes / rate)

    @property
    def is_limited(self) -> bool:
        return self._bytes_per_s is not None

    def partition_bytes_max(self, partitions: int) -> int:
        """Return how many bytes to fetch of each partition, if `partitions` throttled partitions are fetched together.

        The total is about one second's allowance, because at a low rate a long pause would follow a larger fetch.
        """
        if self._bytes_per_s is None:
            return UNLIMITED_BYTES
        return max(int(self._bytes_per_s * BURST_S) // max(partitions, 1), 1)

    def spend(self, size_bytes: int) -> None:
        """Subtract fetched bytes from the allowance."""
        if self._bytes_per_s is not None:
            self._left_bytes -= size_bytes
