"""Decides whether a leader delays its answer to a follower until a producer has sent its next requests (pure).

An idempotent producer has at most five requests in flight to a broker, and librdkafka puts one partition into each.
With many partitions that window is always full, and each answer is followed by the next request at once: a refill.
A leader that answers a follower as soon as it has any records splits the five requests over two rounds that take turns.
Each request then waits for two rounds, and each round has half the records for the same fixed cost. So after a fetch
that acknowledges some of these requests, the leader waits for as many appends, and sends the whole window in one round.

Invariants: no record waits unless a producer has filled its window since the follower's previous fetch. None waits for
more than `WAIT_S_MAX`. The fetch is counted before the wait, so no acknowledgement waits (S2).
"""

from collections.abc import Iterable
from typing import Final

from broker.fetches.fetch_values import FetchResult

WINDOW_REQUESTS: Final = 5
PARTITIONS_MIN: Final = 3
"""With fewer partitions in two rounds, a window has several batches of each, and the follower's `RoundSize` applies."""
PARTITIONS_MAX: Final = 16
ROUND_BYTES_MAX: Final = 256 << 10
"""Rounds with more partitions or bytes are not worth waiting for, since their fixed cost is a small part of them."""
WAIT_ROUNDS: Final = 2
"""The refills come when the other follower has acknowledged too and the producer has reacted. A wait of so many times
this follower's last round allows for both, on a fast machine as on a busy one."""
WAIT_S_MAX: Final = 0.01


class Refills:
    """The last round of one follower's fetch session."""

    __slots__ = ("_answered_s", "_full_windows", "_size_bytes", "expected_count")

    def __init__(self) -> None:
        self.expected_count = 0
        """The number of partitions with records in the last answer; so many requests are about to be answered."""
        self._size_bytes = 0
        self._answered_s = 0.0
        self._full_windows = 0

    def on_answer(self, results: Iterable[FetchResult], size_bytes: int, now_s: float) -> None:
        """The follower is sent these results, with `size_bytes` of records."""
        self.expected_count, self._size_bytes, self._answered_s = _filled_count(results), size_bytes, now_s

    def on_fetch(self, results: Iterable[FetchResult], size_bytes: int, full_windows: int, now_s: float) -> float:
        """Return the longest wait for `expected_count` more appends; 0 if there should be none.

        The next answer has these results already. `full_windows` grows whenever a producer fills its window.
        """
        was_window_full, self._full_windows = full_windows != self._full_windows, full_windows
        if (
            was_window_full
            and self.expected_count > 0
            and PARTITIONS_MIN <= self.expected_count + _filled_count(results) <= PARTITIONS_MAX
            and self._size_bytes + size_bytes <= ROUND_BYTES_MAX
        ):
            return min(WAIT_ROUNDS * (now_s - self._answered_s), WAIT_S_MAX)
        return 0.0


def _filled_count(results: Iterable[FetchResult]) -> int:
    """Return the number of results that have records."""
    count = 0
    for result in results:
        if result.fetched is not None and len(result.fetched.slice.data):
            count += 1
    return count
