"""Decides whether a leader delays its answer to a follower until a producer has sent its next requests (pure).

An idempotent producer has at most five requests in flight to a broker, and librdkafka puts one partition into each
request. With many partitions this window is always full, and the producer sends a new request as soon as it gets an
answer. That new request is a *refill*.

A leader that answers a follower as soon as it has any records splits the five requests over two alternating rounds of
replication. Each request then waits for two rounds, and each round has half the records for the same fixed cost. So
after a fetch that acknowledges some of these requests, the leader waits for the same number of appends, and sends the
whole window in one round.

Invariants: no record waits unless a producer has filled its window since the follower's previous fetch. No record waits
for more than `WAIT_S_MAX`. The fetch is counted before the wait, so no acknowledgement waits (S2).
"""

from collections.abc import Iterable
from typing import Final

from broker.fetches.fetch_values import FetchResult

WINDOW_REQUESTS: Final = 5
PARTITIONS_MIN: Final = 3
"""The leader waits for refills only if two consecutive rounds have records of at least this many partitions.

With fewer partitions, a window has several batches of each partition, and the follower's `RoundSize` gathers them.
"""
PARTITIONS_MAX: Final = 16
ROUND_BYTES_MAX: Final = 256 << 10
"""The leader does not wait for refills if two consecutive rounds exceed this size or `PARTITIONS_MAX`.

The fixed cost of a round is then only a small part of its whole cost.
"""
WAIT_ROUNDS: Final = 2
"""The wait for refills lasts at most this many times as long as the follower's last round took.

The refills come when the other follower has acknowledged too and the producer has reacted. A multiple of the last round
allows for both, on a fast machine as well as on a busy machine.
"""
WAIT_S_MAX: Final = 0.01


class Refills:
    """Remembers the last answer in one follower's fetch session, to decide whether the next waits for refills."""

    __slots__ = ("_answered_s", "_full_windows", "_size_bytes", "expected_count")

    def __init__(self) -> None:
        self.expected_count = 0
        """The number of partitions with records in the last answer, and so the number of refills to expect."""
        self._size_bytes = 0
        self._answered_s = 0.0
        self._full_windows = 0

    def on_answer(self, results: Iterable[FetchResult], size_bytes: int, now_s: float) -> None:
        """Note the answer that is being sent to the follower: these results, with `size_bytes` of records."""
        self.expected_count = _filled_count(results)
        self._size_bytes = size_bytes
        self._answered_s = now_s

    def on_fetch(self, results: Iterable[FetchResult], size_bytes: int, full_windows: int, now_s: float) -> float:
        """Return how many seconds this fetch may wait for `expected_count` more appends, or 0 if it should not wait.

        `results` and `size_bytes` are what the fetch has read so far. `full_windows` is a counter that grows whenever a
        producer fills its window.
        """
        was_window_full = full_windows != self._full_windows
        self._full_windows = full_windows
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
