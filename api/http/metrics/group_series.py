"""Metrics of the groups that this node coordinates: their states, members, offsets, lags and stuck partitions.

A lag needs the high watermark from the partition's leader, which may be another broker. So a background task gathers
the lags, from the first scrape on and for as long as scrapes go on. A scrape only reports the last result.
The lag in time is that of the coordinator's last round (`broker/groups/lag/watch.py`).

The number of series is limited. Beyond `SERIES_MAX` committed offsets, the lags of further groups become one sum
without a group label. Lags in topics that have no series of their own become one sum for each group. For the lag
in time, the greatest figure takes the place of the sum.
`kraft_groups_omitted` counts the groups that a limit leaves out. Long-idle groups have no lags, so that a group that
was left behind raises no alert.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from contextvars import Context as TaskContext
from typing import TYPE_CHECKING, Final, NamedTuple

from aiohttp import web

from api.http.groups.group_lags import offset_lag, states_of
from api.http.metrics.exposition import SLICE_S, Family, labels_of
from api.http.metrics.partition_series import named_topics
from broker.steps import Pace
from wire.errors import RefusedError

if TYPE_CHECKING:
    from api.http.routing.context import Context
    from api.http.topics.partition_states import States
    from broker.groups.lag.standstill import Standstill
    from broker.groups.offsets import TopicPartition
    from broker.groups.shard import GroupShard

SERIES_MAX: Final = 10_000
AT_ONCE: Final = 50
PAUSE_S: Final = 10.0
PAUSE_FACTOR: Final = 20
"""The pause after a round of gathering is at least this many times as long as the round was.

So even with many topics, gathering takes at most a twentieth of the time.
"""
IDLE_S: Final = 300.0
"""How long after the last scrape the node stops gathering lags."""


class _CommittedOffset(NamedTuple):
    shard: GroupShard
    """The shard that coordinates the group. Once it has moved to another node, only that node reports the series."""
    group_id: str
    """The group's name, or "" if the group is beyond `SERIES_MAX` and gets no series of its own."""
    partition: TopicPartition
    offset: int
    standstill: Standstill | None


class _Found(NamedTuple):
    """The committed offset and lag of one group in one partition, with the labels under which they are reported."""

    shard: GroupShard
    labels: str
    offset: int | None
    """The committed offset, or None if the partition has no series of its own and its lag is added to a sum."""
    lag: int | None


