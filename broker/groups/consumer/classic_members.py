"""Serves the members that still use the classic protocol in a group of KIP-848. Pure. Error codes are Kafka's.

Such a group has no leader, and a request never waits for other members. JoinGroup moves a member one step toward its
target assignment, and the member's subscription says which partitions it still owns. The member's epoch serves as its
generation. SyncGroup returns the member's assignment. Heartbeat answers REBALANCE_IN_PROGRESS whenever the member has
another step to take, so that the member joins again.
"""

from collections.abc import Callable

from broker.coordination.effects import Now
from broker.groups.classic.member import Joining
from broker.groups.consumer.current_assignment import AssignmentState
from broker.groups.consumer.facts import NO_TARGET
from broker.groups.consumer.group import ConsumerGroup
from broker.groups.consumer.members import ConsumerMember, Interest
from broker.groups.consumer_protocol import Subscription, decode_subscription, encode_assignment
from broker.groups.group import CONSUMER
from wire.codec import DecodeError
from wire.errors import ErrorCode
from wire.messages.join_group import JoinGroupResponse
from wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse


def join(group: ConsumerGroup, joining: Joining, answer: Callable[[JoinGroupResponse], None], now: Now) -> None:
    """Handle a JoinGroup: add or update the member, move it toward its target, and answer once that is committed."""
    request = joining.request
    member_id = request.member_id or joining.new_member_id
    instance_id = request.group_instance_id
    subscription = _subscription(joining)
    old = group.members.get(member_id) if instance_id is None else group.members.of_instance(instance_id)
    refusal = ErrorCode.INCONSISTENT_GROUP_PROTOCOL if subscription is None else _join_error(group, joining, old)
    if subscription is None or refusal:
        is_assigned = refusal is ErrorCode.MEMBER_ID_REQUIRED
        answer(JoinGroupResponse(error_code=refusal, member_id=member_id if is_assigned else request.member_id))
        return
    if old is not None and old.member_id != member_id:
        old = group.hand_over(old, member_id, now)
    member = group.put(_member(joining, member_id, subscription, old), now)
    group.restart_session(member, now)
    group.assign_if_due(now)
    known_epoch = member.current_assignment.epoch
    before = member
    member = group.reconcile(member, set(group.by_id(subscription.owned)), known_epoch, now)
    if member is before:
        # Write the unchanged record again, because only a commit proves that no other broker is the coordinator (G1).
        group.store_current_assignment(member, now)
    if not member.current_assignment.revoking:
        group.end_wait(member_id)
    group.await_member(member, now)
    response = JoinGroupResponse(
        generation_id=member.current_assignment.epoch,
        protocol_type=CONSUMER,
        protocol_name=member.protocols[0].name,
        member_id=member_id,
    )
    group.context.journal.when_committed(
        lambda code: answer(JoinGroupResponse(error_code=code, member_id=request.member_id) if code else response)
    )


def _subscription(joining: Joining) -> Subscription | None:
    """Decode a joining member's subscription. Return None if the member is no consumer or the bytes are invalid."""
    if joining.request.protocol_type != CONSUMER or not joining.request.protocols:
        return None
    try:
        return decode_subscription(joining.request.protocols[0].metadata)
    except DecodeError:
        return None


def _join_error(group: ConsumerGroup, joining: Joining, old: ConsumerMember | None) -> ErrorCode:
    request = joining.request
    members = group.members
    settings = group.context.settings
    has_both_ids = request.member_id and request.group_instance_id is not None
    if has_both_ids and (refusal := group.find_member(request.member_id, request.group_instance_id)[1]):
        return refusal
    if old is not None and old.member_id == request.member_id and not old.is_classic:
        return ErrorCode.UNKNOWN_MEMBER_ID
    more_bytes = sum(len(protocol.metadata) for protocol in request.protocols)
    more_bytes -= 0 if old is None else sum(len(protocol.metadata) for protocol in old.protocols)
    is_full = old is None and len(members) >= settings.members_max
    if is_full or members.classic_bytes + more_bytes > settings.group_metadata_bytes_max:
        return ErrorCode.GROUP_MAX_SIZE_REACHED
    if not any(members.protocols[protocol.name] == members.classic_count for protocol in request.protocols):
        # Without a protocol that all classic members share, the group could never become a classic group again.
        return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    needs_id = not request.member_id and request.group_instance_id is None and joining.requires_member_id
    return ErrorCode.MEMBER_ID_REQUIRED if needs_id else ErrorCode.NONE


