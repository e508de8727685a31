"""Measures the lag of each group that this node coordinates on each of its topics, and keeps the last hour of it.

The history is in memory, so it begins again when a group gets another coordinator. Memory and work are bounded. Only
the `SERIES_MAX` largest lags have a history. The time between two rounds of samples grows by one period for every
`TOPICS_PER_PERIOD` topics, because the leaders are asked once for each topic. A queue's samples also have its
rates of finished and failed jobs.
"""

from __future__ import annotations

import asyncio
from array import array
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from aiohttp import web

from api.http.groups.group_lags import offset_lag, states_of
from api.http.groups.queue_counts import rates_of
from broker.groups.offsets import TopicPartition
from broker.shares.deliveries import JobRates
from broker.steps import Pace, runs, sort
from broker.traffic_history import HOUR_MS
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from api.http.routing.context import Context
    from api.http.topics.partition_states import States
    from broker.groups.group import Group
    from broker.shares.coordinator_driver import PartitionView

PERIOD_MS: Final = 30_000
SERIES_MAX: Final = 2_000
TOPICS_PER_PERIOD: Final = 200
TOPICS_AT_ONCE: Final = 20
UNKNOWN: Final = -1
"""Stands for an unknown value in a series, because an array of numbers can't hold None."""
SAMPLE_LENGTH: Final = 4


class GroupTopic(NamedTuple):
    group_id: str
    topic: str


class GroupProgress(NamedTuple):
    """How far a group has read a topic."""

    group: Group
    offsets: dict[int, int]
    """The committed offsets, by partition."""
    member_ids: set[str]
    """The members that read the topic now."""
    queue_lag: int | None = None
    """For a share group, which has no committed offsets: its lag on the topic, as its coordinator has last seen it."""
    queue_rates: JobRates | None = None


class LagHistory:
    """Samples the lags of this node's groups in the background, and keeps the samples of the last hour."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._series: dict[GroupTopic, array[float]] = {}
        """The samples of each group and topic, the oldest first, as a flat array of time, lag and the two rates."""
        self.last_lags: Mapping[GroupTopic, int | None] = {}
        """All lags of the last round of samples, including the lags that are too small to have a history."""
        context.tasks.start(self._sample_regularly(), "lag history")

    def samples(self, key: GroupTopic, *, since_ms: int) -> list[tuple[int, int | None, JobRates | None]]:
        """Return the samples (time, lag, rates) of a group and topic after `since_ms`, the oldest first."""
        series = self._series.get(key, ())
        rows = zip(*(series[start::SAMPLE_LENGTH] for start in range(SAMPLE_LENGTH)), strict=True)
        return [
            (
                int(at_ms),
                None if lag == UNKNOWN else int(lag),
                None if failed == UNKNOWN else JobRates(finished, failed),
            )
            for at_ms, lag, finished, failed in rows
            if at_ms > since_ms
        ]

    async def take_samples(self, at_ms: int) -> None:
        """Add the current lags to the history. Raises RefusedError while a coordinator loads."""
        groups = await self._context.node.groups.groups(lambda _: True)
        progress = await progress_of(self._context, groups, lambda _: True)
        lags = await read_lags(self._context, progress)
        largest = await sort(lags, key=lambda key: (-(lags[key] or 0), key not in self._series))
        kept = {}
        pace = Pace()
        for key in largest[:SERIES_MAX]:
            series = kept[key] = self._series.get(key) or array("d")
            lag = lags[key]
            series.extend((at_ms, UNKNOWN if lag is None else lag, *(progress[key].queue_rates or (UNKNOWN, UNKNOWN))))
            while series[0] <= at_ms - HOUR_MS:
                del series[:SAMPLE_LENGTH]
            await pace.pause_if_due()
        self._series = kept
        self.last_lags = lags

    async def _sample_regularly(self) -> None:
        while True:
            periods = 1 + len({key.topic for key in self.last_lags}) // TOPICS_PER_PERIOD
            due_ms = (
                round(self._context.node.clock.wall_ms() / PERIOD_MS) + periods
            ) * PERIOD_MS  # the same times on all nodes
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
    coordinator = context.node.shares.running_coordinator
    watched = {} if coordinator is None else {group.group_id: views for _, group, views in coordinator.watched}
    for group in groups:
        queues: dict[str, list[PartitionView]] = {}
        for view in watched.get(group.group_id, ()):
            queues.setdefault(view.state.topic_name, []).append(view)
        readers: dict[str, set[str]] = {name: set() for name in (*group.offsets.by_topic, *queues)}
        for member in list(group.members):
            for assigned in group.assignment_of(member.member_id):
                readers.setdefault(assigned.topic, set()).add(member.member_id)
            await pace.pause_if_due()
        for name, member_ids in readers.items():
            if (topic := image.topic(name)) is not None and is_wanted(name):
                committed = group.offsets.by_topic.get(name, {})
                offsets = {index: commit.offset for index, commit in committed.items() if index < len(topic.partitions)}
                of_queue = (_queue_lag(queues[name]), rates_of(queues[name])) if name in queues else (None, None)
                found[GroupTopic(group.group_id, name)] = GroupProgress(group, offsets, member_ids, *of_queue)
            await pace.pause_if_due()
    return found


def _queue_lag(views: list[PartitionView]) -> int | None:
    """Return a share group's lag in these partitions, or None if one of their leaders has not answered."""
    lags = [view.progress.lag for view in views if view.progress is not None]
    return sum(lags) if len(lags) == len(views) else None


async def read_lags(context: Context, progress: Mapping[GroupTopic, GroupProgress]) -> dict[GroupTopic, int | None]:
    """Ask the leaders for their high watermarks, and return each group's total lag on each topic.

    The total is None if the group has committed nothing in the topic, or if a leader does not answer.
    """
    by_topic = dict[str, set[int]]()
    pace = Pace()
    for key, group_progress in progress.items():
        by_topic.setdefault(key.topic, set()).update(group_progress.offsets)
        await pace.pause_if_due()
    states: States = {}
    for topics in runs(by_topic, TOPICS_AT_ONCE):
        partitions = [TopicPartition(topic, index) for topic in topics for index in by_topic[topic]]
        states |= await states_of(context, partitions, as_node=True)
        await pace.pause_if_due()
    return dict(
        await pace.collect(
            (key, _lag(context, key, group_progress, states)) for key, group_progress in progress.items()
        )
    )


def _lag(context: Context, key: GroupTopic, progress: GroupProgress, states: States) -> int | None:
    standstills = context.node.coordinators.standstill_watch.standstills_of(key.group_id)
    total = 0
    for partition, offset in progress.offsets.items():
        state = states.get((key.topic, partition))
        if state is None or state.high_watermark is None:
            return None
        total += offset_lag(max(0, offset), state.high_watermark, standstills.get(TopicPartition(key.topic, partition)))
    return total if progress.offsets else progress.queue_lag


LAG_HISTORY: Final = web.AppKey("lag_history", LagHistory)
