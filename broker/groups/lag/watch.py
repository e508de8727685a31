"""Samples the lags of this broker's consumer groups in rounds, and reports the groups that are stuck or gone.

It also reports the inboxes whose parked records or stopped partitions have lasted too long.

A round asks each leader once for every 500 partitions. Health, the metrics and the history only show the last round.
The lag routes ask again for their groups.

Long-idle groups are left out, and so are the groups beyond `PARTITIONS_MAX`, those without members first.

A group that a notice names does not expire, so that users can look at it and delete it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from msgspec import msgpack

from broker.groups.group import GroupType
from broker.groups.lag.copies import ShardCopy, StandstillCopies
from broker.groups.lag.notices import Overdue, gone_text, inbox_text, stuck_text
from broker.groups.lag.presence import Presence
from broker.groups.lag.standstill import TimeLag
from broker.groups.lag.unread_records import UnreadRecords
from broker.groups.lag.watched_group import ServiceCopy, WatchedGroup, readers_of, stuck_timeout_ms
from broker.groups.records import GoneServiceValue
from broker.health.conditions import Condition, Finding
from broker.health.uncommitted_groups import UncommittedGroups
from broker.steps import Pace, sort
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from broker.calls.broker_calls import BrokerCalls
    from broker.groups.group import Group
    from broker.groups.host import GroupHost
    from broker.groups.lag.inboxes import InboxPartitions
    from broker.groups.lag.standstill import Standstill
    from broker.groups.lag.unread_records import OnResponse, Question
    from broker.groups.lag.watched_group import Readers
    from broker.groups.offsets import PartitionLags, TopicPartition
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
"""The most standstills that a broker copies to the others, the longest attended first, and the most presences."""
NOTICES_MAX: Final = 4


class LagWatch:
    """Samples the lags of the consumer groups that this broker coordinates, and drives their `WatchedGroup`s."""

    def __init__(self, node: NodeContext, groups: GroupHost, calls: BrokerCalls) -> None:
        self._node = node
        self._groups = groups
        self._is_due = asyncio.Event()
        self._in_round = asyncio.Lock()
        self._copies = StandstillCopies(node, calls)
        self._shards: dict[GroupShard, dict[str, WatchedGroup]] = {}
        self._copied_partitions: set[int] = set()
        """The partitions of the offsets topic whose copies may have standstills, which the next round must replace."""
        self._overdue: list[tuple[GroupShard, str, WatchedGroup]] = []
        self._inbox_notices: list[tuple[GroupShard, WatchedGroup, Finding]] = []
        self._uncommitted = UncommittedGroups()
        self.unread_records = UnreadRecords(node, calls)
        self.assigned_by_hand: Callable[[], Mapping[str, Readers]] = dict
        """Returns the partitions of the HTTP consumers that are no members, by group id."""
        self.omitted_count = 0
        """How many groups the last round has left out because of `PARTITIONS_MAX`."""
        groups.on_groups_loaded = self._is_due.set
        groups.on_last_leave.append(self._on_last_leave)
        groups.measure_lags = self._measure_lags
        groups.on_deleted = self._on_deleted
        groups.on_offsets_deleted = self._on_offsets_deleted

    # ---- rounds

    def on_image_change(self, _image: Image, delta: Delta) -> None:
        if delta.changed_group_configs:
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
            wanted_s = await self.take_round()
            rest_s = min(PAUSE_FACTOR * (now_s() - began_s), PAUSE_S_MAX)
            pause_s = max(wanted_s - PAUSE_S_MIN, rest_s) if self._shards else None

    async def take_round(self) -> float:
        """Observe all groups once, and return the seconds after which their timeouts call for the next round."""
        async with self._in_round:
            return await self._observe_all()

    async def _observe_all(self) -> float:
        former_shards = set(self._shards)
        await self._follow_shards()
        pace = Pace()
        questions: list[tuple[Question, OnResponse]] = []
        observed: list[tuple[GroupShard, str, WatchedGroup]] = []
        by_hand = self.assigned_by_hand()
        omitted_count = 0
        named_ids = self._uncommitted.named_ids
        for group_id in named_ids:
            with suppress(RefusedError):
                _set_reported(self._groups.shard(group_id), group_id, is_reported=True)
        for shard, group_id in await self._candidates(pace):
            image = self._node.image
            timeout_ms = stuck_timeout_ms(group_id, image)
            group = shard.groups.get(group_id)
            assigned = {} if group is None else dict(await pace.collect(readers_of(group, image)))
            watched = self._watched(shard, group_id)
            readers = watched.observe_members(group, assigned, by_hand.get(group_id, {}))
            is_idle = group is not None and not readers and group.is_long_idle(self._node.clock.wall_ms())
            wanted = () if is_idle else await pace.collect(watched.partitions(group, readers, image, timeout_ms))
            partitions = dict.fromkeys(wanted)
            is_omitted = len(questions) + len(partitions) > PARTITIONS_MAX
            omitted_count += is_omitted
            watched.is_sampled = not is_idle and not is_omitted
            watched.keep_only(partitions if watched.is_sampled else ())
            if partitions and watched.is_sampled:
                questions += await pace.collect(watched.questions(group, partitions, readers, image, timeout_ms))
                observed.append((shard, group_id, watched))
            elif group is None:
                self._shards[shard].pop(group_id, None)
            else:
                _set_reported(shard, group_id, is_reported=group_id in named_ids)
            await pace.pause_if_due()
        self.omitted_count = omitted_count
        await self.unread_records.find(questions)
        pause_s = PAUSE_S
        for shard, group_id, watched in observed:
            timeout_ms = stuck_timeout_ms(group_id, self._node.image)
            watched.judge(shard.groups.get(group_id), timeout_ms)
            _set_reported(shard, group_id, is_reported=watched.is_overdue or group_id in named_ids)
            if any(standstill.may_lack_offset for standstill in watched.standstills.values()):
                self._groups.on_offsets_missing(group_id)
            if timeout_ms > 0:
                pause_s = min(pause_s, timeout_ms / 1000 / ROUNDS_PER_TIMEOUT)
            await pace.pause_if_due()
        self._overdue = [(shard, name, watched) for shard, name, watched in observed if watched.is_overdue]
        await self._judge_inboxes(observed, former_shards, pace)
        await self._store_gone_services(observed, pace)
        await self._send_copies(observed, pace)
        return pause_s

    async def _judge_inboxes(
        self, observed: list[tuple[GroupShard, str, WatchedGroup]], former_shards: Collection[GroupShard], pace: Pace
    ) -> None:
        """Read the inboxes' commits, and word their notices. `former_shards` are those of the previous round."""
        notices = []
        for shard, group_id, watched in observed:
            group = shard.groups.get(group_id)
            if watched.inbox or (group is not None and group.offsets.metadata_length):
                image = self._node.image
                trusted_wall_ms = None if shard in former_shards else self._node.clock_check.certain_ms()
                timeout_ms = stuck_timeout_ms(group_id, image)
                await pace.collect(watched.judge_inbox(group, image, timeout_ms, trusted_wall_ms))
            if watched.overdue_inbox:
                text = inbox_text(group_id, watched.inbox, watched.overdue_inbox, self._node.clock.monotonic_ms())
                notices.append((shard, watched, Finding(Condition.GROUP_INBOX_OVERDUE, text, group_id)))
            await pace.pause_if_due()
        self._inbox_notices = notices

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
            copy = copies.get(shard.replica.key[1])
            await self._restore_gone_services(shard, () if copy is None else copy.presences, pace)
            if copy is None:
                continue
            self._copied_partitions.add(copy.partition)
            for group_id in {*copy.groups, *copy.presences}:
                standstills = copy.groups.get(group_id, ())
                presence = copy.presences.get(group_id)
                watched = self._watched(shard, group_id)
                for _ in watched.restore(standstills, presence, self._node.image, now_ms - copy.age_ms):
                    await pace.pause_if_due()
                await pace.pause_if_due()

    async def _restore_gone_services(self, shard: GroupShard, recalled_ids: Collection[str], pace: Pace) -> None:
        """Continue from the stored copies of the services of which no broker has a newer copy in its memory."""
        clock = self._node.clock
        for group_id, value in list(shard.core.gone_services.items()):
            if group_id not in recalled_ids:
                stored = msgpack.decode(value.content, type=ServiceCopy)
                stored_ms = clock.monotonic_ms() - max(0, clock.wall_ms() - value.stored_at_ms)
                watched = self._watched(shard, group_id)
                await pace.collect(watched.restore(stored.standstills, stored.presence, self._node.image, stored_ms))
            await pace.pause_if_due()

    async def _store_gone_services(self, observed: list[tuple[GroupShard, str, WatchedGroup]], pace: Pace) -> None:
        """Store each service that is gone when its state changes, and delete the copies of all other groups."""
        gone_ids = set()
        for shard, group_id, watched in observed:
            if (state := watched.gone_state(stuck_timeout_ms(group_id, self._node.image))) is not None:
                gone_ids.add(group_id)
                if state != watched.stored_state or group_id not in shard.core.gone_services:
                    value = GoneServiceValue(self._node.clock.wall_ms(), msgpack.encode(watched.service_copy()))
                    watched.stored_state = state if _store_service(shard, group_id, value) else None
            await pace.pause_if_due()
        for shard in self._shards:
            for group_id in shard.core.gone_services.keys() - gone_ids:
                _store_service(shard, group_id, None)
                await pace.pause_if_due()

    async def _candidates(self, pace: Pace) -> list[tuple[GroupShard, str]]:
        """Return the consumer groups, those with members first."""
        with_members: list[tuple[GroupShard, str]] = []
        others: list[tuple[GroupShard, str]] = []
        for shard, watched in self._shards.items():
            for group_id in list({**shard.groups, **watched}):
                group = shard.groups.get(group_id)
                if group is not None and group.type is GroupType.SHARE:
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
        """Forget a group that a user has deleted. One that has only expired may still be stuck or gone."""
        self._uncommitted.forget(group_id)
        for groups in self._shards.values():
            if (watched := groups.pop(group_id, None)) is not None:
                watched.keep_only(())
                watched.presence = Presence()
                watched.judge(None, -1)
                self._is_due.set()  # the round deletes its stored copy

    def _on_offsets_deleted(self, group_id: str, topics: Collection[str]) -> None:
        if (watched := self._find(group_id)) is not None:
            watched.forget_topics(topics)

    def note_start(self, group_id: str, partition: TopicPartition, reader: str, offset: int) -> None:
        """Note where an HTTP consumer without a commit begins. `reader` is its member's id, or else its instance's."""
        if (topic := self._node.image.topic(partition.topic)) is not None:
            with suppress(RefusedError):
                self._watched(self._groups.shard(group_id), group_id).note_start(partition, topic, reader, offset)

    def note_missing_commit(self, group_id: str) -> None:
        """Report a group whose HTTP consumer seems to have relied on automatic commits that it did not get."""
        self._uncommitted.add(group_id, self._node.clock.monotonic_ms())
        self._is_due.set()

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
        for shard, group_id, watched in observed[:COPIED_MAX]:
            if (presence := watched.presence.copy(now_ms)) is not None:
                copies[shard].presences[group_id] = presence
            await pace.pause_if_due()
        filled = {copy.partition for copy in copies.values() if copy.groups or copy.presences}
        due = [
            copy for copy in copies.values() if copy.partition in filled or copy.partition in self._copied_partitions
        ]
        self._copied_partitions = filled
        if due:
            await self._copies.send(due)

    # ---- results

    def _find(self, group_id: str) -> WatchedGroup | None:
        with suppress(RefusedError, KeyError):
            return self._shards[self._groups.shard(group_id)][group_id]
        return None

    def partitions_of(self, group: Group) -> Iterator[TopicPartition]:
        """Yield the partitions in which records may wait for a consumer group, some of them several times."""
        image = self._node.image
        watched = self._find(group.group_id) or WatchedGroup(self._node.clock)
        readers = chain((partition for partition, _ in readers_of(group, image)), list(watched.departed))
        return watched.partitions(group, readers, image, stuck_timeout_ms(group.group_id, image))

    async def refresh(
        self, wanted: Iterable[tuple[Group, Collection[TopicPartition]]]
    ) -> dict[str, Mapping[TopicPartition, Standstill]]:
        """Ask the leaders about these partitions of consumer groups now, and return each group's standstills.

        A standstill whose leader is too slow is that of the last round, and may be that of an earlier commit.
        """
        image = self._node.image
        pace = Pace()
        questions: list[tuple[Question, OnResponse]] = []
        found: dict[str, Mapping[TopicPartition, Standstill]] = {}
        for group, partitions in wanted:
            watched = self._find(group.group_id)
            if watched is None and not self.omitted_count:
                with suppress(RefusedError):
                    watched = self._watched(self._groups.shard(group.group_id), group.group_id)
            if watched is None or not watched.is_sampled:
                watched = WatchedGroup(self._node.clock)
            readers = dict(await pace.collect(readers_of(group, image)))
            timeout_ms = stuck_timeout_ms(group.group_id, image)
            questions += await pace.collect(watched.questions(group, partitions, readers, image, timeout_ms))
            found[group.group_id] = watched.standstills
            await pace.pause_if_due()
        with suppress(TimeoutError):
            async with asyncio.timeout(REFRESH_S):
                await self.unread_records.find(questions)
        return found

    async def _measure_lags(self, groups: Sequence[Group]) -> dict[str, PartitionLags]:
        pace = Pace()
        asked_ms = self._node.clock.monotonic_ms()
        wanted = [(group, dict.fromkeys(await pace.collect(self.partitions_of(group)))) for group in groups]
        refreshed = await self.refresh(wanted)
        lags: dict[str, PartitionLags] = {}
        for group, partitions in wanted:
            standstills = refreshed[group.group_id]
            found = ((partition, standstills[partition]) for partition in partitions if partition in standstills)
            lags[group.group_id] = await pace.collect(
                (partition, at.offset_lag if at.observed_ms >= asked_ms else None) for partition, at in found
            )
        return lags

    def standstills_of(self, group_id: str) -> Mapping[TopicPartition, Standstill]:
        """Return the group's standstills as they were last observed, or none if this broker does not watch it."""
        watched = self._find(group_id)
        return {} if watched is None else watched.standstills

    def observed_groups(self) -> list[tuple[str, WatchedGroup]]:
        """Return each group with standstills that this broker still coordinates."""
        shards = (self._shards.get(shard, {}) for shard in self._groups.serving_shards())
        return [(group_id, watched) for groups in shards for group_id, watched in groups.items() if watched.standstills]

    def has_left(self, group: Group, topic: str) -> bool:
        """Whether the group has had neither a subscriber nor a commit in the topic for `LONG_IDLE_MS`."""
        watched = self._find(group.group_id)
        presence = Presence() if watched is None else watched.presence
        return presence.has_left(group, topic, self._node.clock.wall_ms())

    def time_lag(self, standstill: Standstill) -> TimeLag:
        return standstill.time_lag(now_ms=self._node.clock.monotonic_ms(), wall_ms=self._node.clock_check.certain_ms())

    def greatest_lag(self, standstills: Iterable[Standstill | None]) -> TimeLag:
        """Return the greatest figures of some partitions.

        A figure is unknown if it is so where records may wait. It is 0 only if that is known of all partitions.
        """
        lags = []
        is_start_unknown = False
        for standstill in standstills:
            lag = TimeLag() if standstill is None else self.time_lag(standstill)
            if standstill is None or standstill.may_wait or lag != TimeLag():
                lags.append(lag)
            else:
                is_start_unknown = True
        greatest = TimeLag(*(None if None in figures else max(figures) for figures in zip(*lags, strict=True)))
        return TimeLag() if is_start_unknown and greatest == TimeLag(0, 0) else greatest

    def is_stuck(self, group_id: str, standstill: Standstill) -> bool:
        return standstill.is_stuck(stuck_timeout_ms(group_id, self._node.image), self._node.clock.monotonic_ms())

    def unattended_partitions(self, group: Group) -> set[TopicPartition]:
        """Return the partitions in which records have waited too long for this service, if it is gone."""
        if (watched := self._find(group.group_id)) is None or not watched.is_sampled:
            return set()
        timeout_ms = stuck_timeout_ms(group.group_id, self._node.image)
        return {partition for partition, _ in watched.still_unattended(group, timeout_ms)}

    def overdue_inbox_partitions(self, group_id: str) -> InboxPartitions:
        watched = self._find(group_id)
        return {} if watched is None else watched.overdue_inbox

    def stuck_groups(self) -> Iterator[Overdue]:
        for group_id, watched, group, timeout_ms in self._overdue_groups():
            yield Overdue(group_id, len(watched.stuck), watched.still_stuck(group, timeout_ms), watched.uncommitted)

    def gone_groups(self) -> Iterator[Overdue]:
        for group_id, watched, group, timeout_ms in self._overdue_groups():
            yield Overdue(group_id, len(watched.unattended), watched.still_unattended(group, timeout_ms))

    def _overdue_groups(self) -> Iterator[tuple[str, WatchedGroup, Group | None, int]]:
        for shard, group_id, watched in self._overdue:
            if shard.leads and not shard.replica.is_isolated:
                yield group_id, watched, shard.groups.get(group_id), stuck_timeout_ms(group_id, self._node.image)

    def findings(self) -> Iterator[Finding]:
        """Yield the notices about groups that are stuck or gone, overdue inboxes, and missing HTTP commits."""
        describe_stuck = partial(stuck_text, now_ms=self._node.clock.monotonic_ms())
        yield from _notices(Condition.GROUP_STUCK, self.stuck_groups(), describe_stuck, "are stuck")
        yield from _notices(Condition.GROUP_GONE, self.gone_groups(), gone_text, "have no consumers any more")
        yield from self._inbox_findings()
        yield from self._uncommitted.findings(self._node.clock.monotonic_ms())

    def _inbox_findings(self) -> Iterator[Finding]:
        current = (
            finding
            for shard, watched, finding in self._inbox_notices
            if watched.overdue_inbox and shard.leads and not shard.replica.is_isolated
        )
        yield from islice(current, NOTICES_MAX)
        if next(current, None) is not None:
            text = "more inboxes have parked records or stopped partitions: `kraft group describe` names them"
            yield Finding(Condition.GROUP_INBOX_OVERDUE, text)


def _set_reported(shard: GroupShard, group_id: str, *, is_reported: bool) -> None:
    group = shard.groups.get(group_id)
    was_reported = group is not None and group.is_reported
    if shard.leads and is_reported != was_reported:
        shard.execute(lambda core, now: core.set_reported(group_id, now, is_reported=is_reported))


def _store_service(shard: GroupShard, group_id: str, value: GoneServiceValue | None) -> bool:
    """Write or delete a service's copy, and return whether the log has taken that. The next round tries it again."""
    if shard.leads and shard.can_write():
        shard.execute(lambda core, _: core.store_gone_service(group_id, value))
    return shard.core.gone_services.get(group_id) is value


def _notices(
    condition: Condition,
    groups: Iterable[Overdue],
    describe: Callable[[Overdue, TopicPartition, Standstill], str],
    predicate: str,
) -> Iterator[Finding]:
    shown_count = 0
    for overdue in groups:
        if (first := next(overdue.partitions, None)) is None:
            continue
        if shown_count == NOTICES_MAX:
            yield Finding(condition, f"more groups {predicate}: `kraft group describe` names their partitions")
            return
        shown_count += 1
        yield Finding(condition, describe(overdue, *first), overdue.group_id)