def _member(joining: Joining, member_id: str, subscription: Subscription, old: ConsumerMember | None) -> ConsumerMember:
    classic = joining.as_member(member_id, knows_its_id=True)
    member = ConsumerMember(
        member_id=member_id,
        instance_id=classic.instance_id if old is None else old.instance_id,
        client_id=classic.client_id,
        client_host=classic.client_host,
        session_timeout_ms=classic.session_timeout_ms,
        rebalance_timeout_ms=classic.rebalance_timeout_ms,
        interest=Interest(frozenset(subscription.topics)),
        protocols=classic.protocols,
    )
    if old is not None:
        member.current_assignment = old.current_assignment
    return member


def sync(
    group: ConsumerGroup, request: SyncGroupRequest, answer: Callable[[SyncGroupResponse], None], now: Now
) -> None:
    member, refusal = _find(group, request.member_id, request.group_instance_id, request.generation_id)
    if member is not None:
        refusal = _sync_error(group, member, request)
        group.restart_session(member, now)
    if member is None or refusal:
        answer(SyncGroupResponse(error_code=refusal))
        return
    if not member.current_assignment.revoking:
        group.end_wait(member.member_id)
    response = SyncGroupResponse(
        protocol_type=CONSUMER,
        protocol_name=member.protocols[0].name,
        assignment=encode_assignment(group.by_name(member.current_assignment.assigned)),
    )
    group.context.journal.when_committed(lambda code: answer(SyncGroupResponse(error_code=code) if code else response))


def _sync_error(group: ConsumerGroup, member: ConsumerMember, request: SyncGroupRequest) -> ErrorCode:
    if request.protocol_type not in (None, CONSUMER) or request.protocol_name not in (None, member.protocols[0].name):
        return ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    if member.current_assignment.epoch < group.assignment_epoch and not member.current_assignment.revoking:
        return ErrorCode.REBALANCE_IN_PROGRESS
    return ErrorCode.NONE


def heartbeat(group: ConsumerGroup, member_id: str, instance_id: str | None, generation_id: int, now: Now) -> ErrorCode:
    member, refusal = _find(group, member_id, instance_id, generation_id)
    if member is None:
        return refusal
    group.restart_session(member, now)
    group.assign_if_due(now)
    if not _has_step(group, member):
        return ErrorCode.NONE
    group.await_member(member, now)
    return ErrorCode.REBALANCE_IN_PROGRESS


def _has_step(group: ConsumerGroup, member: ConsumerMember) -> bool:
    """Whether the member must join again now, to get a new epoch or to give up or receive partitions.

    A member that waits for partitions joins only when all of them are free, because each join may pause the member.
    """
    current = member.current_assignment
    holders = group.members.holders
    if current.epoch < group.assignment_epoch or current.revoking:
        return True
    target = group.targets.get(member.member_id, NO_TARGET)
    return current.progress is AssignmentState.WAITING and all(
        partition in current.assigned or partition not in holders for partition in target
    )


def leave(group: ConsumerGroup, member_id: str, instance_id: str | None, now: Now) -> ErrorCode:
    """Remove a member of either protocol. An administrator may name a static member by its instance id alone."""
    if not member_id and instance_id is not None and (static := group.members.of_instance(instance_id)) is not None:
        member_id = static.member_id
    member, refusal = group.find_member(member_id, instance_id)
    if member is not None:
        group.remove(member, now)
    return refusal


def _find(
    group: ConsumerGroup, member_id: str, instance_id: str | None, generation_id: int
) -> tuple[ConsumerMember | None, ErrorCode]:
    member, refusal = group.find_member(member_id, instance_id)
    if member is None or not member.is_classic:
        return None, refusal or ErrorCode.UNKNOWN_MEMBER_ID
    if generation_id != member.current_assignment.epoch:
        return None, ErrorCode.ILLEGAL_GENERATION
    return member, refusal
