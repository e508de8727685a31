"""The answers about a classic group: to members and to administrators. Pure; decides nothing."""

from typing import Final

from broker.groups.classic.group_state import GroupFacts, GroupState
from broker.groups.classic.member import NO_BYTES, Joining, Member
from wire.identifiers import NO_MEMBER
from wire.messages.describe_groups import DescribedGroup, DescribedGroupMember
from wire.messages.join_group import JoinGroupResponse, JoinGroupResponseMember
from wire.messages.list_groups import ListedGroup
from wire.messages.sync_group import SyncGroupResponse

CLASSIC: Final = "classic"


def join_response(group: GroupFacts, member: Member) -> JoinGroupResponse:
    """The answer to JoinGroup for the next generation; only the leader gets all members, to assign partitions."""
    return JoinGroupResponse(
        generation_id=group.generation_id,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        leader=group.leader_id or NO_MEMBER,
        member_id=member.member_id,
        members=_all_members(group) if member.member_id == group.leader_id else [],
    )


def rejoin_response(group: GroupFacts, member: Member, joining: Joining, old_leader: str | None) -> JoinGroupResponse:
    """The answer to a static member that returns while its generation continues.

    A leader learns that it need not assign partitions (KIP-814). An older client could not understand that: it gets its
    old id as the leader's, so that it acts as a follower.
    """
    is_leader = member.member_id == group.leader_id
    may_skip = joining.may_skip_assignment
    return JoinGroupResponse(
        generation_id=group.generation_id,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        leader=(group.leader_id if may_skip else old_leader) or NO_MEMBER,
        skip_assignment=is_leader and may_skip,
        member_id=member.member_id,
        members=_all_members(group) if is_leader and may_skip else [],
    )


def sync_response(group: GroupFacts, member: Member) -> SyncGroupResponse:
    return SyncGroupResponse(
        protocol_type=group.protocol_type, protocol_name=group.protocol_name, assignment=member.assignment
    )


def _all_members(group: GroupFacts) -> list[JoinGroupResponseMember]:
    return [
        JoinGroupResponseMember(one.member_id, one.instance_id, one.metadata_for(group.protocol_name))
        for one in group.members
    ]


def group_description(group: GroupFacts, authorized_operations: int) -> DescribedGroup:
    """The answer to DescribeGroups; metadata and assignments are included only while the group is stable."""
    is_stable = group.state is GroupState.STABLE
    members = [
        DescribedGroupMember(
            one.member_id,
            one.instance_id,
            one.client_id,
            one.client_host,
            one.metadata_for(group.protocol_name) if is_stable else NO_BYTES,
            one.assignment if is_stable else NO_BYTES,
        )
        for one in group.members
    ]
    return DescribedGroup(
        group_id=group.group_id,
        group_state=group.state,
        protocol_type=group.protocol_type or "",
        protocol_data=(group.protocol_name or "") if is_stable else "",
        members=members,
        authorized_operations=authorized_operations,
    )


def group_listing(group: GroupFacts) -> ListedGroup:
    return ListedGroup(group.group_id, group.protocol_type or "", group.state, CLASSIC)
