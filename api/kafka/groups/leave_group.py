"""LeaveGroup (versions 0-5) removes members from a group.

Version 3 can remove many members, and lets an administrator name a member by its instance id alone (KIP-345). Other
versions add the throttle time (1), the flexible encoding (4) and the reason for leaving (5, KIP-800).
"""

from typing import Final

from api.kafka.context import Caller
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberResponse

MANY_SINCE: Final = 3


def handle(caller: Caller, header: RequestHeader, request: LeaveGroupRequest) -> LeaveGroupResponse:
    is_many = header.api_version >= MANY_SINCE
    leaving = (
        [(one.member_id, one.group_instance_id) for one in request.members] if is_many else [(request.member_id, None)]
    )
    try:
        codes = caller.listener.context.node.groups.leave(request.group_id, leaving)
    except RefusedError as refused:
        return LeaveGroupResponse(error_code=refused.code)
    if not is_many:
        return LeaveGroupResponse(error_code=codes[0])
    if not request.group_id:
        return LeaveGroupResponse(error_code=ErrorCode.INVALID_GROUP_ID)
    return LeaveGroupResponse(
        members=[
            MemberResponse(member_id, instance_id, code)
            for (member_id, instance_id), code in zip(leaving, codes, strict=True)
        ]
    )
