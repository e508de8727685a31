"""Builds a group of KIP-848 from the last value of each of its keys.

Pure. A new coordinator may find only the first part of a long write, about which no member has got an answer. So any
mix of records must make a valid group:
- A member exists only if the log has its metadata record.
- If two members hold a partition, it stays with the member that has held it longer (G1).
- The first heartbeat checks the target assignment (G3).
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

from broker.coordination.effects import Now
from broker.groups.assigning.subscriptions import Partition
from broker.groups.consumer import records
from broker.groups.consumer.current_assignment import AssignmentState, CurrentAssignment, Grants
from broker.groups.consumer.group import ConsumerGroup
from broker.groups.consumer.members import ConsumerMember
from broker.groups.context import GroupContext
from broker.groups.kind import Kind, KindRecord, kind_record


def load(group_id: str, loaded: Sequence[KindRecord], context: GroupContext, now: Now) -> ConsumerGroup:
    """Build the group from its records, and repair the log where the records do not fit together.

    The repairs delete the records of unknown members and unused patterns, and store the corrected current assignments.
    """
    values: dict[type, dict[str, Any]] = defaultdict(dict)
    for key, value in loaded:
        values[type(key)][_name_of(key)] = value
    group = ConsumerGroup(group_id, context, wall_ms=now.wall_ms)
    members = _members(values)
    holders = _first_holders(members)
    for member in members:
        current = _only_own(member, holders)
        group.members.put(member.member_id, kept := replace(member, current_assignment=current))
        if current != member.current_assignment:
            context.journal.repair([records.current_assignment_record(group_id, kept)])
        if (target := values[records.ConsumerGroupTargetAssignmentMemberKey].get(member.member_id)) is not None:
            group.targets[member.member_id] = records.read_target(target)
    epochs = [group.generation_id, *(member.current_assignment.epoch for member in members)]
    for value in values[records.ConsumerGroupTargetAssignmentMetadataKey].values():
        epochs.append(value.assignment_epoch)
        group.state_since_ms = value.assignment_timestamp
    group.assignment_epoch = max(epochs)
    group.generation_id = max(
        *epochs, *(metadata.epoch for metadata in values[records.ConsumerGroupMetadataKey].values()), 0
    )
    group.update_state(now)
    if left_over := [kind_record(key, None) for key, _ in loaded if not _counts(key, group)]:
        context.journal.repair(left_over)
    return group


def _name_of(key: Any) -> str:
    """Return the member id or the pattern in a key, or "" if the key belongs to the whole group."""
    return getattr(key, "member_id", None) or getattr(key, "regular_expression", "")


def _members(values: dict[type, dict[str, Any]]) -> list[ConsumerMember]:
    patterns = {
        pattern: frozenset(value.topics) for pattern, value in values[records.ConsumerGroupRegularExpressionKey].items()
    }
    members: dict[tuple[bool, str], ConsumerMember] = {}
    for member_id, value in sorted(values[records.ConsumerGroupMemberMetadataKey].items()):
        member = records.read_member(member_id, value, patterns.get(value.subscribed_topic_regex, ()))
        if (current := values[records.ConsumerGroupCurrentMemberAssignmentKey].get(member_id)) is not None:
            member.current_assignment = records.read_current_assignment(current)
        # If two stored members have the same instance id, only the first is kept.
        members.setdefault((member.instance_id is None, member.instance_id or member_id), member)
    return list(members.values())


def _first_holders(members: list[ConsumerMember]) -> dict[Partition, str]:
    """Return for each partition the id of the member that has held it the longest."""
    first: dict[Partition, tuple[int, str]] = {}
    for member in members:
        for grants in (member.current_assignment.assigned, member.current_assignment.revoking):
            for partition, since in grants.items():
                claim = (since, member.member_id)
                first[partition] = min(claim, first.get(partition, claim))
    return {partition: member_id for partition, (_, member_id) in first.items()}


def _only_own(member: ConsumerMember, holders: dict[Partition, str]) -> CurrentAssignment:
    """Return the member's current assignment without the partitions that `holders` gives to another member."""

    def own(grants: Grants) -> Grants:
        return {partition: since for partition, since in grants.items() if holders[partition] == member.member_id}

    current = member.current_assignment
    if all(holders[partition] == member.member_id for partition in current.partitions()):
        return current
    assigned = own(current.assigned)
    revoking = own(current.revoking)
    progress = AssignmentState.REVOKING if revoking else AssignmentState.WAITING
    return current._replace(progress=progress, assigned=assigned, revoking=revoking)


def _counts(key: Any, group: ConsumerGroup) -> bool:
    """Whether a key belongs to the loaded group itself, to one of its members or to a pattern that is in use."""
    if isinstance(key, records.ConsumerGroupRegularExpressionKey):
        return key.regular_expression in group.members.patterns
    return not hasattr(key, "member_id") or group.members.get(key.member_id) is not None


CONSUMER_KIND: Final = Kind(records.VALUES, load)
