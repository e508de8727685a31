"""Converts a classic group to its record in the log, and a stored member back to a member.

Pure. The record has only completed assignments. If the coordinator changes during a rebalance, the members find that
the new coordinator has another generation, and so the rebalance starts again.
"""

from collections.abc import Mapping

from broker.groups.classic.facts import ClassicFacts
from broker.groups.classic.member import NO_BYTES, ClassicMember, Protocol
from broker.groups.records import GroupMetadataValue, MemberMetadata


def stored_value(group: ClassicFacts, assignments: Mapping[str, bytes]) -> GroupMetadataValue:
    """Return the value of the group's record: its current state with `assignments`, which are keyed by member id."""
    members = [
        MemberMetadata(
            member.member_id,
            member.instance_id,
            member.client_id,
            member.client_host,
            member.rebalance_timeout_ms,
            member.session_timeout_ms,
            member.metadata_for(group.protocol_name),
            assignments.get(member.member_id, NO_BYTES),
        )
        for member in group.members
    ]
    return GroupMetadataValue(
        group.protocol_type or "",
        group.generation_id,
        group.protocol_name,
        group.leader_id,
        group.state_since_ms,
        members,
    )


def stored_member(value: GroupMetadataValue, stored: MemberMetadata) -> ClassicMember:
    """Build a member from the group's record. It supports only the group's protocol, because no other is stored."""
    return ClassicMember(
        member_id=stored.member_id,
        instance_id=stored.group_instance_id,
        client_id=stored.client_id,
        client_host=stored.client_host,
        session_timeout_ms=stored.session_timeout,
        rebalance_timeout_ms=stored.session_timeout if stored.rebalance_timeout < 0 else stored.rebalance_timeout,
        protocols=(Protocol(value.protocol or "", stored.subscription),),
        assignment=stored.assignment,
        stored_id=stored.member_id,
    )
