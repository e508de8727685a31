"""Counts the jobs of a share group by state, for one partition or for several together."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.access.rights import client_rights
from api.http.protocol.answers import Answer
from api.http.protocol.group_errors import share_errors
from broker.shares.deliveries import JobRates
from metadata.access.acls import ResourceType

if TYPE_CHECKING:
    from collections.abc import Sequence

    from api.http.routing.context import Context
    from broker.shares.partition_view import PartitionView


class QueueCounts(Answer):
    """The numbers of a share group's jobs by state.

    `lag`, its parts, the three times and the rates are null while a partition's leader does not respond.
    """

    lag: int | None
    """How many records are not finished: the sum of the waiting, acquired, delayed and dying jobs."""
    waiting_count: int | None
    """How many jobs wait for a worker. Transaction markers and compacted offsets count until the group reaches them."""
    blocked_count: int | None
    """How many of the waiting jobs wait for an earlier job with their key, as far as the queue has read them."""
    acquired_count: int | None
    delayed_count: int | None
    dying_count: int | None
    """How many jobs were rejected or have used up their deliveries, and are not yet copied to the dead-letter queue."""
    oldest_timestamp: int | None
    """The timestamp of the oldest record that is not finished, in ms since 1970. Null if there is no such record."""
    oldest_age_ms: int | None
    longest_run_ms: int | None
    """For how long the oldest running job has been with its worker. Null if no job is running.

    The time starts again when the job's partition gets a new leader.
    """
    finished_per_s: float | None
    """How many jobs a second were accepted, in about the last half minute."""
    failed_per_s: float | None
    """How many deliveries a second were released or rejected, or lost their lock, in the same time."""
    dead_count: int
    """How many dead letters wait for an operator, because they were neither retried nor discarded."""
    dropped_count: int
    """How many jobs were given up without a dead letter, since the group began or was last reset."""
    cancelled_count: int
    """How many jobs were cancelled by their reference, in the same time. Scheduled jobs are not among them."""
    expired_count: int
    """At most how many jobs retention, a trim, compaction or damage has removed before they were finished.

    It counts since the group began or was last reset.
    """
    expired_count_min: int
    """At least how many jobs have expired.

    It is below `expired_count` if some of the removed offsets may have been markers or aborted records.
    """


async def visible_views(context: Context, group_id: str) -> list[PartitionView]:
    """Return the state of the group's queues, from their leaders, in the topics that the client may see.

    Raise ApiError if the group does not exist or its coordinator is not available.
    """
    with share_errors(group_id):
        views = await context.node.shares.coordinator.inspect(group_id)
    return [view for view in views if client_rights().may_see(ResourceType.TOPIC, view.state.topic_name)]


def rates_of(views: Sequence[PartitionView]) -> JobRates | None:
    """Add up the rates of these partitions, or return None if the leader of one has not reported its rates."""
    finished_per_s = failed_per_s = 0.0
    for view in views:
        if view.progress is not None and (rates := view.progress.rates) is not None:
            finished_per_s += rates.finished_per_s
            failed_per_s += rates.failed_per_s
        elif view.is_started:
            return None
    return JobRates(round(finished_per_s, 3), round(failed_per_s, 3))


def counts_of(views: Sequence[PartitionView], now_ms: int) -> QueueCounts:
    """Add up the job counts of these partitions. A partition in which the group has not started has no jobs."""
    known = [view.progress for view in views if view.progress is not None]
    is_whole = all(view.progress is not None or not view.is_started for view in views)
    # The counts of ended jobs are also in the coordinator's stored state, so they are known without the leader.
    ended = [view.progress or view.state for view in views]
    lag = sum(progress.lag for progress in known)
    acquired = sum(progress.acquired_count for progress in known)
    delayed = sum(progress.delayed_count for progress in known)
    dying = sum(progress.dying_count for progress in known)
    oldest_ms = min(
        (progress.oldest_ms for progress in known if progress.oldest_ms is not None and progress.oldest_ms >= 0),
        default=None,
    )
    longest_run_ms = max(
        (progress.longest_run_ms for progress in known if progress.longest_run_ms is not None), default=None
    )
    finished_per_s, failed_per_s = rates_of(views) or (None, None)
    return QueueCounts(
        lag=lag if is_whole else None,
        waiting_count=lag - acquired - delayed - dying if is_whole else None,
        blocked_count=sum(progress.blocked_count for progress in known) if is_whole else None,
        acquired_count=acquired if is_whole else None,
        delayed_count=delayed if is_whole else None,
        dying_count=dying if is_whole else None,
        oldest_timestamp=oldest_ms if is_whole else None,
        oldest_age_ms=max(0, now_ms - oldest_ms) if is_whole and oldest_ms is not None else None,
        longest_run_ms=longest_run_ms if is_whole else None,
        finished_per_s=finished_per_s,
        failed_per_s=failed_per_s,
        dead_count=sum(counts.dead_count for counts in ended),
        dropped_count=sum(counts.dropped_count for counts in ended),
        cancelled_count=sum(counts.cancelled_count for counts in ended),
        expired_count=sum(counts.expired_count for counts in ended),
        expired_count_min=sum(view.expired_count_min for view in ended),
    )
