"""SyncGroup 0-5: the group's leader sends the assignments, and every member gets its own.

1: throttle time. 3: static members (KIP-345). 4: flexible. 5: the protocol's type and name, which must be the group's.
Answered once the assignments are in the coordinator's log, so that the next coordinator knows them.
"""

from typing import Final

from api.kafka.context import Caller
from broker.now_or_later import NowOrLater
from wire.errors import ErrorCode
from wire.messages.headers import RequestHeader
from wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse

PROTOCOL_SINCE: Final = 5


def handle(caller: Caller, header: RequestHeader, request: SyncGroupRequest) -> NowOrLater[SyncGroupResponse]:
    if header.api_version >= PROTOCOL_SINCE and (request.protocol_type is None or request.protocol_name is None):
        return SyncGroupResponse(error_code=ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    return caller.listener.context.node.groups.sync(request)
