"""Decides which partitions of a fetcher are due for its next request, and which are left out of fetches for now.

The module is pure. Invariant: a partition that pauses, has a full disk or waits for new files delays no other one.
"""

import heapq
from collections.abc import Callable

from broker.replication.fetch_session import Key


class DuePartitions:
    """What each partition waits for. The fetcher uses the attributes directly, to save calls in every round."""

    def __init__(self) -> None:
        self.due: dict[Key, None] = {}
        """The partitions whose fetch position must be computed again before the next request."""
        self.full: dict[Key, None] = {}
        """The partitions whose disk is full."""
        self.unsynced: dict[Key, int] = {}
        """For each partition with records in this round, the offset up to which its log must still be synced."""
        self.left_out: dict[Key, int] = {}
        """For each partition whose new files are being synced, the leader's log start. No round waits for these."""
        self._pauses: list[tuple[float, int, int]] = []
        """A heap of the partitions that pause, as (time at which the pause ends, topic id, partition)."""

    def take(self, now_s: float, try_resume: Callable[[Key], bool]) -> dict[Key, None]:
        """Remove and return the due partitions, with those whose pause has ended or for which `try_resume` succeeds.

        Each round tries every partition with a full disk, because the leader may send nothing that resumes it (L1).
        """
        while self._pauses and self._pauses[0][0] <= now_s:
            _, topic_id, partition = heapq.heappop(self._pauses)
            self.due[topic_id, partition] = None
        for key in list(self.full):
            if try_resume(key):
                del self.full[key]
                self.due[key] = None
        due, self.due = self.due, {}
        return due

    def pause(self, key: Key, until_s: float) -> None:
        """Make the partition due at `until_s`."""
        heapq.heappush(self._pauses, (until_s, *key))

    def next_pause_end_s(self) -> float | None:
        return self._pauses[0][0] if self._pauses else None

    def leave_out(self, key: Key, leader_start_offset: int) -> bool:
        """Leave the partition out of fetches if this round would wait for its sync, and return whether so."""
        if self.unsynced.pop(key, None) is None:
            return False
        self.left_out[key] = leader_start_offset
        self.due[key] = None  # takes it out of the fetch session
        return True

    def take_back(self, is_synced: Callable[[Key], bool]) -> list[tuple[Key, int]]:
        """Remove and return the partitions that were left out and are synced now, each with the leader's log start."""
        return [(key, self.left_out.pop(key)) for key in list(self.left_out) if is_synced(key)]