class GroupSeries:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._found: list[_Found] = []
        self._omitted_count = 0
        """How many groups with offsets got no series of their own in the last round."""
        self._gathering: asyncio.Task[None] | None = None
        self._scraped_s = 0.0

    async def families(self, pace: Pace) -> list[Family]:
        """Return the groups' metrics, with the lags of the last round.

        Start the background task if it is not running.
        """
        loop = asyncio.get_running_loop()
        self._scraped_s = loop.time()
        if self._gathering is None or self._gathering.done():
            # An empty context, so that the task does not inherit the identity of the client that scrapes.
            self._gathering = self._context.tasks.start(
                self._gather(), "consumer lags", context=TaskContext(), is_for_client=True
            )
        offsets = Family("kafka_consumergroup_current_offset")
        lags = Family("kafka_consumergroup_lag")
        found = self._found
        sums = dict[str, int]()
        for start in range(0, len(found), AT_ONCE):
            for shard, labels, offset, lag in found[start : start + AT_ONCE]:
                if not shard.leads or shard.replica.is_isolated:
                    continue
                if offset is not None:
                    offsets.add(offset, labels)
                    if lag is not None:
                        lags.add(lag, labels)
                elif lag is not None:
                    sums[labels] = sums.get(labels, 0) + lag
            await pace.pause_if_due()
        for labels, lag in sums.items():
            lags.add(lag, labels)
        times = await self._time_lags(pace)
        return [offsets, lags, *times, await self._stuck(pace), await self._expired(pace), *await self._states(pace)]

    async def _time_lags(self, pace: Pace) -> list[Family]:
        """Return both figures of the lag in time. A figure that is unknown has no series."""
        watch = self._context.node.coordinators.standstill_watch
        named = named_topics(self._context.node.image)
        by_labels: dict[str, list[Standstill]] = {}
        series_count = 0
        for group_id, standstills in watch.observed_groups():
            series_count += len(standstills)
            shown = group_id if series_count <= SERIES_MAX else ""
            for (topic, partition), standstill in list(standstills.items()):
                where = {"topic": topic, "partition": str(partition)} if shown and topic in named else {}
                by_labels.setdefault(labels_of(consumergroup=shown, **where), []).append(standstill)
                await pace.pause_if_due()
        families = [
            Family("kraft_consumer_group_oldest_unread_age_seconds"),
            Family("kraft_consumer_group_stalled_seconds"),
        ]
        for labels, merged in by_labels.items():
            for family, figure_ms in zip(families, watch.greatest_lag(merged), strict=True):
                if figure_ms is not None:
                    family.add(figure_ms / 1000, labels)
            await pace.pause_if_due()
        return families

    async def _stuck(self, pace: Pace) -> Family:
        family = Family("kraft_consumer_group_stuck_partitions")
        for group_id, _, stuck in self._context.node.coordinators.standstill_watch.stuck_groups():
            for topic, count in Counter(await pace.collect(partition.topic for partition, _ in stuck)).items():
                family.add(count, labels_of(consumergroup=group_id, topic=topic))
        return family

    async def _expired(self, pace: Pace) -> Family:
        expired = Family("kraft_consumer_group_expired_records_total")
        for group_id, topic, count in self._context.node.coordinators.overtaken_groups.expired_counts():
            expired.add(count, labels_of(consumergroup=group_id, topic=topic))
            await pace.pause_if_due()
        return expired

    async def _states(self, pace: Pace) -> list[Family]:
        counts = Family("kraft_groups")
        members = Family("kafka_consumergroup_members")
        states = Counter[tuple[str, str]]()
        with_members = 0
        for shard in self._context.node.groups.serving_shards():
            for group in list(shard.groups.values()):
                states[group.type, group.state] += 1
                if group.members and (with_members := with_members + 1) <= SERIES_MAX:
                    members.add(len(group.members), labels_of(consumergroup=group.group_id))
                await pace.pause_if_due()
        for (kind, state), count in sorted(states.items()):
            counts.add(count, labels_of(type=kind, state=state))
        omitted = Family("kraft_groups_omitted")
        omitted.add(self._omitted_count, labels_of(series="lag"))
        omitted.add(max(0, with_members - SERIES_MAX), labels_of(series="members"))
        omitted.add(self._context.node.coordinators.standstill_watch.omitted_count, labels_of(series="stalled"))
        return [counts, members, omitted]

    async def _gather(self) -> None:
        now_s = asyncio.get_running_loop().time
        try:
            while now_s() - self._scraped_s < IDLE_S:
                began_s = now_s()
                # While a coordinator is still loading, keep the result of the previous round.
                with suppress(RefusedError):
                    self._found = await self._find()
                await asyncio.sleep(max(PAUSE_S, PAUSE_FACTOR * (now_s() - began_s)))
        finally:  # also after a bug, so that old lags do not pass for current ones
            self._found = []
            self._omitted_count = 0

    async def _find(self) -> list[_Found]:
        pace = Pace(SLICE_S)
        committed = list[_CommittedOffset]()
        omitted_count = 0
        wall_ms = self._context.node.clock.wall_ms()
        by_topic: dict[str, set[TopicPartition]] = {}
        for shard in self._context.node.groups.shards():
            for group_id, group in list(shard.groups.items()):
                if group.is_long_idle(wall_ms):
                    await pace.pause_if_due()
                    continue
                shown = group_id if len(committed) + len(group.offsets) <= SERIES_MAX else ""
                omitted_count += bool(group.offsets) and shown != group_id
                standstills = self._context.node.coordinators.standstill_watch.standstills_of(group_id)
                for partition, at in list(group.offsets):
                    committed.append(_CommittedOffset(shard, shown, partition, at.offset, standstills.get(partition)))
                    by_topic.setdefault(partition.topic, set()).add(partition)
                    await pace.pause_if_due()
                await pace.pause_if_due()
        self._omitted_count = omitted_count
        states: States = {}
        for partitions in by_topic.values():
            states |= await states_of(self._context, partitions, as_node=True)
            await pace.pause_if_due()
        return await self._series(committed, states, pace)

    async def _series(self, committed: list[_CommittedOffset], states: States, pace: Pace) -> list[_Found]:
        image = self._context.node.image
        found = []
        named = named_topics(image)
        for start in range(0, len(committed), AT_ONCE):
            for shard, group_id, (topic, partition), offset, standstill in committed[start : start + AT_ONCE]:
                if topic not in image.topic_ids:
                    continue
                state = states.get((topic, partition))
                end = None if state is None else state.high_watermark
                lag = None if end is None else offset_lag(offset, end, standstill)
                if group_id and topic in named:
                    labels = labels_of(consumergroup=group_id, topic=topic, partition=str(partition))
                    found.append(_Found(shard, labels, offset, lag))
                else:
                    found.append(_Found(shard, labels_of(consumergroup=group_id), None, lag))
            await pace.pause_if_due()
        return found


GROUP_SERIES: Final = web.AppKey("group_series", GroupSeries)
