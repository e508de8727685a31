"""Notices when retention or a trim removes records that a consumer group has not committed, for health and a metric.

Only a partition's leader knows the log's start, and only a group's coordinator knows the group's offset. The leader
therefore announces each new start to all coordinators. It does so at once, because an overtaken consumer soon commits
an offset beyond the gap, and nothing shows the gap afterwards.

Nothing is stored. A new leader announces its starts again, and a new coordinator gets all starts again, so that it
finds the groups that are still behind. An announcement that comes twice counts once.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple
from uuid import UUID

from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.groups.log_loss_watch import GROUP_ID_SHOWN_MAX, NOTICE_MS
from broker.health.conditions import Condition, Finding
from broker.steps import Pace, gather, runs
from metadata.topic_names import OFFSETS_TOPIC
from runtime.background.backoff import Backoff, wait_for_event
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from broker.calls.broker_calls import BrokerCalls
    from broker.groups.group import Group
    from broker.groups.host import GroupHost
    from broker.groups.offsets import CommittedOffset
    from broker.node_context import NodeContext
    from metadata.delta import Delta
    from metadata.image import Image, Topic

FIRST_PAUSE_S: Final = 0.05
LONGEST_PAUSE_S: Final = 5.0
REST_PER_REPLICA_S: Final = 0.000_1
"""The rest after a pass, for each replica of the broker. It keeps constant trims from using much of the node's time."""
STARTS_AT_ONCE: Final = 1_000
NOTICES_MAX: Final = 5
TALLIES_MAX: Final = 1_000
"""For how many pairs of group and topic a broker keeps count. It forgets the pair whose last loss is the oldest."""


class LogStart(NamedTuple):
    topic_id: UUID
    partition: int
    offset: int
    has_transactions: bool


class NoteLogStarts(BrokerCall[None], frozen=True):
    """Has a broker compare its groups' offsets with these starts."""

    starts: list[LogStart]
    image_index: int
    """The entry of the metadata log that has last changed the coordinators. The broker must have applied it."""


class StartAnnouncer:
    """Sends the start of each log that this broker leads to the coordinators of groups, whenever it has moved."""

    def __init__(self, node: NodeContext, calls: BrokerCalls) -> None:
        self._node = node
        self._calls = calls
        self._is_due = asyncio.Event()
        self._coordinators_index = 0
        self._announced: dict[int, set[LogStart]] = {}
        """The starts that each coordinating broker has got, by its id."""

    def on_start_moved(self) -> None:
        self._is_due.set()

    def on_image_change(self, image: Image, delta: Delta) -> None:
        if delta.changed_brokers or image.topic_ids.get(OFFSETS_TOPIC) in delta.changed_partitions:
            self._announced = {}
            self._coordinators_index = image.applied_index
        # The start of a topic with remote storage is a part of the metadata.
        if delta.changed_brokers or delta.changed_partitions or delta.remote_changed or delta.metadata_version_changed:
            self._is_due.set()

    async def run(self) -> None:
        """Announce starts until cancelled, and repeat an announcement until its broker has taken it."""
        backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        is_done = True
        while True:
            await wait_for_event(self._is_due, None if is_done else backoff.take_s())
            if is_done := not self._coordinator_ids() or await self._announce():
                backoff.reset()

    def _coordinator_ids(self) -> list[int]:
        image = self._node.image
        if (topic := image.topic(OFFSETS_TOPIC)) is None:
            return []
        leaders = (image.leader_of(topic, index) for index in range(len(topic.partitions)))
        return sorted({leader.broker_id for leader in leaders if leader is not None})

    async def _announce(self) -> bool:
        """Send each coordinator the starts that it lacks, and return whether all have taken them."""
        await self._node.wait_for_roles()
        pace = Pace()
        replicas = self._node.replicas()
        starts = list[LogStart]()
        for replica in replicas:
            if replica.is_leader and replica.log.config.deletes_old_segments and (offset := replica.earliest_offset):
                starts.append(LogStart(*replica.key, offset, replica.log.producers.has_transactions))
            await pace.pause_if_due()
        # If the coordinators change during the calls, `self._announced` is replaced, and these successes do not count.
        announced = self._announced
        index = self._coordinators_index
        present = set(starts)

        async def send(broker_id: int) -> bool:
            known = announced.get(broker_id, ())
            with suppress(RefusedError, OutcomeUnknownError):
                for some in runs([start for start in starts if start not in known], STARTS_AT_ONCE):
                    await self._calls.call(broker_id, NoteLogStarts(list(some), index))
                announced[broker_id] = present
                return True
            return False

        is_done = not starts or all(await gather(map(send, self._coordinator_ids())))
        await asyncio.sleep(REST_PER_REPLICA_S * len(replicas))
        return is_done


@dataclass(slots=True)
class _Tally:
    """What one group has lost of one topic."""

    count: int = 0
    last_ms: float = 0.0
    end_offsets: dict[int, int] = field(default_factory=dict)
    """For each partition, the offset up to which its records are counted."""


