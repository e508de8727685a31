"""Checks that a request comes from a current member of its group.

Pure. A member that was replaced (KIP-345), removed or missed a rebalance gets the error code after which its client
gives up its partitions. So it can't commit offsets for partitions that another member has by now.
"""

from broker.groups.classic.facts import ClassicFacts
from broker.groups.classic.member import Member
from broker.groups.group import GroupState
from wire.errors import ErrorCode


def find_member(group: ClassicFacts, member_id: str, instance_id: str | None) -> tuple[Member | None, ErrorCode]:
    """The member with both ids, or None and the error code."""
    if instance_id is None:
        return group.members.get(member_id), ErrorCode.UNKNOWN_MEMBER_ID
    static = group.members.of_instance(instance_id)
    if static is not None and static.member_id != member_id:
        return None, ErrorCode.FENCED_INSTANCE_ID
    return static, ErrorCode.UNKNOWN_MEMBER_ID


def find_current_member(
    group: ClassicFacts, member_id: str, instance_id: str | None, generation_id: int
) -> tuple[Member | None, ErrorCode]:
    """As `find_member`, and only in the group's current generation; NONE with a member."""
    member, refusal = find_member(group, member_id, instance_id)
    if member is None:
        return None, refusal
    if generation_id != group.generation_id:
        return None, ErrorCode.ILLEGAL_GENERATION
    return member, ErrorCode.NONE


def commit_error(group: ClassicFacts, member_id: str, instance_id: str | None, generation_id: int) -> ErrorCode:
    """The error code for a commit by this member; NONE if it is allowed.

    Consumers that assign partitions themselves, and administrators, commit without member and generation (-1): allowed
    only while the group has no members.
    """
    is_empty = group.state is GroupState.EMPTY
    if generation_id < 0 and is_empty:
        return ErrorCode.NONE
    if generation_id < 0 and not member_id and instance_id is None:
        return ErrorCode.UNKNOWN_MEMBER_ID
    _, refusal = find_current_member(group, member_id, instance_id, generation_id)
    if refusal is ErrorCode.NONE and group.state is GroupState.COMPLETING_REBALANCE:
        return ErrorCode.REBALANCE_IN_PROGRESS  # the member does not know its new assignment yet
    return refusal


def transactional_commit_error(
    group: ClassicFacts, member_id: str, instance_id: str | None, generation_id: int
) -> ErrorCode:
    """As `commit_error`, for offsets in a transaction.

    Producers from before KIP-447 name no member, and their transactional id fences them. A producer can't take part in
    a rebalance, so it never gets REBALANCE_IN_PROGRESS.
    """
    if generation_id < 0 and (group.state is GroupState.EMPTY or (not member_id and instance_id is None)):
        return ErrorCode.NONE
    return find_current_member(group, member_id, instance_id, generation_id)[1]
