"""Heartbeat (versions 0-4) keeps a member in its classic group. The answer says whether a rebalance has begun.

Version 1 adds the throttle time, version 3 adds static members (KIP-345), and version 4 is flexible.
"""

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.rights.needs import for_group
from broker.groups.shard import FINAL_CODES
from broker.now_or_later import NowOrLater, then
from metadata.access.acls import Operation
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse


@kafka_api(needs=for_group(Operation.READ))
def handle(caller: Caller, _: RequestHeader, request: HeartbeatRequest) -> NowOrLater[HeartbeatResponse]:
    groups = caller.listener.context.node.groups
    try:
        code = groups.heartbeat(request.group_id, request.member_id, request.group_instance_id, request.generation_id)
        if code in FINAL_CODES:
            # The client takes this error as final, so first confirm that this broker is still the coordinator (S23).
            confirmed = groups.shard(request.group_id).when_confirmed(code)
            return then(confirmed, lambda given: HeartbeatResponse(error_code=given))
    except RefusedError as refused:
        # A coordinator that is still reading its log answers without an error, as Kafka's does. Clients don't expect
        # COORDINATOR_LOAD_IN_PROGRESS here, and aiokafka raises it in the application. A later heartbeat is checked.
        code = ErrorCode.NONE if refused.code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS else refused.code
    return HeartbeatResponse(error_code=code)
