"""LeaveGroup 0-5: remove members from a group.

1: throttle time. 3: many members, also by instance id alone, for administrators (KIP-345). 4: flexible. 5: the reason
(KIP-800).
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
