"""Decides which partitions of one consumer group are observed, and whether a consumer has them.

A partition is *attended* if one of these has happened since the last round:
- A member has had it. During a rebalance all partitions of the subscribed topics count, because a group whose members
  keep crashing may never be stable when it is looked at.
- An HTTP consumer has assigned it to itself.
- A consumer keeps committing the same offset. That is the only sign of a Kafka consumer that is no member.
"""

from collections.abc import Collection, Iterable, Iterator
from functools import partial
from typing import Final

from msgspec import Struct

from broker.clock import Clock
from broker.groups.group import CONSUMER, Group, GroupState
from broker.groups.lag.inboxes import InboxPartitions, observe, trouble_of
from broker.groups.lag.presence import Presence, PresenceCopy
from broker.groups.lag.standstill import Standstill, StandstillCopy, Unread, restored
from broker.groups.lag.unread_records import OnResponse, Question
from broker.groups.offsets import CommittedOffset, TopicPartition
from metadata.group_configs import CONSUMER_STUCK_TIMEOUT, GROUP_CONFIGS
from metadata.image import Image, Topic
from metadata.topic_configs import MIRROR_SOURCE

STORED_PARTITIONS_MAX: Final = 100

GoneState = tuple[bool, frozenset[str]]
"""Whether a service that is gone has been reported, and its topics."""
Readers = dict[TopicPartition, str]
"""The id of the member or the instance that has each partition."""


class ServiceCopy(Struct, frozen=True):
    """What is stored of a service that is gone."""

    presence: PresenceCopy
    standstills: list[StandstillCopy]


def readers_of(group: Group, image: Image) -> Iterator[tuple[TopicPartition, str]]:
    """Yield each partition that a member has or is about to get, with that member's id."""
    members = list(group.members)
    if members and group.state is not GroupState.STABLE:
        for partition in partitions_of(list(group.topics_in_use() or ()), image):
            yield partition, members[0].member_id
    for member in members:
        for partition in list(group.assignment_of(member.member_id)):
            yield partition, member.member_id


def partitions_of(topics: Iterable[str], image: Image) -> Iterator[TopicPartition]:
    for topic in filter(None, map(image.topic, topics)):
        for index in range(len(topic.partitions)):
            yield TopicPartition(topic.name, index)


def commit_of(group: Group | None, partition: TopicPartition) -> CommittedOffset | None:
    """Return the group's commit. A negative offset is none, as for Kafka's consumers."""
    commit = None if group is None else group.offsets.get(partition)
    return None if commit is None or commit.offset < 0 else commit


def committed_offset(group: Group | None, partition: TopicPartition) -> int | None:
    commit = commit_of(group, partition)
    return None if commit is None else commit.offset


def _is_mirrored(commit: CommittedOffset, topic: Topic) -> bool:
    """Return whether a mirror has copied the commit, so that its consumer runs at another cluster."""
    return MIRROR_SOURCE in topic.configs and not commit.is_own


def stuck_timeout_ms(group_id: str, image: Image) -> int:
    own = image.group_configs.get(group_id, {})
    return int(own.get(CONSUMER_STUCK_TIMEOUT, GROUP_CONFIGS[CONSUMER_STUCK_TIMEOUT].default))


