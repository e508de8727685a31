"""The limits on the unfinished jobs of one partition of a queue. Pure.

An ordered queue *looks ahead*: its blocked jobs do not count towards the group's limit, so that other keys continue
behind one key's backlog. Their memory is bounded by their number, and the stored state by the number of *stretches*. A
stretch is a series of unfinished jobs with consecutive offsets and one key, and takes about two runs at most. A limit
on the runs would not do, because one run in which two keys alternate falls apart when one of the keys advances.

Delayed jobs do not count either, unless a user has set the group's limit. They share the bounds of the blocked jobs,
and each may be a run of its own.
"""

from enum import Enum, auto
from typing import Final, NamedTuple

from metadata.group_configs import SHARE_UNFINISHED_MAX

LOOK_AHEAD_MAX: Final = 100_000
"""How many blocked and delayed jobs of a partition do not count towards its group's limit."""
NODE_BLOCKED_MAX: Final = 500_000
"""From this many blocked and delayed jobs on a node, none of its queues looks ahead.

A blocked job takes about 130 bytes, and a delayed job up to about 350.
"""
RETRY_SLOTS: Final = 100
"""How many jobs and stretches of the largest possible state an ordered queue leaves to retried dead letters."""
STRETCHES_MAX: Final = SHARE_UNFINISHED_MAX - RETRY_SLOTS


class Backlog(NamedTuple):
    """The unfinished jobs that a queue has reached. A job without a known key is a stretch of its own."""

    unfinished_count: int
    blocked_count: int
    stretches_count: int
    delayed_count: int = 0


class Limit(Enum):
    LOCKS = auto()
    """The group's `share.partition.max.record.locks`."""
    LOOK_AHEAD = auto()
    STRETCHES = auto()


class Limits(NamedTuple):
    """The settings of the group that the core needs."""

    deliveries_max: int
    unfinished_max: int
    delays_ms: tuple[int, ...]
    """The delay after a record's first delivery is released, after its second, and so on. The last delay repeats."""
    has_dead_letters: bool
    look_ahead_max: int = 0
    """How many blocked and delayed jobs do not count towards `unfinished_max`."""
    frees_delayed: bool = False
    """Whether delayed jobs are among those. A user's own limit counts them, because a limit of 1 promises order."""

    def waiting_count(self, backlog: Backlog) -> int:
        """Return how many jobs may go uncounted, as far as `look_ahead_max` allows."""
        return backlog.blocked_count + (backlog.delayed_count if self.frees_delayed else 0)

    def stretches_count(self, backlog: Backlog) -> int:
        """Return the number of stretches that count towards their limit."""
        return backlog.stretches_count - (min(backlog.delayed_count, self.look_ahead_max) if self.frees_delayed else 0)

    def free_count(self, backlog: Backlog) -> int:
        """Return how many new jobs the queue may reach, whatever their keys are. The number may be negative."""
        free = self.unfinished_max - backlog.unfinished_count + min(self.waiting_count(backlog), self.look_ahead_max)
        if backlog.blocked_count and self.look_ahead_max:
            return min(free, STRETCHES_MAX - self.stretches_count(backlog))
        return free

    def nearest(self, backlog: Backlog) -> Limit:
        """Return the limit that decides `free_count`."""
        if not self.look_ahead_max:
            return Limit.LOCKS
        if backlog.blocked_count and self.free_count(backlog) == STRETCHES_MAX - self.stretches_count(backlog):
            return Limit.STRETCHES
        return Limit.LOOK_AHEAD if self.waiting_count(backlog) > self.look_ahead_max else Limit.LOCKS

    def allows_retry(self, backlog: Backlog) -> bool:
        """Return whether a dead letter may become a job again.

        The blocked jobs of a busy key would take every free slot, so more of them go uncounted than for a new job.
        """
        uncounted = min(self.waiting_count(backlog), self.look_ahead_max + self.unfinished_max)
        jobs_max = min(self.unfinished_max + uncounted, SHARE_UNFINISHED_MAX + self.look_ahead_max)
        return backlog.unfinished_count < jobs_max and self.stretches_count(backlog) < SHARE_UNFINISHED_MAX
