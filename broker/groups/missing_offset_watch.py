"""Stores the missing offsets of this broker's groups (G9). This is the driver of `missing_offsets.py`.

The watch sleeps until a group is due. That is when the group gets its first offset in a topic or is loaded, when one of
its topics changes, when a consumer finds an offset missing, when its last member leaves, and when a round of
`lag/watch.py` finds one of its partitions empty.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from broker.errors import OutcomeUnknownError
from broker.groups.lag.unread_records import end_question
from broker.groups.missing_offsets import EmptyPartition, is_unchecked, open_topic, without_offset
from broker.steps import Pace
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError

if TYPE_CHECKING:
    from collections.abc import Callable, Collection
    from uuid import UUID

    from broker.groups.group import Group
    from broker.groups.host import GroupHost
    from broker.groups.lag.standstill import Unread
    from broker.groups.lag.unread_records import UnreadRecords
    from broker.groups.shard import GroupShard
    from broker.node_context import NodeContext
    from metadata.delta import Delta
    from metadata.image import Image, Topic

REST_S: Final = 0.05
"""The rest after a pass, in which the next groups become due together."""
RETRY_S: Final = 1.0
ASKING_S: Final = 2.0
"""How long a pass waits for the leaders, so that a silent one does not hold up other groups."""


class MissingOffsetWatch:
    def __init__(self, node: NodeContext, groups: GroupHost, unread_records: UnreadRecords) -> None:
        self._node = node
        self._groups = groups
        self._unread_records = unread_records
        self._is_due = asyncio.Event()
        self._due_topics: dict[str, None] = {}
        self._due_groups: dict[str, None] = {}
        self._left_topics: dict[str, set[str]] = {}
        """By due group: the topics to which members were subscribed that have left since."""
        self._subscribed: dict[str, set[str]] = {}
        """The groups of the present pass, each with the topics whose empty partitions it may get offsets in."""
        groups.on_offsets_missing = self.mark_due
        groups.on_deleting = self._on_deleting
        groups.on_last_leave.append(self._on_last_leave)

    def mark_due(self, group_id: str) -> None:
        self._due_groups[group_id] = None
        self._is_due.set()

    def _on_last_leave(self, _shard: GroupShard, group: Group) -> None:
        """Keep the subscription, because a consumer may make its first commit just before it leaves."""
        if group.offsets:
            self._left_topics.setdefault(group.group_id, set()).update(group.topics_in_use() or ())
            self.mark_due(group.group_id)

    def _on_deleting(self, group_id: str) -> None:
        """Forget the subscriptions from before a deletion, for whose sake a deleted offset would come back."""
        self._subscribed.pop(group_id, None)
        self._left_topics.pop(group_id, None)

    def on_image_change(self, image: Image, delta: Delta) -> None:
        changed: Collection[UUID] = image.topics
        if not delta.metadata_version_changed:  # no group has offsets in a new topic
            changed = {*delta.changed_partitions, *delta.changed_configs} - delta.created_topics
        if changed and self._groups.has_topic:
            self._due_topics.update((topic.name, None) for topic in filter(None, map(image.topics.get, changed)))
            self._is_due.set()

    async def run(self) -> None:
        """Check the due groups until cancelled."""
        while True:
            await wait_for_event(self._is_due, RETRY_S if self._due_groups else None)
            await self._check_due()
            await asyncio.sleep(REST_S)

    async def _check_due(self) -> None:
        pace = Pace()
        await self._find_unchecked(pace)
        due, self._due_groups = self._due_groups, {}
        shards: dict[str, GroupShard] = {}
        unknown: dict[tuple[UUID, int], Topic] = {}
        for group_id in due:
            await pace.pause_if_due()
            left_topics = self._left_topics.pop(group_id, ())
            try:
                shard = shards[group_id] = self._groups.shard(group_id)
            except RefusedError:  # the next coordinator checks the group when it has loaded it
                continue
            if (group := shard.groups.get(group_id)) is None or not group.offsets:
                continue
            subscribed = self._subscribed[group_id] = {*left_topics, *(group.topics_in_use() or ())}
            await self._store_added(shard, group, pace)
            for name in subscribed:
                if (topic := open_topic(group, name, self._node.image)) is not None:
                    unknown.update(((topic.topic_id, index), topic) for index in without_offset(group, topic))
                await pace.pause_if_due()
        found = await self._find_empty(unknown, pace)
        for group_id, subscribed in list(self._subscribed.items()):
            for name in subscribed & found.keys():
                await _store(
                    shards[group_id], partial(self._store_empty, shards[group_id], group_id, name, found[name])
                )
            await pace.pause_if_due()
        self._subscribed.clear()

    def _store_empty(self, shard: GroupShard, group_id: str, topic: str, found: list[EmptyPartition]) -> bool:
        return group_id in self._subscribed and shard.offsets.store_empty(group_id, topic, found)

    async def _find_unchecked(self, pace: Pace) -> None:
        """Make the groups due whose topics have got more partitions."""
        names, self._due_topics = self._due_topics, {}
        shards = [shard for shard in self._groups.loaded_shards() if shard.groups]
        for name in names:
            for shard in shards:
                for group_id in shard.offsets.groups_of(name):
                    group = shard.groups.get(group_id)
                    if group is not None and is_unchecked(group, name, self._node.image):
                        self._due_groups[group_id] = None
                    await pace.pause_if_due()
            await pace.pause_if_due()

    async def _store_added(self, shard: GroupShard, group: Group, pace: Pace) -> None:
        """Store the offsets of added partitions. The group stays due if the log refuses them, or they must wait."""
        for name in list(group.offsets.by_topic):
            if is_unchecked(group, name, self._node.image):
                await _store(shard, partial(shard.offsets.store_added, group.group_id, name))
            if is_unchecked(group, name, self._node.image):
                self._due_groups[group.group_id] = None
            await pace.pause_if_due()

    async def _find_empty(
        self, partitions: dict[tuple[UUID, int], Topic], pace: Pace
    ) -> dict[str, list[EmptyPartition]]:
        """Ask the leaders, and return the empty ones of these partitions by topic."""
        found: dict[str, list[EmptyPartition]] = {}

        def note(topic: Topic, index: int, end: Unread | None) -> None:
            if end is not None and end.is_at_start:
                found.setdefault(topic.name, []).append(EmptyPartition(topic, index, end.position))

        questions = await pace.collect(
            (end_question(topic_id, index), partial(note, topic, index))
            for (topic_id, index), topic in partitions.items()
        )
        if questions:
            with suppress(TimeoutError):
                async with asyncio.timeout(ASKING_S):
                    await self._unread_records.find(questions)
        return found


async def _store(shard: GroupShard, write_some: Callable[[], bool]) -> None:
    """Call `write_some` and wait for its write, for as long as it has something to write and the log takes it."""
    with suppress(RefusedError, OutcomeUnknownError):  # the next coordinator checks the group again
        while shard.leads and shard.can_write():
            end_offset = shard.replica.log.log_end_offset
            if not shard.execute(lambda *_: write_some()) or shard.replica.log.log_end_offset == end_offset:
                return
            await shard.wait_until_written()
