"""Observes the consumer groups of this broker in rounds, and reports their lag in time and their stuck partitions.

A round asks each leader once for every 500 partitions. Health and the metrics only show the last round. The lag routes
ask again for their group. Nothing is observed until all nodes know the calls, so the figures are unknown until then.

Long-idle groups are left out, and so are the groups beyond `PARTITIONS_MAX`, those without members first.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from broker.groups.group import GroupType
from broker.groups.lag.copies import ShardCopy, StandstillCopies
from broker.groups.lag.standstill import TimeLag, restored
from broker.groups.lag.unread_records import UnreadRecords
from broker.groups.lag.watched_group import WatchedGroup, readers_of, stuck_timeout_ms
from broker.groups.log_loss_watch import GROUP_ID_SHOWN_MAX
from broker.groups.offsets import TopicPartition
from broker.health.conditions import Condition, Finding
from broker.steps import Pace, sort
from metadata import features
from metadata.retention_changes import counted
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

    from broker.calls.broker_calls import BrokerCalls
    from broker.groups.group import Group
    from broker.groups.host import GroupHost
    from broker.groups.lag.standstill import Standstill
    from broker.groups.lag.unread_records import OnResponse, Question
    from broker.groups.lag.watched_group import Readers
    from broker.groups.shard import GroupShard
    from broker.node_context import NodeContext
    from metadata.delta import Delta
    from metadata.image import Image

PAUSE_S: Final = 10.0
PAUSE_S_MIN: Final = 0.5
PAUSE_S_MAX: Final = 60.0
PAUSE_FACTOR: Final = 20
"""The pause after a round is this many times as long as the round was, within the limits above."""
ROUNDS_PER_TIMEOUT: Final = 4
REFRESH_S: Final = 1.0
"""How long a route waits for the leaders, before it shows the last round."""
PARTITIONS_MAX: Final = 50_000
COPIED_MAX: Final = 10_000
"""The most standstills that a broker copies to the others. The longest attended ones go first."""
NOTICES_MAX: Final = 4


class StandstillWatch:
    """Drives the `WatchedGroup`s of this broker's coordinators."""

    def __init__(self, node: NodeContext, groups: GroupHost, calls: BrokerCalls) -> None:
        self._node = node
        self._groups = groups
        self._is_due = asyncio.Event()
        self._in_round = asyncio.Lock()
        self._copies = StandstillCopies(node, calls)
        self._shards: dict[GroupShard, dict[str, WatchedGroup]] = {}
        self._copied_partitions: set[int] = set()
        """The partitions of the offsets topic whose copies may have standstills, which the next round must replace."""
        self._stuck: list[tuple[GroupShard, str, WatchedGroup]] = []
        self.unread_records = UnreadRecords(node, calls)
        self.assigned_by_hand: Callable[[], Mapping[str, Readers]] = dict
        """Returns the partitions of the HTTP consumers that are no members, by group id."""
        self.omitted_count = 0
        """How many groups the last round has left out because of `PARTITIONS_MAX`."""
        groups.on_groups_loaded = self._is_due.set
        groups.on_last_leave.append(self._on_last_leave)
        groups.on_deleted = self._on_deleted

    # ---- rounds

    def on_image_change(self, _image: Image, delta: Delta) -> None:
        if delta.metadata_version_changed or delta.changed_group_configs:
            self._is_due.set()

    async def run(self) -> None:
        """Take rounds until cancelled, for as long as this broker is a coordinator."""
        now_s = asyncio.get_running_loop().time
        pause_s = None
        while True:
            await wait_for_event(self._is_due, pause_s)
            await asyncio.sleep(PAUSE_S_MIN)  # shards load one after the other, and should share a round
            self._is_due.clear()
            began_s = now_s()
            wanted_s = await self.take_round() if self._is_enabled else PAUSE_S
            rest_s = min(PAUSE_FACTOR * (now_s() - began_s), PAUSE_S_MAX)
            pause_s = max(wanted_s - PAUSE_S_MIN, rest_s) if self._shards else None

    @property
    def _is_enabled(self) -> bool:
        return self._node.image.cluster_metadata_version >= features.TIME_LAG

    async def take_round(self) -> float:
        """Observe all groups once, and return the seconds after which their timeouts call for the next round."""
        async with self._in_round:
            return await self._observe_all()

    async def _observe_all(self) -> float:
        await self._follow_shards()
        pace = Pace()
        questions: list[tuple[Question, OnResponse]] = []
        observed: list[tuple[GroupShard, str, WatchedGroup]] = []
        by_hand = self.assigned_by_hand()
        omitted_count = 0
        for shard, group_id in await self._candidates(pace):
            group = shard.groups.get(group_id)
            watched = self._watched(shard, group_id)
            readers = watched.departed
            watched.departed = {}
            if group is not None:
                readers.update(by_hand.get(group_id, {}))
                readers.update(await pace.collect(readers_of(group, self._node.image)))
            partitions = watched.partitions(group, readers)
            is_omitted = len(questions) + len(partitions) > PARTITIONS_MAX
            omitted_count += is_omitted
            if partitions and not is_omitted:
                image = self._node.image
                timeout_ms = stuck_timeout_ms(group_id, image)
                questions += await pace.collect(watched.questions(group, partitions, readers, image, timeout_ms))
                observed.append((shard, group_id, watched))
            else:
                del self._shards[shard][group_id]
            await pace.pause_if_due()
        self.omitted_count = omitted_count
        await self.unread_records.find(questions)
        pause_s = PAUSE_S
        for _, group_id, watched in observed:
            timeout_ms = stuck_timeout_ms(group_id, self._node.image)
            watched.find_stuck(timeout_ms)
            if any(standstill.may_lack_offset for standstill in watched.standstills.values()):
                self._groups.on_offsets_missing(group_id)
            if timeout_ms > 0:
                pause_s = min(pause_s, timeout_ms / 1000 / ROUNDS_PER_TIMEOUT)
            await pace.pause_if_due()
        self._stuck = [(shard, group_id, watched) for shard, group_id, watched in observed if watched.stuck]
        await self._send_copies(observed, pace)
        return pause_s

    async def _follow_shards(self) -> None:
        """Forget the shards that have moved away, and continue the standstills of those that have come."""
        shards = self._groups.loaded_shards()
        self._shards = {shard: self._shards[shard] for shard in shards if shard in self._shards}
        if not (new := [shard for shard in shards if shard not in self._shards]):
            return
        copies = await self._copies.recall([shard.replica.key[1] for shard in new])
        now_ms = self._node.clock.monotonic_ms()
        pace = Pace()
        for shard in new:
            self._shards[shard] = {}
            if (copy := copies.get(shard.replica.key[1])) is None:
                continue
            self._copied_partitions.add(copy.partition)
            for group_id, standstills in copy.groups.items():
                watched = self._watched(shard, group_id)
                for copied in standstills:
                    if (topic := self._node.image.topics.get(copied.topic_id)) is not None:
                        partition = TopicPartition(topic.name, copied.partition)
                        watched.standstills[partition] = restored(copied, now_ms - copy.age_ms)
                    await pace.pause_if_due()

    async def _candidates(self, pace: Pace) -> list[tuple[GroupShard, str]]:
        """Return the groups to observe, those with members first, and forget the groups that need no watch."""
        wall_ms = self._node.clock.wall_ms()
        with_members: list[tuple[GroupShard, str]] = []
        others: list[tuple[GroupShard, str]] = []
        for shard, watched in self._shards.items():
            for group_id in list({**shard.groups, **watched}):
                group = shard.groups.get(group_id)
                if group is not None and (group.type is GroupType.SHARE or group.is_long_idle(wall_ms)):
                    watched.pop(group_id, None)
                elif group is not None and group.members:
                    with_members.append((shard, group_id))
                else:
                    others.append((shard, group_id))
                await pace.pause_if_due()
        return with_members + others

    def _watched(self, shard: GroupShard, group_id: str) -> WatchedGroup:
        """Return the group's state. It is kept only if the shard's copies have been recalled."""
        of_shard = self._shards.get(shard, {})
        if group_id not in of_shard:
            of_shard[group_id] = WatchedGroup(self._node.clock)
        return of_shard[group_id]

    def _on_last_leave(self, shard: GroupShard, group: Group) -> None:
        """Note what the last members have, because a consumer that crashes at once is gone before the next round."""
        if shard in self._shards and group.type is not GroupType.SHARE:
            self._watched(shard, group.group_id).departed = dict(readers_of(group, self._node.image))

    def _on_deleted(self, group_id: str) -> None:
        """Forget a group that a user has deleted. One that has only expired may still be stuck."""
        for groups in self._shards.values():
            if (watched := groups.get(group_id)) is not None:
                watched.standstills = {}
                watched.departed = {}
                watched.stuck = []

    async def _send_copies(self, observed: list[tuple[GroupShard, str, WatchedGroup]], pace: Pace) -> None:
        now_ms = self._node.clock.monotonic_ms()
        waiting = []
        for shard, group_id, watched in observed:
            for partition, standstill in list(watched.standstills.items()):
                if (copied := standstill.copy(partition.partition, now_ms)) is not None:
                    waiting.append((shard, group_id, copied))
                await pace.pause_if_due()
        copies = {shard: ShardCopy(shard.replica.key[1], shard.leader_epoch, {}) for shard in self._shards}
        longest = await sort(waiting, key=lambda row: (-row[2].seen_ms, -row[2].stalled_ms))
        for shard, group_id, copied in longest[:COPIED_MAX]:
            copies[shard].groups.setdefault(group_id, []).append(copied)
        due = [copy for copy in copies.values() if copy.groups or copy.partition in self._copied_partitions]
        self._copied_partitions = {copy.partition for copy in due if copy.groups}
        if due:
            await self._copies.send(due)

    # ---- results

    async def refresh(
        self, group: Group, partitions: Collection[TopicPartition]
    ) -> Mapping[TopicPartition, Standstill]:
        """Ask the leaders about these partitions of a consumer group now, and return the group's standstills."""
        try:
            shard = self._groups.shard(group.group_id)
        except RefusedError:
            return {}
        if not self._is_enabled:
            return {}
        is_left_out = self.omitted_count > 0 or group.is_long_idle(self._node.clock.wall_ms())
        if is_left_out and group.group_id not in self._shards.get(shard, ()):
            watched = WatchedGroup(self._node.clock)
        else:
            watched = self._watched(shard, group.group_id)
        pace = Pace()
        readers = dict(await pace.collect(readers_of(group, self._node.image)))
        timeout_ms = stuck_timeout_ms(group.group_id, self._node.image)
        questions = await pace.collect(watched.questions(group, partitions, readers, self._node.image, timeout_ms))
        with suppress(TimeoutError):
            async with asyncio.timeout(REFRESH_S):
                await self.unread_records.find(questions)
        return watched.standstills

    def standstills_of(self, group_id: str) -> Mapping[TopicPartition, Standstill]:
        """Return the group's standstills as they were last observed, or none if this broker does not watch it."""
        with suppress(RefusedError, KeyError):
            return self._shards[self._groups.shard(group_id)][group_id].standstills
        return {}

    def observed_groups(self) -> list[tuple[str, Mapping[TopicPartition, Standstill]]]:
        """Return the standstills of each watched group that this broker still coordinates."""
        shards = (self._shards.get(shard, {}) for shard in self._groups.serving_shards())
        return [(group_id, watched.standstills) for groups in shards for group_id, watched in groups.items()]

    def time_lag(self, standstill: Standstill) -> TimeLag:
        return standstill.time_lag(now_ms=self._node.clock.monotonic_ms(), wall_ms=self._node.clock_check.certain_ms())

    def greatest_lag(self, standstills: Iterable[Standstill | None]) -> TimeLag:
        """Return the greatest figures of some partitions. A figure is unknown if it is so where records may wait."""
        lags = []
        for standstill in standstills:
            lag = TimeLag() if standstill is None else self.time_lag(standstill)
            if standstill is None or standstill.may_wait or lag != TimeLag():
                lags.append(lag)
        return TimeLag(*(None if None in figures else max(figures) for figures in zip(*lags, strict=True)))

    def is_stuck(self, group_id: str, standstill: Standstill) -> bool:
        return standstill.is_stuck(stuck_timeout_ms(group_id, self._node.image), self._node.clock.monotonic_ms())

    def stuck_groups(self) -> Iterator[tuple[str, int, Iterator[tuple[TopicPartition, Standstill]]]]:
        """Yield each group that had stuck partitions in the last round, their number, and those that still are."""
        for shard, group_id, watched in self._stuck:
            if shard.leads and not shard.replica.is_isolated:
                timeout_ms = stuck_timeout_ms(group_id, self._node.image)
                yield group_id, len(watched.stuck), watched.still_stuck(shard.groups.get(group_id), timeout_ms)

    def findings(self) -> Iterator[Finding]:
        """Yield a notice for each of the first stuck groups, and one for the rest."""
        shown_count = 0
        for group_id, stuck_count, stuck in self.stuck_groups():
            if (first := next(stuck, None)) is None:
                continue
            if shown_count == NOTICES_MAX:
                text = "more groups are stuck: `kraft group describe` names their partitions"
                yield Finding(Condition.GROUP_STUCK, text)
                return
            shown_count += 1
            partition, standstill = first
            attended_ms = standstill.attended_ms(self._node.clock.monotonic_ms())
            yield Finding(
                Condition.GROUP_STUCK, _notice_text(group_id, partition, standstill, attended_ms, stuck_count)
            )


def _notice_text(
    group_id: str, partition: TopicPartition, standstill: Standstill, attended_ms: int, stuck_count: int
) -> str:
    topic, index = partition
    offset = standstill.unread_offset
    others = f", and in {counted(stuck_count - 1, 'more partition')}" if stuck_count > 1 else ""
    waited = f"{attended_ms // 60_000} min" if attended_ms >= 120_000 else f"{attended_ms // 1000} s"
    commit = "its first commit" if standstill.committed is None else "its commit to move"
    return (
        f"group {group_id[:GROUP_ID_SHOWN_MAX]!r} is stuck in {topic}-{index} at offset {offset}{others}: records have "
        f"waited {waited} for {commit}; read the consumer's log, and look at the record with "
        f"`kraft consume {topic} -p {index} -o {offset} -n 1`"
    )
