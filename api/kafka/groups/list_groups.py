"""ListGroups (versions 0-5) lists the groups that this broker coordinates.

While the groups of a partition are being loaded, the answer is COORDINATOR_LOAD_IN_PROGRESS, because an incomplete list
would mislead. Later versions add the throttle time (1), the flexible encoding (3), a filter by state (4, KIP-518) and a
filter by type (5, KIP-848).
"""

from msgspec import structs

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import FEW_MAX, AtMost
from api.kafka.order.request_scope import all_groups
from api.kafka.rights.needs import Remainder
from api.kafka.rights.rights import Rights
from broker.now_or_later import NowOrLater
from broker.steps import begin, collect, keep
from metadata.access.acls import Operation, ResourceType
from wire.errors import RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.list_groups import ListedGroup, ListGroupsRequest, ListGroupsResponse


def _needs(rights: Rights, _: int, request: ListGroupsRequest) -> Remainder | None:
    """Remove the groups that the client may not describe from the answer, unless it has DESCRIBE on the cluster."""
    if rights.may_see(Operation.DESCRIBE, ResourceType.CLUSTER):
        return None

    async def complete(answer: ListGroupsResponse) -> ListGroupsResponse:
        seen = await keep(
            lambda group: rights.may_see(Operation.DESCRIBE, ResourceType.GROUP, group.group_id), answer.groups
        )
        return structs.replace(answer, groups=seen)

    return Remainder(request, complete)


@kafka_api(needs=_needs, reads=all_groups, lists=AtMost(FEW_MAX, "states_filter", "types_filter"), one_at_a_time=True)
def handle(caller: Caller, _: RequestHeader, request: ListGroupsRequest) -> NowOrLater[ListGroupsResponse]:
    return begin(_list(caller, request))


async def _list(caller: Caller, request: ListGroupsRequest) -> ListGroupsResponse:
    states = {state.lower() for state in request.states_filter}
    types = {kind.lower() for kind in request.types_filter}
    try:
        groups = await caller.listener.context.node.groups.groups(
            lambda group: (not states or group.state.lower() in states) and (not types or group.type in types)
        )
    except RefusedError as refused:
        return ListGroupsResponse(error_code=refused.code)
    listed = (ListedGroup(group.group_id, group.protocol_type or "", group.state, group.type) for group in groups)
    return ListGroupsResponse(groups=await collect(listed))
