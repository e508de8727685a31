"""Converts a classic group to a group of KIP-848 and back, while its members go on reading.

Pure. The group keeps its offsets, and its epochs continue. The records of the new kind are written before the old
records are deleted (see `GroupCoordinator.start_groups`). Invariant (G1): after a conversion, each member holds all
partitions that it may still be reading.
"""

from typing import Final

from broker.coordination.effects import Now
from broker.groups.assigning.subscriptions import Partition
from broker.groups.classic.group import ClassicGroup
from broker.groups.classic.group_value import stored_value
from broker.groups.classic.member import ClassicMember
from broker.groups.consumer.current_assignment import AssignmentState, CurrentAssignment
from broker.groups.consumer.facts import FIRST_EPOCH
from broker.groups.consumer.group import ConsumerGroup
from broker.groups.consumer.members import ConsumerMember, Interest
from broker.groups.consumer_protocol import (
    decode_assignment,
    decode_subscription,
    encode_assignment,
    has_user_data,
)
from broker.groups.context import GroupContext
from broker.groups.group import CONSUMER, GroupState
from broker.groups.records import group_record
from wire.codec import DecodeError
from wire.errors import ErrorCode, RefusedError

USUAL_ASSIGNORS: Final = frozenset({"range", "roundrobin", "sticky", "cooperative-sticky"})
"""The classic assignors whose members do not need the user data in their assignments. A conversion may drop that data,
which librdkafka and sarama send all the same."""


def from_classic(classic: ClassicGroup, context: GroupContext, now: Now) -> ConsumerGroup:
    """Replace a classic group with a group of KIP-848 that has the same members, and return the new group.

    Raises RefusedError(GROUP_ID_NOT_FOUND) if the group can't be converted.
    """
    members = [member for member in classic.members if member.knows_its_id]
    if members and classic.protocol_type != CONSUMER:
        raise _not_converted(f"its members are of the type {classic.protocol_type!r}")
    group = ConsumerGroup(classic.group_id, context, wall_ms=now.wall_ms)
    group.generation_id = group.assignment_epoch = max(FIRST_EPOCH, classic.generation_id)
    try:
        if classic.protocol_name not in USUAL_ASSIGNORS and any(has_user_data(member.assignment) for member in members):
            raise _not_converted("its assignor puts data of its own into assignments")
        _add_members(group, classic, members)
    except DecodeError as error:
        raise _not_converted(f"a subscription or assignment of it is invalid ({error})") from None
    group.update_state(now)
    context.install(group)
    context.journal.write([*group.all_records(now), *classic.tombstones()], lambda _: group.retire())
    group.start_sessions(now)
    return group


def _add_members(group: ConsumerGroup, classic: ClassicGroup, members: list[ClassicMember]) -> None:
    """Add the classic members to the new group, each with the partitions that it may be reading.

    A member holds its last assignment. During a rebalance it may still own more partitions, which its subscription
    names. It holds those too, unless another member already does.
    """
    epoch = classic.generation_id
    holders = dict[Partition, str]()

    def claim(member: ClassicMember, partitions: list[Partition]) -> dict[Partition, int]:
        free = [partition for partition in partitions if partition not in holders]
        holders.update(dict.fromkeys(free, member.member_id))
        return dict.fromkeys(free, 0)

    assignments = [
        claim(classic_member, group.by_id(decode_assignment(classic_member.assignment))) for classic_member in members
    ]
    for classic_member, assigned in zip(members, assignments, strict=True):
        subscription = decode_subscription(
            classic_member.metadata_for(classic.protocol_name) or classic_member.protocols[0].metadata
        )
        assigned.update(claim(classic_member, group.by_id(subscription.owned)))
        member = ConsumerMember(
            member_id=classic_member.member_id,
            instance_id=classic_member.instance_id,
            client_id=classic_member.client_id,
            client_host=classic_member.client_host,
            session_timeout_ms=classic_member.session_timeout_ms,
            rebalance_timeout_ms=classic_member.rebalance_timeout_ms,
            interest=Interest(frozenset(subscription.topics)),
            protocols=classic_member.protocols,
            current_assignment=CurrentAssignment(epoch, epoch, AssignmentState.SETTLED, assigned),
        )
        group.members.put(member.member_id, member)
        group.targets[member.member_id] = frozenset(assigned)


def _not_converted(reason: str) -> RefusedError:
    return RefusedError(
        ErrorCode.GROUP_ID_NOT_FOUND,
        f"the classic group can't move to the consumer protocol, since {reason}: stop its members first",
    )


def can_be_classic(group: ConsumerGroup) -> bool:
    """Whether all members use the classic protocol and have the same epoch, which can become the group's generation."""
    members = group.members
    return members.classic_count == len(members) and len({member.current_assignment.epoch for member in members}) <= 1


def to_classic(group: ConsumerGroup, now: Now) -> ClassicGroup:
    """Replace a group of KIP-848 with a classic group, and return the new group. Check `can_be_classic` first.

    The classic group has no leader yet, so it begins a rebalance if it has members.
    """
    context = group.context
    classic = ClassicGroup(group.group_id, context, wall_ms=group.state_since_ms)
    classic.protocol_type = CONSUMER
    classic.stored_count = 1
    classic.generation_id = next((consumer.current_assignment.epoch for consumer in group.members), group.generation_id)
    for consumer in group.members:
        member = ClassicMember(
            member_id=consumer.member_id,
            instance_id=consumer.instance_id,
            client_id=consumer.client_id,
            client_host=consumer.client_host,
            session_timeout_ms=consumer.session_timeout_ms,
            rebalance_timeout_ms=consumer.rebalance_timeout_ms,
            protocols=consumer.protocols,
            assignment=encode_assignment(group.assignment_of(consumer.member_id)),
            stored_id=consumer.member_id,
        )
        classic.members.add(member)
    if group.members:
        classic.state = GroupState.STABLE
        classic.protocol_name = classic.members.voted_protocol()
    value = stored_value(classic, {member.member_id: member.assignment for member in classic.members})
    context.install(classic)
    context.journal.write([group_record(group.group_id, value), *group.tombstones()])
    context.journal.when_appended(lambda refusal: None if refusal else classic.start_sessions(now))
    return classic
