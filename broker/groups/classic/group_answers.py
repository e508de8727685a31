"""Builds the answers to the JoinGroup and SyncGroup requests of a classic group. Pure, and decides nothing."""

from msgspec.structs import replace

from broker.groups.classic.facts import ClassicFacts
from broker.groups.classic.member import Joining, Member
from wire.identifiers import NO_MEMBER
from wire.messages.join_group import JoinGroupResponse, JoinGroupResponseMember
from wire.messages.sync_group import SyncGroupResponse


def join_response(group: ClassicFacts, member: Member) -> JoinGroupResponse:
    """Return the answer to a member's JoinGroup. Only the leader gets the list of members, to assign partitions."""
    return JoinGroupResponse(
        generation_id=group.generation_id,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        leader=group.leader_id or NO_MEMBER,
        member_id=member.member_id,
        members=_all_members(group) if member.member_id == group.leader_id else [],
    )


def rejoin_response(group: ClassicFacts, member: Member, joining: Joining, old_leader: str | None) -> JoinGroupResponse:
    """Return the answer to the JoinGroup of a static member that returns without a rebalance.

    A returning leader gets `skip_assignment`, so that it does not assign partitions (KIP-814). An older client does not
    know that field. It gets its old member id as the leader's id, so that it acts as a follower.
    """
    response = join_response(group, member)
    if joining.may_skip_assignment:
        return replace(response, skip_assignment=member.member_id == group.leader_id)
    return replace(response, leader=old_leader or NO_MEMBER, members=[])


def sync_response(group: ClassicFacts, member: Member) -> SyncGroupResponse:
    return SyncGroupResponse(
        protocol_type=group.protocol_type, protocol_name=group.protocol_name, assignment=member.assignment
    )


def _all_members(group: ClassicFacts) -> list[JoinGroupResponseMember]:
    return [
        JoinGroupResponseMember(one.member_id, one.instance_id, one.metadata_for(group.protocol_name))
        for one in group.members
    ]
