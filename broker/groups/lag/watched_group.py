"""Decides which partitions of one consumer group are observed, and whether a consumer has them.

A partition is *attended* if one of these has happened since the last round:
- A member has had it. During a rebalance all partitions of the subscribed topics count, because a group whose members
  keep crashing may never be stable when it is looked at.
- An HTTP consumer has assigned it to itself.
- A consumer keeps committing the same offset. That is the only sign of a Kafka consumer that is no member.
"""

import math
from collections.abc import Collection, Iterator
from functools import partial
from typing import Final

from broker.clock import Clock
from broker.groups.group import Group, GroupState
from broker.groups.lag.standstill import Standstill, Unread
from broker.groups.lag.unread_records import OnResponse, Question
from broker.groups.offsets import CommittedOffset, TopicPartition
from metadata.group_configs import CONSUMER_STUCK_TIMEOUT, GROUP_CONFIGS
from metadata.image import Image, Topic
from metadata.topic_configs import MIRROR_SOURCE

STARTING_MS: Final = 90_000
"""How long after a rebalance the leaders are asked where the consumers without a commit have begun."""

Readers = dict[TopicPartition, str]
"""The client id of the member that has each partition."""


def readers_of(group: Group, image: Image) -> Iterator[tuple[TopicPartition, str]]:
    """Yield each partition that a member has or is about to get, with that member's client id."""
    members = list(group.members)
    if members and group.state is not GroupState.STABLE:
        for topic in filter(None, map(image.topic, list(group.topics_in_use() or ()))):
            for index in range(len(topic.partitions)):
                yield TopicPartition(topic.name, index), members[0].client_id
    for member in members:
        for partition in list(group.assignment_of(member.member_id)):
            yield partition, member.client_id


def commit_of(group: Group | None, partition: TopicPartition) -> CommittedOffset | None:
    """Return the group's commit. A negative offset is none, as for Kafka's consumers."""
    commit = None if group is None else group.offsets.get(partition)
    return None if commit is None or commit.offset < 0 else commit


def stuck_timeout_ms(group_id: str, image: Image) -> int:
    own = image.group_configs.get(group_id, {})
    return int(own.get(CONSUMER_STUCK_TIMEOUT, GROUP_CONFIGS[CONSUMER_STUCK_TIMEOUT].default))


class WatchedGroup:
    """The standstills of one group id. They outlast the group, which expires if it is empty and has no commit."""

    __slots__ = ("_clock", "_generation", "_rebalanced_ms", "departed", "standstills", "stuck")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._generation = -1
        self._rebalanced_ms = -math.inf
        self.standstills: dict[TopicPartition, Standstill] = {}
        self.departed: Readers = {}
        """What the members had when the group last became empty, unless a round has taken that into account."""
        self.stuck: list[TopicPartition] = []
        """The partitions that were stuck in the last round, the longest first."""

    def partitions(self, group: Group | None, readers: Readers) -> Collection[TopicPartition]:
        """Return the partitions that a round observes, and forget the others."""
        now_ms = self._clock.monotonic_ms()
        committed = [] if group is None else group.offsets.of_topics(group.offsets.by_topic)
        wanted = dict.fromkeys([*readers, *committed])
        for partition in list(self.standstills):
            if partition in wanted:
                continue
            standstill = self.standstills[partition]
            if standstill.committed is None and standstill.was_attended(now_ms):
                wanted[partition] = None
            else:
                del self.standstills[partition]
        return wanted

    def questions(
        self,
        group: Group | None,
        partitions: Collection[TopicPartition],
        readers: Readers,
        image: Image,
        timeout_ms: int,
    ) -> Iterator[tuple[Question, OnResponse]]:
        """Yield a question for the leader of each partition that exists, with the function that takes the response."""
        if group is not None and group.generation_id != self._generation:
            # A group that is only new to this coordinator has begun long ago, and others may have asked the leaders.
            if self._generation >= 0 or self._clock.wall_ms() - group.state_since_ms <= STARTING_MS:
                self._rebalanced_ms = self._clock.monotonic_ms()
            self._generation = group.generation_id
        is_starting = self._clock.monotonic_ms() - self._rebalanced_ms <= STARTING_MS
        for partition in partitions:
            topic = image.topic(partition.topic)
            if topic is None or not 0 <= partition.partition < len(topic.partitions):
                self.standstills.pop(partition, None)
                continue
            commit = commit_of(group, partition)
            standstill = self._standstill_at(partition, topic, commit)
            is_attended = partition in readers
            client_id = None
            if commit is not None:
                is_repeated = standstill.note_commit(commit.commit_timestamp_ms, self._clock.monotonic_ms())
                is_copied = MIRROR_SOURCE in topic.configs and not commit.is_own
                is_attended = is_attended or (is_repeated and not is_copied)
            elif is_starting and standstill.told_generation != self._generation:
                client_id = readers.get(partition)
            was_told = standstill.told_generation is not None
            question = Question(
                topic.topic_id, partition.partition, standstill.position, standstill.unread, client_id, was_told
            )
            yield question, partial(self._observe, standstill, is_attended=is_attended, timeout_ms=timeout_ms)

    def _standstill_at(self, partition: TopicPartition, topic: Topic, commit: CommittedOffset | None) -> Standstill:
        """Return the partition's state, which is a new one if the commit has moved or the topic was recreated."""
        committed = None if commit is None else commit.offset
        former = self.standstills.get(partition)
        if former is not None and (former.topic_id, former.committed) == (topic.topic_id, committed):
            return former
        standstill = Standstill(topic.topic_id, committed, committed, has_history=former is not None)
        self.standstills[partition] = standstill
        return standstill

    def _observe(self, standstill: Standstill, unread: Unread | None, *, is_attended: bool, timeout_ms: int) -> None:
        if unread is not None and unread.is_told:
            standstill.told_generation = self._generation
        standstill.observe(unread, is_attended=is_attended, timeout_ms=timeout_ms, now_ms=self._clock.monotonic_ms())

    def find_stuck(self, timeout_ms: int) -> None:
        """Bring `stuck` up to date, at the end of a round."""
        now_ms = self._clock.monotonic_ms()
        stuck = (partition for partition, at in self.standstills.items() if at.is_stuck(timeout_ms, now_ms))
        self.stuck = sorted(stuck, key=lambda partition: (-self.standstills[partition].attended_ms(now_ms), partition))

    def still_stuck(self, group: Group | None, timeout_ms: int) -> Iterator[tuple[TopicPartition, Standstill]]:
        """Yield the partitions of `stuck`, except those that a commit or a new timeout has freed since the round."""
        now_ms = self._clock.monotonic_ms()
        for partition in self.stuck:
            standstill = self.standstills.get(partition)
            commit = commit_of(group, partition)
            committed = None if commit is None else commit.offset
            if standstill is not None and standstill.committed == committed and standstill.is_stuck(timeout_ms, now_ms):
                yield partition, standstill
