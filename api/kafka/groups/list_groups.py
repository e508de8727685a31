"""ListGroups 0-5: the groups that this broker coordinates.

1: throttle time. 3: flexible. 4: filter by state (KIP-518). 5: filter by type (KIP-848). The answer is
COORDINATOR_LOAD_IN_PROGRESS while a partition's groups are being loaded, since an incomplete list would mislead.
"""

from api.kafka.context import Caller
from broker.now_or_later import NowOrLater
from broker.steps import begin, collect
from wire.errors import RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.list_groups import ListedGroup, ListGroupsRequest, ListGroupsResponse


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
    listed = (ListedGroup(one.group_id, one.protocol_type or "", one.state, one.type) for one in groups)
    return ListGroupsResponse(groups=await collect(listed))