class OvertakenGroups:
    """Counts the records that were removed before the groups of this broker had committed them.

    The topics that a group has left do not count, because retention overtakes it there for ever.
    """

    def __init__(
        self, node: NodeContext, groups: GroupHost, calls: BrokerCalls, has_left: Callable[[Group, str], bool]
    ) -> None:
        self._node = node
        self._has_left = has_left
        self._groups = groups
        self._tallies: dict[tuple[str, UUID], _Tally] = {}
        """The tallies by group id and topic id. The latest loss comes last."""
        calls.incoming.serve(NoteLogStarts, self._note_starts)

    async def _note_starts(self, call: NoteLogStarts) -> None:
        """Raises RefusedError while this broker has yet to load some of its groups, so that the leader asks again."""
        pace = Pace()
        by_topic = dict[UUID, list[LogStart]]()
        is_current = self._node.image.applied_index >= call.image_index
        for start in call.starts:
            by_topic.setdefault(start.topic_id, []).append(start)
        shards = self._groups.loaded_shards()
        for topic_id, starts in by_topic.items():
            if (topic := self._node.image.topics.get(topic_id)) is None:
                continue
            for shard in shards:
                for group_id in shard.offsets.groups_of(topic.name):
                    if (group := shard.groups.get(group_id)) is not None and not self._has_left(group, topic.name):
                        self._count(group_id, topic, group.offsets.by_topic.get(topic.name, {}), starts)
                    await pace.pause_if_due()
            await pace.pause_if_due()
        if not is_current or shards != self._groups.shards():
            raise RefusedError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "the broker's groups are changing")

    def _count(
        self, group_id: str, topic: Topic, commits: Mapping[int, CommittedOffset], starts: list[LogStart]
    ) -> None:
        key = (group_id, topic.topic_id)
        count = 0
        tally = self._tallies.get(key) or _Tally()
        for _, partition, start_offset, has_transactions in starts:
            # A client that has read everything may have committed the offset of the last transaction's marker.
            if (commit := commits.get(partition)) is None or not 0 <= commit.offset < start_offset - has_transactions:
                continue
            if (lost_count := start_offset - max(commit.offset, tally.end_offsets.get(partition, 0))) > 0:
                count += lost_count
                tally.end_offsets[partition] = start_offset
        if not count:
            return
        now_ms = self._node.clock.monotonic_ms()
        if self._tallies.pop(key, None) is None or now_ms - tally.last_ms >= NOTICE_MS:
            logger().warning("records removed before a group's commit", group=group_id, topic=topic.name, count=count)
        tally.count = tally.count + count
        tally.last_ms = now_ms
        self._tallies[key] = tally
        if len(self._tallies) > TALLIES_MAX:
            del self._tallies[next(iter(self._tallies))]

    def expired_counts(self) -> Iterator[tuple[str, str, int]]:
        """Yield the group id, the topic and the upper bound of the lost records, for the groups of this broker."""
        for (group_id, topic_id), tally in list(self._tallies.items()):
            with suppress(RefusedError):
                if (topic := self._topic_in_use(group_id, topic_id)) is not None:
                    yield group_id, topic.name, tally.count

    def findings(self) -> list[Finding]:
        """Return a notice for each of the latest groups that have lost records within the last hour."""
        since_ms = self._node.clock.monotonic_ms() - NOTICE_MS
        notices = []
        for (group_id, topic_id), tally in list(islice(reversed(self._tallies.items()), NOTICES_MAX)):
            if tally.last_ms <= since_ms:
                break
            # The notice outlasts a move of the group, because the next coordinator can't see a gap that was passed.
            topic = self._node.image.topics.get(topic_id)
            with suppress(RefusedError):
                topic = self._topic_in_use(group_id, topic_id)
            if topic is not None:
                text = _notice_text(group_id, topic.name, tally.count)
                notices.append(Finding(Condition.GROUP_OVERTAKEN, text, group_id))
        return notices

    def _topic_in_use(self, group_id: str, topic_id: UUID) -> Topic | None:
        """Return the topic if the group still has offsets in it and has not left it, and otherwise forget their tally.

        Raises RefusedError if this broker does not coordinate the group.
        """
        group = self._groups.shard(group_id).groups.get(group_id)
        topic = self._node.image.topics.get(topic_id)
        if (
            group is not None
            and topic is not None
            and topic.name in group.offsets.by_topic
            and not self._has_left(group, topic.name)
        ):
            return topic
        self._tallies.pop((group_id, topic_id), None)
        return None


def _notice_text(group_id: str, topic_name: str, count: int) -> str:
    return (
        f"group {group_id[:GROUP_ID_SHOWN_MAX]!r} has lost up to {count:,} {'record' if count == 1 else 'records'} of "
        f"topic {topic_name}: retention or a trim has overtaken its committed offset; start or add consumers, keep "
        "records longer, or delete the group if it is abandoned"
    )
