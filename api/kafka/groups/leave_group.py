"""LeaveGroup (versions 0-5) removes members from a group.

Version 3 can remove many members, and lets an administrator name a member by its instance id alone (KIP-345). Other
versions add the throttle time (1), the flexible encoding (4) and the reason for leaving (5, KIP-800).
"""

from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.rights.needs import for_group
from broker.now_or_later import NowOrLater, then
from metadata.access.acls import Operation
from wire.errors import ErrorCode
from wire.messages.headers import RequestHeader
from wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberResponse

MANY_SINCE: Final = 3


@kafka_api(needs=for_group(Operation.READ), lists=AtMost(CHANGES_MAX, "members"))
def handle(caller: Caller, header: RequestHeader, request: LeaveGroupRequest) -> NowOrLater[LeaveGroupResponse]:
    is_many = header.api_version >= MANY_SINCE
    leaving = (
        [(member.member_id, member.group_instance_id) for member in request.members]
        if is_many
        else [(request.member_id, None)]
    )

    def response(codes: list[ErrorCode] | ErrorCode) -> LeaveGroupResponse:
        if isinstance(codes, ErrorCode):
            return LeaveGroupResponse(error_code=codes)
        if not is_many:
            return LeaveGroupResponse(error_code=codes[0])
        if not request.group_id:
            return LeaveGroupResponse(error_code=ErrorCode.INVALID_GROUP_ID)
        return LeaveGroupResponse(
            members=[MemberResponse(*ids, code) for ids, code in zip(leaving, codes, strict=True)]
        )

    return then(caller.listener.context.node.coordinators.leaves.leave(request.group_id, leaving), response)
