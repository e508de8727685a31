"""The records of a group of KIP-848 in `__consumer_offsets`. The format is Kafka's, so that its tools can read them.

Pure. The source is the `ConsumerGroup*Key` and `Value` schemas of Kafka's coordinator. Type 3 stores the group's epoch,
type 5 a member, and type 6 the epoch of the target assignment. Type 7 stores a member's target, type 8 the partitions
that a member holds, and type 16 the topics that match a pattern.
"""

from collections.abc import Iterable, Mapping
from typing import Annotated, ClassVar, Final
from uuid import UUID

from broker.coordination.effects import LogRecord
from broker.groups.assigning.subscriptions import Partition, by_topic
from broker.groups.classic.member import Protocol
from broker.groups.consumer.current_assignment import AssignmentState, CurrentAssignment, Grants
from broker.groups.consumer.members import ConsumerMember, Interest
from broker.groups.kind import kind_record
from wire.schema import NEVER, NO_UUID, Int8, Int32, Int64, Message, Versions, empty, tag


class _GroupKey(Message, frozen=True):
    group_id: str = ""


class _MemberKey(_GroupKey, frozen=True):
    member_id: str = ""


class _Value(Message, frozen=True):
    wire_versions: ClassVar = Versions(0, 0, flexible_from=0)


class ConsumerGroupMetadataKey(_GroupKey, frozen=True):
    wire_versions: ClassVar = Versions(3, 3, flexible_from=NEVER)


class ConsumerGroupMetadataValue(_Value, frozen=True):
    epoch: Int32 = 0


class ConsumerGroupMemberMetadataKey(_MemberKey, frozen=True):
    wire_versions: ClassVar = Versions(5, 5, flexible_from=NEVER)


class ClassicProtocol(Message, frozen=True):
    name: str = ""
    metadata: bytes = b""


class ClassicMemberMetadata(Message, frozen=True):
    session_timeout_ms: Int32 = 0
    supported_protocols: list[ClassicProtocol] = empty()


class ConsumerGroupMemberMetadataValue(_Value, frozen=True):
    instance_id: str | None = None
    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    subscribed_topic_names: list[str] = empty()
    subscribed_topic_regex: str | None = None
    rebalance_timeout_ms: Int32 = -1
    server_assignor: str | None = None
    classic_member_metadata: Annotated[ClassicMemberMetadata | None, tag(0)] = None


class ConsumerGroupTargetAssignmentMetadataKey(_GroupKey, frozen=True):
    wire_versions: ClassVar = Versions(6, 6, flexible_from=NEVER)


class ConsumerGroupTargetAssignmentMetadataValue(_Value, frozen=True):
    assignment_epoch: Int32 = 0
    assignment_timestamp: Annotated[Int64, tag(0)] = 0


class ConsumerGroupTargetAssignmentMemberKey(_MemberKey, frozen=True):
    wire_versions: ClassVar = Versions(7, 7, flexible_from=NEVER)


class TargetPartitions(Message, frozen=True):
    topic_id: UUID = NO_UUID
    partitions: list[Int32] = empty()


class ConsumerGroupTargetAssignmentMemberValue(_Value, frozen=True):
    topic_partitions: list[TargetPartitions] = empty()


class ConsumerGroupCurrentMemberAssignmentKey(_MemberKey, frozen=True):
    wire_versions: ClassVar = Versions(8, 8, flexible_from=NEVER)


class HeldPartitions(TargetPartitions, frozen=True):
    assignment_epochs: Annotated[list[Int32] | None, tag(0)] = None


class ConsumerGroupCurrentMemberAssignmentValue(_Value, frozen=True):
    member_epoch: Int32 = 0
    previous_member_epoch: Int32 = 0
    state: Int8 = 0
    assigned_partitions: list[HeldPartitions] = empty()
    partitions_pending_revocation: list[HeldPartitions] = empty()


class ConsumerGroupRegularExpressionKey(_GroupKey, frozen=True):
    wire_versions: ClassVar = Versions(16, 16, flexible_from=NEVER)

    regular_expression: str = ""


class ConsumerGroupRegularExpressionValue(_Value, frozen=True):
    topics: list[str] = empty()
    version: Int64 = 0
    timestamp: Int64 = 0


VALUES: Final[Mapping[type[Message], type[Message]]] = {
    ConsumerGroupMetadataKey: ConsumerGroupMetadataValue,
    ConsumerGroupMemberMetadataKey: ConsumerGroupMemberMetadataValue,
    ConsumerGroupTargetAssignmentMetadataKey: ConsumerGroupTargetAssignmentMetadataValue,
    ConsumerGroupTargetAssignmentMemberKey: ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupCurrentMemberAssignmentKey: ConsumerGroupCurrentMemberAssignmentValue,
    ConsumerGroupRegularExpressionKey: ConsumerGroupRegularExpressionValue,
}

# ---- writing


