"""ShareGroupHeartbeat (version 1) lets a member join, stay in or leave a share group.

The answer is sent only when the state of the group that it shows is committed in the coordinator's log.
"""

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import one_group
from api.kafka.rights.rights import Rights
from broker.groups.share.coordinator import LEAVE_EPOCH, Heartbeat
from broker.now_or_later import NowOrLater
from metadata.access.acls import Operation, ResourceType
from wire.messages.headers import RequestHeader
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse


def _needs(rights: Rights, _: int, request: ShareGroupHeartbeatRequest) -> None:
    """Require READ on the group, and DESCRIBE on every topic that the member subscribes to."""
    rights.require(Operation.READ, ResourceType.GROUP, request.group_id)
    for name in request.subscribed_topic_names or ():
        rights.require(Operation.DESCRIBE, ResourceType.TOPIC, name)


@kafka_api(needs=_needs, changes=one_group, lists=AtMost(CHANGES_MAX, "subscribed_topic_names"))
def handle(
    caller: Caller, header: RequestHeader, request: ShareGroupHeartbeatRequest
) -> NowOrLater[ShareGroupHeartbeatResponse]:
    node = caller.listener.context.node
    answer = node.shares.coordinator.heartbeat(Heartbeat(request, header.client_id or "", f"/{caller.address}"))
    if request.member_epoch != LEAVE_EPOCH:
        return answer
    member = request.member_id, None
    return node.coordinators.leaves.follow_heartbeat(answer, request.group_id, member, epoch=LEAVE_EPOCH)
