"""Heartbeat 0-4: keep a member in its group; the answer announces a rebalance.

1: throttle time. 3: static members (KIP-345). 4: flexible.
"""

from api.kafka.context import Caller
from broker.groups.shard import FINAL_CODES
from broker.now_or_later import NowOrLater, then
from wire.errors import RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse


def handle(caller: Caller, _: RequestHeader, request: HeartbeatRequest) -> NowOrLater[HeartbeatResponse]:
    groups = caller.listener.context.node.groups
    try:
        code = groups.heartbeat(request.group_id, request.member_id, request.group_instance_id, request.generation_id)
        if code in FINAL_CODES:
            confirmed = groups.shard(request.group_id).when_confirmed(code)
            return then(confirmed, lambda given: HeartbeatResponse(error_code=given))
    except RefusedError as refused:
        code = refused.code
    return HeartbeatResponse(error_code=code)
