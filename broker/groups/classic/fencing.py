"""Checks that a request comes from a current member of its classic group.

Pure. A member that was replaced (KIP-345), was removed or has missed a rebalance gets an error code after which its
client gives up its partitions. So it can't commit offsets for partitions that another member has by now.
"""

from broker.groups.classic.facts import ClassicFacts
from broker.groups.classic.member import Member
from broker.groups.group import GroupState
from broker.groups.offsets import OffsetsToCommit
from wire.errors import ErrorCode


def find_member(group: ClassicFacts, member_id: str, instance_id: str | None) -> tuple[Member | None, ErrorCode]:
    """Return the member that has this member id and, if one is given, this instance id.

    If there is no such member, return None and the error code. The code has no meaning when a member is found.
    """
    if instance_id is None:
        return group.members.get(member_id), ErrorCode.UNKNOWN_MEMBER_ID
    static = group.members.of_instance(instance_id)
    if static is not None and static.member_id != member_id:
        return None, ErrorCode.FENCED_INSTANCE_ID
    return static, ErrorCode.UNKNOWN_MEMBER_ID


def find_current_member(
    group: ClassicFacts, member_id: str, instance_id: str | None, generation_id: int
) -> tuple[Member | None, ErrorCode]:
    """Return the member and NONE if it exists and `generation_id` is current, or else None and an error code."""
    member, refusal = find_member(group, member_id, instance_id)
    if member is None:
        return None, refusal
    if generation_id != group.generation_id:
        return None, ErrorCode.ILLEGAL_GENERATION
    return member, ErrorCode.NONE


def commit_error(group: ClassicFacts, commit: OffsetsToCommit, *, in_transaction: bool) -> ErrorCode:
    """Return NONE if the sender may commit these offsets, or else the error code.

    Administrators, and consumers that assign partitions themselves, commit without a member and with the generation -1.
    That is allowed only while the group has no members. Transactional producers from before KIP-447 name no member
    either, but may always commit, because their transactional id fences them. A producer can't take part in a
    rebalance, so it never gets REBALANCE_IN_PROGRESS.
    """
    if commit.generation_id < 0 and group.state is GroupState.EMPTY:
        return ErrorCode.NONE
    if commit.generation_id < 0 and not commit.member_id and commit.instance_id is None:
        return ErrorCode.NONE if in_transaction else ErrorCode.UNKNOWN_MEMBER_ID
    _, refusal = find_current_member(group, commit.member_id, commit.instance_id, commit.generation_id)
    if refusal is ErrorCode.NONE and group.state is GroupState.COMPLETING_REBALANCE and not in_transaction:
        return ErrorCode.REBALANCE_IN_PROGRESS  # the member does not know its new assignment yet
    return refusal
