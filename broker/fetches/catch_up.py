"""Limits what one answer to a follower carries for the replicas that are catching up (pure).

A follower has one fetch in flight for all partitions of a leader, so every write with acks=all waits for the whole
answer. A full answer of old records takes seconds on a thin link. The leader therefore measures the follower's
*rounds*, from an answer to the next fetch, and sends only as much of the backlog as adds a short time to a round.

Invariants:
- A replica for which writes wait is never limited.
- A replica that is catching up gets what its partition has received since the last answer, on top of the budget. So it
  catches up whenever the link carries more than the producers write.
- The limit starves no partition. A partition whose batch does not fit moves ahead of those that got records, and the
  first partition of an answer always gets a batch.
"""

import math
from typing import Final

from broker.replication.leader import JOINER_AWAITED_MS_MAX

BUDGET_BYTES_MIN: Final = 32 << 10
BACKLOG_S_MIN: Final = 0.15
"""The backlog may always take this much of a round."""
ADDED_S_MAX: Final = 0.45
"""The backlog may take three times the shortest round, so that a long link is seldom idle, but at most this more."""
PROBE_ROUNDS: Final = 32
"""After so many limited rounds, the smallest budget shows again what any round costs, as for the follower's fsync."""


class CatchUp:
    """The budget for the backlog in one follower's fetch session. A partition is any object that identifies it."""

    __slots__ = (
        "_answered_s",
        "_backlog_bytes",
        "_budget_bytes",
        "_bytes_in",
        "_earlier_bytes_in",
        "_is_limited",
        "_limited_count",
        "_shortest_round_s",
        "_size_bytes",
        "_taken",
    )

    def __init__(self) -> None:
        self._budget_bytes = 2 * BUDGET_BYTES_MIN
        self._shortest_round_s = math.inf
        self._answered_s: float | None = None
        self._size_bytes = 0
        self._taken: dict[object, int] = {}
        """By how many bytes this answer shortens each partition's backlog. It is negative if the backlog grows."""
        self._backlog_bytes = 0
        """The sum of `_taken`."""
        self._is_limited = False
        """Whether this answer would have more records with a larger budget."""
        self._limited_count = 0
        self._bytes_in: dict[object, int] = {}
        self._earlier_bytes_in: dict[object, int] = {}
        """How many bytes each partition had received in all when it was read for the previous answer."""

    def allow(self, partition: object, *, bytes_in: int, max_bytes: int) -> int:
        """Return how many of `max_bytes` a partition may add to the answer, instead of what it has added before.

        `bytes_in` is how many bytes the partition has received in all. Call `on_read` afterwards.
        """
        self._bytes_in[partition] = bytes_in
        new_bytes = min(max(bytes_in - self._earlier_bytes_in.get(partition, bytes_in), 0), max_bytes)
        others_bytes = self._backlog_bytes - self._taken.get(partition, 0)
        self._taken[partition] = -new_bytes
        self._backlog_bytes = others_bytes - new_bytes
        return min(new_bytes + max(self._budget_bytes - others_bytes, 0), max_bytes)

    def on_read(self, partition: object, size_bytes: int, *, is_limited: bool) -> None:
        """Count a partition's records. `is_limited` says that `allow` has kept further records out of the answer."""
        self._taken[partition] += size_bytes
        self._backlog_bytes += size_bytes
        self._is_limited = self._is_limited or is_limited

    def bound(self, partition: object, max_bytes: int) -> int:
        """Return how many of `max_bytes` are left for a partition. All are left if it is not catching up."""
        is_catching_up = partition in self._taken
        return min(max(self._budget_bytes - self._backlog_bytes, 0), max_bytes) if is_catching_up else max_bytes

    def on_answer(self, size_bytes: int, now_s: float) -> None:
        """Begin a round, whose answer has `size_bytes` of records of all partitions."""
        self._size_bytes = size_bytes
        self._answered_s = now_s

    def on_fetch(self, now_s: float) -> None:
        """End a round, and size the next answer by its time."""
        if self._answered_s is None:
            return
        round_s = now_s - self._answered_s
        # A small round replaces a shorter one, because the link, the disk or the core may have become slower. An empty
        # round does not count, because it has no fsync.
        if self._size_bytes and (round_s < self._shortest_round_s or self._size_bytes <= BUDGET_BYTES_MIN):
            self._shortest_round_s = round_s
        if self._taken or self._earlier_bytes_in:
            self._resize(round_s)
            # If producers write more than the link carries, their records would make each round longer than the last.
            self._earlier_bytes_in = self._bytes_in if round_s * 1000 < JOINER_AWAITED_MS_MAX else {}
            self._bytes_in = {}
            self._taken = {}
            self._backlog_bytes = 0
            self._is_limited = False

    def _resize(self, round_s: float) -> None:
        backlog_s = round_s * self._backlog_bytes / max(self._size_bytes, 1)
        if self._budget_bytes == BUDGET_BYTES_MIN:  # no smaller answer could shorten the rounds
            self._shortest_round_s = max(self._shortest_round_s, backlog_s)
        wanted_s = max(BACKLOG_S_MIN, min(3 * self._shortest_round_s, self._shortest_round_s + ADDED_S_MAX))
        self._limited_count = self._limited_count + 1 if self._is_limited else 0
        if self._limited_count == PROBE_ROUNDS:
            self._budget_bytes = BUDGET_BYTES_MIN
            self._limited_count = 0
        elif backlog_s > wanted_s:
            used_bytes = min(self._budget_bytes, self._backlog_bytes)
            self._budget_bytes = max(int(used_bytes * wanted_s / backlog_s), BUDGET_BYTES_MIN)
        elif self._is_limited and self._size_bytes:
            self._budget_bytes = int(self._budget_bytes * wanted_s / max(backlog_s, wanted_s / 2))
