"""The answers to the members of a classic group. Pure; decides nothing."""

from msgspec.structs import replace

from broker.groups.classic.facts import ClassicFacts
from broker.groups.classic.member import Joining, Member
from wire.identifiers import NO_MEMBER
from wire.messages.join_group import JoinGroupResponse, JoinGroupResponseMember
from wire.messages.sync_group import SyncGroupResponse


def join_response(group: ClassicFacts, member: Member) -> JoinGroupResponse:
    """The answer to JoinGroup for the next generation; only the leader gets all members, to assign partitions."""
    return JoinGroupResponse(
        generation_id=group.generation_id,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        leader=group.leader_id or NO_MEMBER,
        member_id=member.member_id,
        members=_all_members(group) if member.member_id == group.leader_id else [],
    )


def rejoin_response(group: ClassicFacts, member: Member, joining: Joining, old_leader: str | None) -> JoinGroupResponse:
    """The answer to a static member that returns while its generation continues.

    A leader learns that it need not assign partitions (KIP-814). An older client could not understand that: it gets its
    old id as the leader's, so that it acts as a follower.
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
