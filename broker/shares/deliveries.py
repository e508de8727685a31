"""Counts how the deliveries of jobs have ended at this leader, for the metrics and for a queue's current rates.

This module is pure, and nothing in it is stored. A queue adds to plain integers, once for each run of records.
"""

from bisect import bisect_left
from collections.abc import Container
from enum import IntEnum
from typing import Final, NamedTuple

BOUNDS_S: Final = (0.01, 0.05, 0.25, 1.0, 2.5, 10.0, 30.0, 60.0, 300.0, 1800.0, 7200.0)
"""The upper bounds of the buckets for the time from lock to outcome. The last bucket has no bound."""
PAIRS_MAX: Final = 1_000
"""How many pairs of group and topic have metrics at one node."""
MARK_MS: Final = 15_000
MARKS_MAX: Final = 3
"""A rate is measured from the oldest of so many readings, so it covers the last 30 to 45 s."""


class Outcome(IntEnum):
    """How a delivery has ended. The names in lower case are the values of a metric's label."""

    ACCEPTED = 0
    RELEASED = 1
    REJECTED = 2
    LOCK_EXPIRED = 3
    GIVEN_BACK = 4


class DeliveryTotals:
    """The deliveries of one group in all partitions of one topic. The totals outlast the queues that add to them."""

    __slots__ = ("by_duration", "by_outcome", "sum_s")

    def __init__(self) -> None:
        self.by_outcome = [0] * len(Outcome)
        self.by_duration = [0] * (len(BOUNDS_S) + 1)
        self.sum_s = 0.0


class JobRates(NamedTuple):
    finished_per_s: float
    """The deliveries that were accepted."""
    failed_per_s: float
    """The deliveries that were released or rejected, or whose lock has expired."""


class Deliveries:
    """Counts the deliveries of one group in one partition since its queue was opened, and adds them to `totals`."""

    __slots__ = ("_by_outcome", "_marks", "totals")

    def __init__(self, totals: DeliveryTotals, now_ms: float) -> None:
        self.totals = totals
        self._by_outcome = [0] * len(Outcome)
        self._marks = [(now_ms, 0, 0)]
        """Earlier readings of the time and of the finished and the failed deliveries, the oldest first."""

    def add(self, outcome: Outcome, count: int, duration_ms: float) -> None:
        totals = self.totals
        duration_s = duration_ms / 1000
        self._by_outcome[outcome] += count
        totals.by_outcome[outcome] += count
        totals.by_duration[bisect_left(BOUNDS_S, duration_s)] += count
        totals.sum_s += count * duration_s

    def measure_rates(self, now_ms: float) -> JobRates:
        """Return the recent rates. The coordinator asks every few seconds, which keeps the readings fresh."""
        finished, released, rejected, expired, _ = self._by_outcome
        failed = released + rejected + expired
        if now_ms - self._marks[-1][0] >= MARK_MS:
            self._marks = [*self._marks, (now_ms, finished, failed)][-MARKS_MAX:]
        since_ms, finished_before, failed_before = self._marks[0]
        elapsed_s = max(1.0, (now_ms - since_ms) / 1000)  # a queue that has just opened must not report a huge rate
        return JobRates((finished - finished_before) / elapsed_s, (failed - failed_before) / elapsed_s)


def forget_unused(
    totals: dict[tuple[str, str], DeliveryTotals], used: Container[DeliveryTotals], topics: Container[str]
) -> None:
    """Remove the totals, by group and topic, that no queue uses, if their topic is deleted or their series are needed.

    A leader can't tell a deleted group from a group whose partitions will come back, so other totals stay.
    """
    for (group_id, topic), pair_totals in list(totals.items()):
        if pair_totals not in used and (topic not in topics or len(totals) > PAIRS_MAX):
            del totals[group_id, topic]