def epoch_record(group_id: str, epoch: int) -> LogRecord:
    return kind_record(ConsumerGroupMetadataKey(group_id), ConsumerGroupMetadataValue(epoch))


def assignment_record(group_id: str, epoch: int, wall_ms: int) -> LogRecord:
    value = ConsumerGroupTargetAssignmentMetadataValue(epoch, wall_ms)
    return kind_record(ConsumerGroupTargetAssignmentMetadataKey(group_id), value)


def member_value(member: ConsumerMember) -> ConsumerGroupMemberMetadataValue:
    classic = None
    if member.is_classic:
        classic = ClassicMemberMetadata(
            member.session_timeout_ms, [ClassicProtocol(*protocol) for protocol in member.protocols]
        )
    return ConsumerGroupMemberMetadataValue(
        instance_id=member.instance_id,
        rack_id=member.rack_id,
        client_id=member.client_id,
        client_host=member.client_host,
        subscribed_topic_names=sorted(member.interest.names),
        subscribed_topic_regex=member.interest.pattern,
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        server_assignor=member.interest.assignor,
        classic_member_metadata=classic,
    )


def member_record(group_id: str, member: ConsumerMember) -> LogRecord:
    return kind_record(ConsumerGroupMemberMetadataKey(group_id, member.member_id), member_value(member))


def target_record(group_id: str, member_id: str, target: Iterable[Partition]) -> LogRecord:
    value = ConsumerGroupTargetAssignmentMemberValue(
        [TargetPartitions(*topic_partitions) for topic_partitions in by_topic(target).items()]
    )
    return kind_record(ConsumerGroupTargetAssignmentMemberKey(group_id, member_id), value)


def current_assignment_record(group_id: str, member: ConsumerMember) -> LogRecord:
    epoch, previous_epoch, progress, assigned, revoking = member.current_assignment
    value = ConsumerGroupCurrentMemberAssignmentValue(epoch, previous_epoch, progress, _held(assigned), _held(revoking))
    return kind_record(ConsumerGroupCurrentMemberAssignmentKey(group_id, member.member_id), value)


def _held(grants: Grants) -> list[HeldPartitions]:
    return [
        HeldPartitions(topic_id, indexes, [grants[topic_id, index] for index in indexes])
        for topic_id, indexes in by_topic(grants).items()
    ]


def pattern_record(group_id: str, pattern: str, value: ConsumerGroupRegularExpressionValue | None) -> LogRecord:
    return kind_record(ConsumerGroupRegularExpressionKey(group_id, pattern), value)


def member_tombstones(group_id: str, member_id: str) -> list[LogRecord]:
    """Return the tombstones that delete a member.

    The member's metadata is deleted first, because loading ignores the other two records without it.
    """
    keys = (
        ConsumerGroupMemberMetadataKey,
        ConsumerGroupCurrentMemberAssignmentKey,
        ConsumerGroupTargetAssignmentMemberKey,
    )
    return [kind_record(key(group_id, member_id), None) for key in keys]


def group_tombstones(group_id: str) -> list[LogRecord]:
    keys = (ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupMetadataKey)
    return [kind_record(key(group_id), None) for key in keys]


# ---- reading


def read_member(member_id: str, value: ConsumerGroupMemberMetadataValue, matches: Iterable[str]) -> ConsumerMember:
    """Build a member without partitions from its metadata record. `matches` has the topics that match its pattern."""
    classic = value.classic_member_metadata or ClassicMemberMetadata()
    names = frozenset(value.subscribed_topic_names)
    pattern = value.subscribed_topic_regex or ""
    return ConsumerMember(
        member_id=member_id,
        instance_id=value.instance_id,
        client_id=value.client_id,
        client_host=value.client_host,
        session_timeout_ms=classic.session_timeout_ms,
        rebalance_timeout_ms=value.rebalance_timeout_ms,
        rack_id=value.rack_id,
        interest=Interest(names, pattern, frozenset(matches), value.server_assignor),
        protocols=tuple(Protocol(protocol.name, protocol.metadata) for protocol in classic.supported_protocols),
    )


def read_target(value: ConsumerGroupTargetAssignmentMemberValue) -> frozenset[Partition]:
    return frozenset((topic.topic_id, index) for topic in value.topic_partitions for index in topic.partitions)


def read_current_assignment(value: ConsumerGroupCurrentMemberAssignmentValue) -> CurrentAssignment:
    def grants(topics: list[HeldPartitions]) -> Grants:
        return {
            (topic.topic_id, index): since
            for topic in topics
            for index, since in zip(topic.partitions, topic.assignment_epochs or (), strict=False)
        }

    assigned = grants(value.assigned_partitions)
    revoking = grants(value.partitions_pending_revocation)
    waits = AssignmentState.SETTLED if value.state == AssignmentState.SETTLED else AssignmentState.WAITING
    progress = AssignmentState.REVOKING if revoking else waits
    return CurrentAssignment(value.member_epoch, value.previous_member_epoch, progress, assigned, revoking)
