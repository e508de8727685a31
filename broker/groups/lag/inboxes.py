"""Reads an inbox's parked records and stopped partitions from its commits, and decides when they are overdue. Pure.

Any client of the group may have written that metadata, so a mark that makes no sense counts as none.

The times in a mark are from the clocks of a database and of an instance, which may be wrong. So the coordinator counts
by its monotonic clock from the round in which it has first seen the trouble (G8). Only a new coordinator, which can't
have seen that, believes the age that a mark gives.
"""

from collections.abc import Iterable
from typing import NamedTuple

from broker.groups.lag.standstill import AHEAD_MS_MAX
from broker.groups.offsets import CommittedOffset, TopicPartition
from kraft_log.core.inbox.marks import Mark, StopCode, Trouble, mark_in
from metadata.integers import MAX_INT32


def mark_of(commit: CommittedOffset | None) -> Mark | None:
    return None if commit is None else mark_in(commit.metadata)


def trouble_of(commit: CommittedOffset | None) -> Trouble | None:
    """Return what an inbox says of its partition, or None if the commit says nothing."""
    if (mark := mark_of(commit)) is None:
        return None
    trouble = mark.trouble
    return trouble if trouble.failed_count <= trouble.parked_count <= MAX_INT32 else None


def age_ms(since_ms: int | None, wall_ms: int | None) -> int | None:
    """Return the age of another machine's time, or None if that is missing or in the future."""
    if since_ms is None or wall_ms is None or since_ms > wall_ms + AHEAD_MS_MAX:
        return None
    return max(0, wall_ms - since_ms)


class TroubleTotal(NamedTuple):
    """The troubles of some partitions together."""

    parked_count: int
    failed_count: int
    parked_since_ms: int | None
    stopped_count: int
    stop: StopCode | None
    """The code of the partition that has stopped first."""
    stopped_since_ms: int | None


def total_trouble(troubles: Iterable[Trouble]) -> TroubleTotal:
    parked = []
    stopped = []
    for trouble in troubles:
        if trouble.parked_count:
            parked.append(trouble)
        if trouble.stop is not None:
            stopped.append(trouble)
    parked_times = [trouble.parked_since_ms for trouble in parked if trouble.parked_since_ms is not None]
    first_stop = min(stopped, key=lambda at: (at.stopped_since_ms is None, at.stopped_since_ms), default=Trouble())
    return TroubleTotal(
        parked_count=sum(trouble.parked_count for trouble in parked),
        failed_count=sum(trouble.failed_count for trouble in parked),
        parked_since_ms=min(parked_times, default=None),
        stopped_count=len(stopped),
        stop=first_stop.stop,
        stopped_since_ms=first_stop.stopped_since_ms,
    )


class _Start(NamedTuple):
    """When a partition's oldest parked record was parked, or when the partition has stopped."""

    claimed_ms: int | None
    """By the mark."""
    seen_ms: float
    """By this broker's monotonic clock."""


def _next_start(former: _Start | None, claimed_ms: int | None, now_ms: float, trusted_wall_ms: int | None) -> _Start:
    if former is None:
        return _Start(claimed_ms, now_ms - (age_ms(claimed_ms, trusted_wall_ms) or 0))
    if claimed_ms is None or former.claimed_ms is None:
        return _Start(former.claimed_ms if claimed_ms is None else claimed_ms, former.seen_ms)
    # A later record is the oldest now. The distance between two times of one clock is right even if that clock is not.
    return _Start(claimed_ms, min(now_ms, former.seen_ms + max(0, claimed_ms - former.claimed_ms)))


class InboxPartition(NamedTuple):
    """One partition of an inbox, as a round has seen it."""

    trouble: Trouble
    parked: _Start | None
    stopped: _Start | None

    def lasted_ms(self, now_ms: float) -> int:
        """Return for how long the same record has been parked, or the partition has been stopped."""
        return round(now_ms - min((start.seen_ms for start in (self.parked, self.stopped) if start), default=now_ms))


InboxPartitions = dict[TopicPartition, InboxPartition]


def observe(
    former: InboxPartition | None, trouble: Trouble, *, now_ms: float, trusted_wall_ms: int | None
) -> InboxPartition:
    """Return a partition's next state. `trusted_wall_ms` is the time of day in a coordinator's first round, or None."""
    parked = None
    stopped = None
    if trouble.parked_count:
        parked = _next_start(former and former.parked, trouble.parked_since_ms, now_ms, trusted_wall_ms)
    if trouble.stop is not None:
        stopped = _next_start(former and former.stopped, trouble.stopped_since_ms, now_ms, trusted_wall_ms)
    return InboxPartition(trouble, parked, stopped)
