"""ShareGroupHeartbeat 1: join a share group, stay in it or leave it. Answered when what it reveals is committed."""

from api.kafka.context import Caller
from broker.groups.share.coordinator import Heartbeat
from broker.now_or_later import NowOrLater
from metadata.versions import check_groups
from wire.errors import RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse


def handle(
    caller: Caller, header: RequestHeader, request: ShareGroupHeartbeatRequest
) -> NowOrLater[ShareGroupHeartbeatResponse]:
    node = caller.listener.context.node
    try:
        check_groups(node.image, "a share group")
    except RefusedError as refused:
        return ShareGroupHeartbeatResponse(error_code=refused.code, error_message=refused.message)
    return node.shares.coordinator.heartbeat(Heartbeat(request, header.client_id or "", f"/{caller.address}"))
