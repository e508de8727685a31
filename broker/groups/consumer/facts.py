"""The read-only view of a group of KIP-848, and the rules for which commits the group accepts.

Pure. Only the subclass `ConsumerGroup` changes the state. `generation_id` is the group's epoch, which rises with each
change that needs a new assignment.
"""

from collections.abc import Collection, Iterable
from typing import Final

from broker.groups.assigning.assignors import ASSIGNORS, DEFAULT_ASSIGNOR
from broker.groups.assigning.subscriptions import Partition, Topics
from broker.groups.consumer.members import ConsumerMember, ConsumerMembers
from broker.groups.consumer_protocol import encode_assignment, encode_subscription
from broker.groups.context import GroupContext
from broker.groups.group import CONSUMER, AwaitedStep, Group, GroupMember, GroupType
from broker.groups.offsets import OffsetsToCommit, TopicPartition
from metadata.group_configs import CONSUMER_SESSION_TIMEOUT
from wire.errors import ErrorCode

FIRST_EPOCH: Final = 1
"""The epoch of a new group. It is not 0, because members join with epoch 0 and must get another epoch even before they
are part of an assignment."""
NO_TARGET: Final[frozenset[Partition]] = frozenset()


class ConsumerFacts(Group):
    type = GroupType.CONSUMER
    members: ConsumerMembers

    def __init__(self, group_id: str, context: GroupContext, *, wall_ms: int) -> None:
        super().__init__(group_id, wall_ms=wall_ms)
        self.context = context
        self.protocol_type = CONSUMER
        self.members = ConsumerMembers()
        self.generation_id = self.assignment_epoch = FIRST_EPOCH
        self.targets: dict[str, frozenset[Partition]] = {}
        """The target assignment of each member, by member id. It was computed for the epoch `assignment_epoch`."""
        self.assigned_topics: Topics | None = None
        """The topics for which `targets` was computed. None until this coordinator has computed or checked it."""

    def __repr__(self) -> str:
        return f"Group({self.group_id!r}, {self.state}, epoch {self.generation_id}, {len(self.members)} members)"

    @property
    def is_mixed(self) -> bool:
        return self.members.classic_count > 0

    @property
    def session_timeout_ms(self) -> int:
        """The session timeout of the members that use KIP-848. A classic member brings its own timeout."""
        default = self.context.settings.consumer_session_timeout_ms
        return self.context.number(self.group_id, CONSUMER_SESSION_TIMEOUT, default)

    @property
    def assignor(self) -> str:
        """The name of the assignor that most members ask for, or the default if no member asks for one."""
        votes = self.members.assignors
        return max(ASSIGNORS, key=votes.__getitem__) if votes else DEFAULT_ASSIGNOR

    def protocol_of(self, member: GroupMember, /) -> GroupType:
        return GroupType.CLASSIC if isinstance(member, ConsumerMember) and member.is_classic else self.type

    def awaited_step(self, member: GroupMember, /) -> AwaitedStep | None:
        assert isinstance(member, ConsumerMember), member
        current = member.current_assignment
        target = self.targets.get(member.member_id, NO_TARGET)
        if current.revoking or not target.issuperset(current.assigned):
            return "REVOKE"
        # A member whose next partitions are still held by another is itself waiting, and delays nothing.
        if current.epoch != self.generation_id or any(partition not in self.members.holders for partition in target):
            return "JOIN" if member.is_classic else "HEARTBEAT"
        return None

    def assignment_of(self, member_id: str) -> Collection[TopicPartition]:
        member = self.members.get(member_id)
        return () if member is None else self.by_name(member.current_assignment.partitions())

    def by_name(self, partitions: Iterable[Partition]) -> list[TopicPartition]:
        """Convert partitions from topic ids to topic names, leaving out the topics that do not exist."""
        topics = self.context.image().topics
        return [TopicPartition(topic.name, index) for topic_id, index in partitions if (topic := topics.get(topic_id))]

    def by_id(self, partitions: Iterable[TopicPartition]) -> list[Partition]:
        """Convert partitions from topic names to topic ids, leaving out the topics that do not exist."""
        topic_ids = self.context.image().topic_ids
        return [(topic_ids[name], index) for name, index in partitions if name in topic_ids]

    def encode_member(self, member_id: str) -> tuple[bytes, bytes]:
        subscription = encode_subscription(sorted(self.members.topics[member_id]))
        return subscription, encode_assignment(self.assignment_of(member_id))

    def topics_in_use(self) -> Collection[str]:
        return self.members.subscriptions.topic_names

    # ---- fencing

    def find_member(self, member_id: str, instance_id: str | None) -> tuple[ConsumerMember | None, ErrorCode]:
        """Return the member that has this member id and any given instance id, or else None and the error code."""
        member = self.members.get(member_id) if instance_id is None else self.members.of_instance(instance_id)
        if member is None:
            return None, ErrorCode.UNKNOWN_MEMBER_ID
        return (member, ErrorCode.NONE) if member.member_id == member_id else (None, ErrorCode.FENCED_INSTANCE_ID)

    def commit_error(self, commit: OffsetsToCommit, *, in_transaction: bool) -> ErrorCode:
        """Return NONE if the sender may commit these offsets, or else the error code (G2).

        A commit without a member is treated as in a classic group. A member's commit must pass `_may_commit`, and in a
        transaction it must not name a partition that belongs to another member.
        """
        has_no_member = not commit.member_id and commit.instance_id is None
        if commit.generation_id < 0 and (not self.members or (in_transaction and has_no_member)):
            return ErrorCode.NONE
        member, refusal = self.find_member(commit.member_id, commit.instance_id)
        if member is None:
            return refusal
        if self._may_commit(member, commit) and not (in_transaction and self._names_lost_partition(member, commit)):
            return ErrorCode.NONE
        return ErrorCode.ILLEGAL_GENERATION if member.is_classic else ErrorCode.STALE_MEMBER_EPOCH

    def _may_commit(self, member: ConsumerMember, commit: OffsetsToCommit) -> bool:
        """Whether the member may commit these partitions with the epoch that the commit has.

        An older epoch is accepted if the member has held all the partitions since that epoch (KIP-1251). The current
        epoch is accepted for any partition, as in Kafka and in a classic group. That is because many applications
        commit all partitions that they have ever read, and most clients raise an exception if one partition is refused.
        """
        epoch = commit.generation_id
        current = member.current_assignment
        topic_ids = self.context.image().topic_ids
        if not 0 <= epoch < current.epoch:
            return epoch == current.epoch >= 0
        held = (current.held_since((topic_ids[name], at)) if name in topic_ids else None for name, at in commit.offsets)
        return all(since is not None and since <= epoch for since in held)

    def _names_lost_partition(self, member: ConsumerMember, commit: OffsetsToCommit) -> bool:
        """Whether the commit has a partition that belongs to another member.

        A transaction with such a commit must abort, because the partition's next owner processes the same records (G2).
        """
        topic_ids = self.context.image().topic_ids
        known = (
            (named, (topic_ids[named.topic], named.partition)) for named in commit.offsets if named.topic in topic_ids
        )
        return any(self._is_of_another(member, named.topic, partition) for named, partition in known)

    def _is_of_another(self, member: ConsumerMember, topic: str, partition: Partition) -> bool:
        """Whether another member holds the partition, or it is free, subscribed to and not in this member's target."""
        if partition in self.members.holders:
            return member.current_assignment.held_since(partition) is None
        return topic in self.topics_in_use() and partition not in self.targets.get(member.member_id, NO_TARGET)

    def fetch_error(self, member_id: str | None, epoch: int, /) -> ErrorCode:
        if epoch < 0:
            return ErrorCode.NONE
        member = self.members.get(member_id or "")
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if epoch == member.current_assignment.epoch:
            return ErrorCode.NONE
        return ErrorCode.ILLEGAL_GENERATION if member.is_classic else ErrorCode.STALE_MEMBER_EPOCH