class WatchedGroup:
    """The standstills of one group id. They outlast a group that expires before a notice names it."""

    __slots__ = (
        "_clock",
        "departed",
        "inbox",
        "is_sampled",
        "left_topics",
        "overdue_inbox",
        "presence",
        "standstills",
        "stored_state",
        "stuck",
        "unattended",
        "uncommitted",
    )

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.stored_state: GoneState | None = None
        """The `gone_state` of the copy that this coordinator has stored."""
        self.presence = Presence()
        self.is_sampled = True
        """False if the last round has left the group out. It then has only its presence."""
        self.standstills: dict[TopicPartition, Standstill] = {}
        self.departed: Readers = {}
        """What the members had when the group last became empty, unless a round has taken that into account."""
        self.left_topics: Collection[str] = ()
        """The topics that the group has left. They are observed, but have no metrics."""
        self.stuck: list[TopicPartition] = []
        """The partitions that were stuck in the last round, the longest first."""
        self.unattended: list[TopicPartition] = []
        """The other partitions in which records had waited too long for a service that is gone, the longest first."""
        self.uncommitted: list[TopicPartition] = []
        """If any partition was stuck: all partitions that had no commit, although records may wait in them."""
        self.inbox: InboxPartitions = {}
        """The partitions whose commit was an inbox's in the last round."""
        self.overdue_inbox: InboxPartitions = {}
        """Those in which a parked record or a stop has lasted for the group's timeout."""

    def observe_members(self, group: Group | None, assigned: Readers, by_hand: Readers) -> Readers:
        """Take the members' partitions at the start of a round. Return all that had a reader since the last round."""
        wall_ms = self._clock.wall_ms()
        departed, self.departed = self.departed, {}
        had_members_before = group is not None and group.protocol_type is not None and not self.presence.is_known
        self.presence.observe(
            has_members=group is not None and bool(group.members),
            has_had_members=bool(departed) or had_members_before,
            unchanged_ms=0 if group is None else wall_ms - group.state_since_ms,
            now_ms=self._clock.monotonic_ms(),
        )
        if assigned or departed:
            self.presence.last_topics = {partition.topic for partition in assigned or departed}
        readers = departed | by_hand | assigned
        self.presence.note_readers(group, {partition.topic for partition in readers}, wall_ms)
        return readers

    def partitions(
        self, group: Group | None, readers: Iterable[TopicPartition], image: Image, timeout_ms: int
    ) -> Iterator[TopicPartition]:
        """Yield the partitions in which records may wait for the group, some of them several times.

        Members share all partitions of their topics. A consumer that is no member may never read the others.
        """
        now_ms = self._clock.monotonic_ms()
        yield from readers
        topics: set[str] = set()
        if group is not None or self.presence.is_gone(timeout_ms, now_ms):
            topics.update(self.presence.last_topics)
        if group is not None and group.protocol_type == CONSUMER:
            topics.update(group.offsets.by_topic)
        elif group is not None:
            yield from group.offsets.of_topics(group.offsets.by_topic)
        yield from partitions_of(topics, image)
        for partition, standstill in list(self.standstills.items()):
            if standstill.committed is None and standstill.was_attended(now_ms):
                yield partition

    def keep_only(self, partitions: Collection[TopicPartition]) -> None:
        """Forget the standstills of all other partitions."""
        for partition in self.standstills.keys() - partitions:
            del self.standstills[partition]
            self.inbox.pop(partition, None)
            self.overdue_inbox.pop(partition, None)

    def forget_topics(self, names: Collection[str]) -> None:
        """Forget the topics whose offsets a user has deleted."""
        self.keep_only({partition for partition in self.standstills if partition.topic not in names})
        self.departed = {partition: name for partition, name in self.departed.items() if partition.topic not in names}
        self.presence.forget_topics(names)

    def questions(
        self,
        group: Group | None,
        partitions: Collection[TopicPartition],
        readers: Readers,
        image: Image,
        timeout_ms: int,
    ) -> Iterator[tuple[Question, OnResponse]]:
        """Yield a question for the leader of each partition that exists, with the function that takes the response."""
        for partition in partitions:
            topic = image.topic(partition.topic)
            if topic is None or not 0 <= partition.partition < len(topic.partitions):
                self.standstills.pop(partition, None)
                continue
            commit = commit_of(group, partition)
            standstill = self._standstill_at(partition, topic, commit, readers.get(partition))
            is_attended = partition in readers
            if commit is not None:
                is_repeated = standstill.note_commit(commit.commit_timestamp_ms, self._clock.monotonic_ms())
                is_attended = is_attended or (is_repeated and not _is_mirrored(commit, topic))
            question = Question(topic.topic_id, partition.partition, standstill.position, standstill.unread)
            former = self.standstills.setdefault(partition, standstill)
            yield (
                question,
                partial(self._observe, partition, former, standstill, is_attended=is_attended, timeout_ms=timeout_ms),
            )

    def _standstill_at(
        self, partition: TopicPartition, topic: Topic, commit: CommittedOffset | None, reader: str | None
    ) -> Standstill:
        """Return the partition's state, which is a new one if the commit has moved or the topic was recreated.

        Without a commit it is also new for another consumer, which may skip the records that came before it. That does
        not hold if records have lately waited for its predecessor, as when a consumer keeps crashing.
        """
        committed = None if commit is None else commit.offset
        former = self.standstills.get(partition)
        if former is not None and (former.topic_id, former.committed) == (topic.topic_id, committed):
            if committed is not None or reader in (None, former.reader):
                return former
            if former.was_attended(self._clock.monotonic_ms()):
                former.reader = reader
                former.is_start_chosen = False
                return former
        return Standstill(topic.topic_id, committed, committed, reader, has_history=former is not None)

    def note_start(self, partition: TopicPartition, topic: Topic, reader: str, offset: int) -> None:
        """Note the offset at which this coordinator lets an HTTP consumer without a commit begin."""
        standstill = self.standstills[partition] = self._standstill_at(partition, topic, None, reader)
        standstill.position = offset
        standstill.is_start_chosen = True

    def _observe(
        self,
        partition: TopicPartition,
        former: Standstill,
        standstill: Standstill,
        unread: Unread | None,
        *,
        is_attended: bool,
        timeout_ms: int,
    ) -> None:
        """Take a response. A new standstill replaces the former only now, so that the figures never have a gap."""
        if self.standstills.get(partition) is former:
            self.standstills[partition] = standstill
        if unread is not None and standstill.position not in (None, unread.position):
            return  # `note_start` has named another position since the question
        standstill.observe(unread, is_attended=is_attended, timeout_ms=timeout_ms, now_ms=self._clock.monotonic_ms())

    # ---- verdicts (G8)

    @property
    def is_overdue(self) -> bool:
        """Whether the last round has found the group stuck or gone."""
        return bool(self.stuck or self.unattended)

    def judge(self, group: Group | None, timeout_ms: int) -> None:
        """Bring `stuck`, `uncommitted`, `unattended` and `left_topics` up to date, at the end of a round."""
        now_ms = self._clock.monotonic_ms()
        standstills = self.standstills
        stuck = {partition for partition, at in standstills.items() if at.is_stuck(timeout_ms, now_ms)}
        self.stuck = sorted(stuck, key=lambda partition: (-standstills[partition].attended_ms(now_ms), partition))
        self.uncommitted = []
        if stuck:
            self.uncommitted = sorted(partition for partition, at in standstills.items() if at.may_wait_uncommitted)
        unattended = set()
        if self.presence.is_gone(timeout_ms, now_ms):
            topics = set(self.presence.last_topics)
            overdue = (partition for partition, at in standstills.items() if at.stalled_ms >= timeout_ms)
            unattended = {partition for partition in overdue if partition.topic in topics}
        if unattended:
            self.presence.note_report(now_ms)
        self.unattended = sorted(
            unattended - stuck, key=lambda partition: (-standstills[partition].stalled_ms, partition)
        )
        self.left_topics = ()
        if group is not None:
            wall_ms = self._clock.wall_ms()
            self.left_topics = {name for name in group.offsets.by_topic if self.presence.has_left(group, name, wall_ms)}

    def judge_inbox(
        self, group: Group | None, image: Image, timeout_ms: int, trusted_wall_ms: int | None
    ) -> Iterator[None]:
        """Bring `inbox` and `overdue_inbox` up to date after `judge`, and yield after each partition."""
        now_ms = self._clock.monotonic_ms()
        inbox: InboxPartitions = {}
        overdue: InboxPartitions = {}
        has_metadata = group is not None and group.offsets.metadata_length > 0
        for partition in list(self.standstills) if has_metadata else ():
            yield
            commit = commit_of(group, partition)
            topic = image.topic(partition.topic)
            trouble = trouble_of(commit)
            if commit is None or topic is None or trouble is None or topic.name in self.left_topics:
                continue
            seen = observe(self.inbox.get(partition), trouble, now_ms=now_ms, trusted_wall_ms=trusted_wall_ms)
            inbox[partition] = seen
            if 0 < timeout_ms <= seen.lasted_ms(now_ms) and not _is_mirrored(commit, topic):
                overdue[partition] = seen
        self.inbox = inbox
        self.overdue_inbox = overdue

    def still_stuck(self, group: Group | None, timeout_ms: int) -> Iterator[tuple[TopicPartition, Standstill]]:
        """Yield the partitions of `stuck`, except those that a commit or a new timeout has freed since the round."""
        now_ms = self._clock.monotonic_ms()
        for partition, standstill in self._unmoved(group, self.stuck):
            if standstill.is_stuck(timeout_ms, now_ms):
                yield partition, standstill

    def still_unattended(self, group: Group | None, timeout_ms: int) -> Iterator[tuple[TopicPartition, Standstill]]:
        """Yield the partitions of `unattended` in the same way, and none if a member has returned."""
        if (group is None or not group.members) and self.presence.is_gone(timeout_ms, self._clock.monotonic_ms()):
            for partition, standstill in self._unmoved(group, self.unattended):
                if standstill.stalled_ms >= timeout_ms:
                    yield partition, standstill

    def _unmoved(
        self, group: Group | None, partitions: Iterable[TopicPartition]
    ) -> Iterator[tuple[TopicPartition, Standstill]]:
        for partition in partitions:
            standstill = self.standstills.get(partition)
            if standstill is not None and standstill.committed == committed_offset(group, partition):
                yield partition, standstill

    # ---- copies

    def gone_state(self, timeout_ms: int) -> GoneState | None:
        """Return what a stored `ServiceCopy` must agree with, or None unless the group is a service without members."""
        if not self.presence.is_gone(timeout_ms, self._clock.monotonic_ms()):
            return None
        return self.presence.is_reported, frozenset(self.presence.last_topics)

    def service_copy(self) -> ServiceCopy:
        """Return the presence of a service that is gone, and the partitions in which records have waited longest."""
        now_ms = self._clock.monotonic_ms()
        presence = self.presence.copy(now_ms)
        assert presence is not None, "a service has had members"
        overdue = (*self.unattended, *self.stuck)[:STORED_PARTITIONS_MAX]
        copies = (at.copy(key.partition, now_ms) for key in overdue if (at := self.standstills.get(key)) is not None)
        return ServiceCopy(presence, list(filter(None, copies)))

    def restore(
        self, standstills: Iterable[StandstillCopy], presence: PresenceCopy | None, image: Image, copied_ms: float
    ) -> Iterator[None]:
        """Continue from the copies of the previous coordinator. Yields wherever the work may pause."""
        for copy in standstills:
            if (topic := image.topics.get(copy.topic_id)) is not None:
                self.standstills[TopicPartition(topic.name, copy.partition)] = restored(copy, copied_ms)
            yield
        if presence is not None:
            self.presence.restore(presence, copied_ms)
