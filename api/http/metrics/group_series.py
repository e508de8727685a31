"""States, members, offsets and lags of the groups that this node coordinates.

Partitions may have other leaders, so the lags are gathered in the background, from the first scrape on and as long as
scrapes go on; a scrape only writes what was found last. Beyond `SERIES_MAX` committed offsets, the lags of further
groups are one sum without a group; those of topics without series of their own are one sum for each group.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from contextvars import Context as TaskContext
from typing import TYPE_CHECKING, Final, NamedTuple

from aiohttp import web

from api.http.groups.group_lags import states_of
from api.http.metrics.exposition import Family, LoopTurns, gauge, labels_of
from api.http.metrics.partition_series import named_topics
from wire.errors import RefusedError

if TYPE_CHECKING:
    from api.http.routing.context import Context
    from api.http.topics.partition_states import States
    from broker.groups.offsets import TopicPartition
    from broker.groups.shard import GroupShard

SERIES_MAX: Final = 10_000
AT_ONCE: Final = 50
PAUSE_S: Final = 10.0
PAUSE_FACTOR: Final = 20
"""With many topics a round takes long: then the pause grows, and the rounds take a twentieth of the time at most."""
IDLE_S: Final = 300.0
"""Without a scrape for so long, no more lags are gathered."""


class _CommittedOffset(NamedTuple):
    shard: GroupShard
    """The shard that coordinates the group. Once it has moved to another node, only that node reports the series."""
    group_id: str
    """Empty: the group has no series of its own."""
    partition: TopicPartition
    offset: int


class _Found(NamedTuple):
    """The values of one series, or of a part of a sum."""

    shard: GroupShard
    labels: str
    offset: int | None
    """None: the lag is a part of a sum."""
    lag: int | None


class GroupSeries:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._found: list[_Found] = []
        self._gathering: asyncio.Task[None] | None = None
        self._scraped_s = 0.0

    async def families(self, turns: LoopTurns) -> list[Family]:
        """Return what the last round has found; the first call begins to gather."""
        loop = asyncio.get_running_loop()
        self._scraped_s = loop.time()
        if self._gathering is None or self._gathering.done():
            # not in the name of the client that scrapes
            self._gathering = self._context.tasks.start(self._gather(), "consumer lags", context=TaskContext())
        offsets = gauge("kafka_consumergroup_current_offset", "The group's committed offset.")
        lags = gauge("kafka_consumergroup_lag", "Committed records after the group's offset.")
        found, sums = self._found, dict[str, int]()
        for start in range(0, len(found), AT_ONCE):
            for shard, labels, offset, lag in found[start : start + AT_ONCE]:
                if not shard.leads or shard.replica.is_cut_off:
                    continue
                if offset is not None:
                    offsets.add(offset, labels)
                    if lag is not None:
                        lags.add(lag, labels)
                elif lag is not None:
                    sums[labels] = sums.get(labels, 0) + lag
            await turns.pause_if_due()
        for labels, lag in sums.items():
            lags.add(lag, labels)
        return [offsets, lags, *await self._states(turns)]

    async def _states(self, turns: LoopTurns) -> list[Family]:
        counts = gauge("kraft_groups", "Groups that this node coordinates, by type and state.")
        members = gauge("kafka_consumergroup_members", "Members of a group that has any.")
        states, with_members = Counter[tuple[str, str]](), 0
        for shard in self._context.node.groups.serving_shards():
            for group in list(shard.groups.values()):
                states[group.type, group.state] += 1
                if group.members and (with_members := with_members + 1) <= SERIES_MAX:
                    members.add(len(group.members), labels_of(consumergroup=group.group_id))
                await turns.pause_if_due()
        for (kind, state), count in sorted(states.items()):
            counts.add(count, labels_of(type=kind, state=state))
        return [counts, members]

    async def _gather(self) -> None:
        now_s = asyncio.get_running_loop().time
        while now_s() - self._scraped_s < IDLE_S:
            began_s = now_s()
            with suppress(RefusedError):  # a coordinator is still loading: what is known of the others stays
                self._found = await self._find()
            await asyncio.sleep(max(PAUSE_S, PAUSE_FACTOR * (now_s() - began_s)))
        self._found = []

    async def _find(self) -> list[_Found]:
        turns, committed = LoopTurns(), list[_CommittedOffset]()
        by_topic: dict[str, set[TopicPartition]] = {}
        for shard in self._context.node.groups.shards():
            for group_id, group in list(shard.groups.items()):
                shown = group_id if len(committed) + len(group.offsets) <= SERIES_MAX else ""
                for one, at in list(group.offsets):
                    committed.append(_CommittedOffset(shard, shown, one, at.offset))
                    by_topic.setdefault(one.topic, set()).add(one)
                    await turns.pause_if_due()
                await turns.pause_if_due()
        states: States = {}
        for partitions in by_topic.values():
            states |= await states_of(self._context, partitions, as_node=True)
            await turns.pause_if_due()
        return await self._series(committed, states, turns)

    async def _series(self, committed: list[_CommittedOffset], states: States, turns: LoopTurns) -> list[_Found]:
        image, found = self._context.node.image, []
        named = named_topics(image)
        for start in range(0, len(committed), AT_ONCE):
            for shard, group_id, (topic, partition), offset in committed[start : start + AT_ONCE]:
                if topic not in image.topic_ids:
                    continue
                state = states.get((topic, partition))
                end = None if state is None else state.high_watermark
                lag = None if end is None else max(0, end - offset)
                if group_id and topic in named:
                    labels = labels_of(consumergroup=group_id, topic=topic, partition=str(partition))
                    found.append(_Found(shard, labels, offset, lag))
                else:
                    found.append(_Found(shard, labels_of(consumergroup=group_id), None, lag))
            await turns.pause_if_due()
        return found


GROUP_SERIES: Final = web.AppKey("group_series", GroupSeries)
