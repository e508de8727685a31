"""The jobs of a share group by state, in one partition or in many."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.access.rights import client_rights
from api.http.protocol.answers import Answer
from api.http.protocol.group_errors import share_errors
from metadata.access.acls import ResourceType

if TYPE_CHECKING:
    from collections.abc import Sequence

    from api.http.routing.context import Context
    from broker.shares.coordinator_driver import PartitionView


class QueueCounts(Answer):
    """The first six are null while a leader does not answer."""

    lag: int | None
    """All records that are not finished, given out or not: the sum of the next four."""
    waiting_count: int | None
    """For a worker. Markers of transactions and compacted offsets count until the group reaches them."""
    acquired_count: int | None
    delayed_count: int | None
    dying_count: int | None
    """Rejected or out of deliveries, and not yet copied to the dead letters."""
    oldest_timestamp: int | None
    """Of the first record that is not finished, in ms since 1970; null also without one."""
    oldest_age_ms: int | None
    dead_count: int
    """Dead letters that wait for a person: they were neither tried again nor discarded."""
    dropped_count: int
    """Given up without a copy, since the group began or was reset; the next one counts from then too."""
    expired_count: int
    """Removed from the topic before they were finished, by retention, a trim or compaction: at most so many."""
    expired_count_min: int
    """At least so many. It is lower if some of the removed offsets may have been markers or aborted records."""


async def visible_views(context: Context, group_id: str) -> list[PartitionView]:
    """Ask the leaders for the group's partitions in the topics that the client may see. Raises ApiError."""
    with share_errors(group_id):
        views = await context.node.shares.coordinator.inspect(group_id)
    return [one for one in views if client_rights().may_see(ResourceType.TOPIC, one.state.topic_name)]


def counts_of(views: Sequence[PartitionView], now_ms: int) -> QueueCounts:
    """Sum up partitions; those in which the group has not started yet have no jobs."""
    known = [one.progress for one in views if one.progress is not None]
    is_whole = all(one.progress is not None or not one.is_started for one in views)
    ended = [one.progress or one.state for one in views]
    lag, acquired = sum(one.lag for one in known), sum(one.acquired_count for one in known)
    delayed, dying = sum(one.delayed_count for one in known), sum(one.dying_count for one in known)
    oldest_ms = min((one.oldest_ms for one in known if one.oldest_ms is not None and one.oldest_ms >= 0), default=None)
    return QueueCounts(
        lag=lag if is_whole else None,
        waiting_count=lag - acquired - delayed - dying if is_whole else None,
        acquired_count=acquired if is_whole else None,
        delayed_count=delayed if is_whole else None,
        dying_count=dying if is_whole else None,
        oldest_timestamp=oldest_ms if is_whole else None,
        oldest_age_ms=max(0, now_ms - oldest_ms) if is_whole and oldest_ms is not None else None,
        dead_count=sum(one.dead_count for one in ended),
        dropped_count=sum(one.dropped_count for one in ended),
        expired_count=sum(one.expired_count for one in ended),
        expired_count_min=sum(view.expired_count_min for view in ended),
    )
