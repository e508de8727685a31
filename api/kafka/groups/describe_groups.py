"""DescribeGroups (versions 0-6) describes groups with their members.

Unlike Kafka, it also describes KIP-848 groups, for the tools that know no other API. An unknown group gets
GROUP_ID_NOT_FOUND with a message from version 6 on (KIP-1043), and is shown in state Dead in older versions.

Other versions add the throttle time (1), the authorized operations (3), static members (4, KIP-345) and the flexible
encoding (5). This handler reports all operations, and `rights/` reduces them to what the client may do.
"""

from typing import Final

from msgspec import structs

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import Scope, State
from api.kafka.rights.needs import Remainder, divide, without
from api.kafka.rights.operations import ALL_GROUP_OPERATIONS
from api.kafka.rights.rights import Rights
from broker.groups.group import Group, GroupState, GroupType
from metadata.access.acls import Operation, ResourceType
from wire.errors import ErrorCode, RefusedError
from wire.messages.describe_groups import (
    DescribedGroup,
    DescribedGroupMember,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
)
from wire.messages.headers import RequestHeader
from wire.messages.metadata import OPERATIONS_NOT_REQUESTED

NOT_FOUND_SINCE: Final = 6
CLASSIC_STATES: Final = {
    GroupState.ASSIGNING: GroupState.PREPARING_REBALANCE,
    GroupState.RECONCILING: GroupState.COMPLETING_REBALANCE,
}


def _needs(rights: Rights, _: int, request: DescribeGroupsRequest) -> Remainder | None:
    """Require DESCRIBE on each group. On request, put the operations that the client may do into the answer."""
    allowed, refused = divide(
        request.groups, lambda group_id: rights.refusal(Operation.DESCRIBE, ResourceType.GROUP, group_id)
    )
    refusals = [DescribedGroup(error.code, error.message, group_id) for group_id, error in refused]
    if not request.include_authorized_operations:
        return without(request, "groups", allowed, "groups", refusals) if refusals else None

    def complete(answer: DescribeGroupsResponse) -> DescribeGroupsResponse:
        return structs.replace(
            answer, groups=[*(_with_operations(rights, group) for group in answer.groups), *refusals]
        )

    return Remainder(structs.replace(request, groups=allowed), complete)


def _scope(_: Caller, request: DescribeGroupsRequest) -> Scope:
    return Scope(State.GROUPS, frozenset(request.groups))


@kafka_api(
    needs=_needs, reads=_scope, lists=InParts({"groups": "groups"}, at_once=2, part_entries=10, drops_repeats=True)
)
def handle(caller: Caller, header: RequestHeader, request: DescribeGroupsRequest) -> DescribeGroupsResponse:
    operations = ALL_GROUP_OPERATIONS if request.include_authorized_operations else OPERATIONS_NOT_REQUESTED
    groups = [_describe(caller, header.api_version, group_id, operations) for group_id in request.groups]
    return DescribeGroupsResponse(groups=groups)


def _describe(caller: Caller, version: int, group_id: str, operations: int) -> DescribedGroup:
    try:
        group = caller.listener.context.node.groups.group(group_id)
    except RefusedError as refused:
        return DescribedGroup(error_code=refused.code, group_id=group_id)
    if group is not None and group.type is not GroupType.SHARE:
        return _description(group, operations)
    if version >= NOT_FOUND_SINCE:
        return DescribedGroup(
            error_code=ErrorCode.GROUP_ID_NOT_FOUND,
            error_message=f"Group {group_id} {'not found' if group is None else 'is not a classic group'}.",
            group_id=group_id,
            group_state=GroupState.DEAD,
        )
    return DescribedGroup(group_id=group_id, group_state=GroupState.DEAD, authorized_operations=operations)


def _description(group: Group, operations: int) -> DescribedGroup:
    members = [
        DescribedGroupMember(
            member.member_id,
            member.instance_id,
            member.client_id,
            member.client_host,
            *group.encode_member(member.member_id),
        )
        for member in group.members
    ]
    return DescribedGroup(
        group_id=group.group_id,
        group_state=CLASSIC_STATES.get(group.state, group.state),
        protocol_type=group.protocol_type or "",
        protocol_data=group.assignor,
        members=members,
        authorized_operations=operations,
    )


def _with_operations(rights: Rights, group: DescribedGroup) -> DescribedGroup:
    if group.error_code:
        return group
    return structs.replace(group, authorized_operations=rights.operations(ResourceType.GROUP, group.group_id))
