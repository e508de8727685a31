"""Keeps the last hour of the lag of each group that this node coordinates, on each of its topics.

The samples are the figures of the coordinator's last round (`broker/groups/lag/watch.py`), and for a queue those of its
coordinator, with its rates of finished and failed jobs. The history is in memory, so it begins again when a group gets
another coordinator. Only the `SERIES_MAX` largest lags have a history.
"""

from __future__ import annotations

import asyncio
from array import array
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from aiohttp import web

from api.http.groups.queue_counts import rates_of
from broker.groups.group import GroupType
from broker.groups.lag.standstill import total_lag
from broker.groups.offsets import OffsetLag
from broker.shares.deliveries import JobRates
from broker.steps import Pace, sort
from broker.traffic_history import HOUR_MS
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from api.http.routing.context import Context
    from broker.groups.group import Group
    from broker.groups.lag.standstill import Standstill
    from broker.groups.offsets import TopicPartition
    from broker.shares.partition_view import PartitionView

PERIOD_MS: Final = 30_000
SERIES_MAX: Final = 2_000
UNKNOWN: Final = -1
"""Stands for an unknown value in a series, because an array of numbers can't hold None."""
SAMPLE_LENGTH: Final = 5


class GroupTopic(NamedTuple):
    group_id: str
    topic: str


class GroupProgress(NamedTuple):
    """How far a group has read a topic."""

    group: Group
    partitions: list[TopicPartition]
    """The partitions in which records may wait for a consumer group."""
    member_ids: set[str]
    """The members that read the topic now."""
    queue_lag: OffsetLag | None = None
    """For a share group, which has no committed offsets: its lag on the topic, as its coordinator has last seen it."""
    queue_rates: JobRates | None = None

    def lag(self, standstills: Mapping[TopicPartition, Standstill]) -> OffsetLag | None:
        """Return the group's lag on the topic, or None if a partition has no response from its leader."""
        if self.group.type is GroupType.SHARE:
            return self.queue_lag
        found = map(standstills.get, self.partitions)
        return total_lag(None if standstill is None else standstill.offset_lag for standstill in found)


class LagHistory:
    """Samples the lags of this node's groups in the background, and keeps the samples of the last hour."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._series: dict[GroupTopic, array[float]] = {}
        """The samples of each group and topic, the oldest first, as a flat array.

        A sample is the time, the lag, whether the lag is only a minimum, and the two rates.
        """
        context.tasks.start(self._sample_regularly(), "lag history")

    def samples(self, key: GroupTopic, *, since_ms: int) -> list[tuple[int, OffsetLag | None, JobRates | None]]:
        """Return the samples (time, lag, rates) of a group and topic after `since_ms`, the oldest first."""
        series = self._series.get(key, ())
        rows = zip(*(series[start::SAMPLE_LENGTH] for start in range(SAMPLE_LENGTH)), strict=True)
        return [
            (
                int(at_ms),
                None if lag == UNKNOWN else OffsetLag(int(lag), bool(is_lower_bound)),
                None if failed == UNKNOWN else JobRates(finished, failed),
            )
            for at_ms, lag, is_lower_bound, finished, failed in rows
            if at_ms > since_ms
        ]

    async def take_samples(self, at_ms: int) -> None:
        """Add the current lags to the history. Raises RefusedError while a coordinator loads."""
        groups = await self._context.node.groups.groups(lambda _: True)
        progress = await progress_of(self._context, groups, lambda _: True)
        watch = self._context.node.coordinators.lag_watch
        pace = Pace()
        lags = dict[GroupTopic, OffsetLag]()
        for key, made in progress.items():
            lags[key] = made.lag(watch.standstills_of(key.group_id)) or OffsetLag(is_lower_bound=True)
            await pace.pause_if_due()
        largest = await sort(lags, key=lambda key: (-lags[key].known_count, key not in self._series))
        kept = {}
        for key in largest[:SERIES_MAX]:
            series = kept[key] = self._series.get(key) or array("d")
            found = lags[key]
            rates = progress[key].queue_rates or (UNKNOWN, UNKNOWN)
            series.extend((at_ms, UNKNOWN if found.lag is None else found.lag, found.is_lower_bound, *rates))
            while series[0] <= at_ms - HOUR_MS:
                del series[:SAMPLE_LENGTH]
            await pace.pause_if_due()
        self._series = kept

    async def _sample_regularly(self) -> None:
        while True:
            # The times are the same on all nodes.
            due_ms = (round(self._context.node.clock.wall_ms() / PERIOD_MS) + 1) * PERIOD_MS
            await asyncio.sleep((due_ms - self._context.node.clock.wall_ms()) / 1000)
            # Skip this round if a coordinator is still loading.
            with suppress(RefusedError):
                await self.take_samples(due_ms)


async def progress_of(
    context: Context, groups: Iterable[Group], is_wanted: Callable[[str], bool]
) -> dict[GroupTopic, GroupProgress]:
    """Return how far each group has read each topic that it has offsets for or is reading now.

    Deleted topics are left out, and so are the topics whose name `is_wanted` rejects.
    """
    image = context.node.image
    pace = Pace()
    found = dict[GroupTopic, GroupProgress]()
    watch = context.node.coordinators.lag_watch
    coordinator = context.node.shares.running_coordinator
    watched = {} if coordinator is None else {group.group_id: views for _, group, views in coordinator.watched}
    for group in groups:
        queues: dict[str, list[PartitionView]] = {}
        for view in watched.get(group.group_id, ()):
            queues.setdefault(view.state.topic_name, []).append(view)
        partitions: dict[str, list[TopicPartition]] = {}
        if group.type is not GroupType.SHARE:
            for partition in dict.fromkeys(await pace.collect(watch.partitions_of(group))):
                partitions.setdefault(partition.topic, []).append(partition)
        readers: dict[str, set[str]] = {name: set() for name in (*partitions, *queues)}
        for member in list(group.members):
            for assigned in group.assignment_of(member.member_id):
                readers.setdefault(assigned.topic, set()).add(member.member_id)
            await pace.pause_if_due()
        for name, member_ids in readers.items():
            if (topic := image.topic(name)) is not None and is_wanted(name):
                existing = [named for named in partitions.get(name, ()) if 0 <= named.partition < len(topic.partitions)]
                of_queue = (_queue_lag(queues[name]), rates_of(queues[name])) if name in queues else (None, None)
                found[GroupTopic(group.group_id, name)] = GroupProgress(group, existing, member_ids, *of_queue)
            await pace.pause_if_due()
    return found


def _queue_lag(views: list[PartitionView]) -> OffsetLag | None:
    """Return a share group's lag in these partitions, or None if one of their leaders has not answered."""
    return total_lag(None if view.progress is None else OffsetLag(view.progress.lag) for view in views)


LAG_HISTORY: Final = web.AppKey("lag_history", LagHistory)
