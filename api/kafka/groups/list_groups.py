"""ListGroups 0-5: the groups that this broker coordinates.

1: throttle time. 3: flexible. 4: filter by state (KIP-518). 5: types (KIP-848): all are classic here. The answer is
COORDINATOR_LOAD_IN_PROGRESS while a partition's groups are being loaded, since an incomplete list would mislead.
"""

import asyncio

from api.kafka.context import Caller
from broker.groups.classic.group_answers import CLASSIC, group_listing
from broker.groups.classic.group_state import GroupState
from broker.steps import begin, collect, keep
from wire.errors import RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.list_groups import ListGroupsRequest, ListGroupsResponse


def handle(
    caller: Caller, _: RequestHeader, request: ListGroupsRequest
) -> ListGroupsResponse | asyncio.Future[ListGroupsResponse]:
    return begin(_list(caller, request))


async def _list(caller: Caller, request: ListGroupsRequest) -> ListGroupsResponse:
    try:
        shards = caller.listener.context.node.groups.shards()
    except RefusedError as refused:
        return ListGroupsResponse(error_code=refused.code)
    states = {state.lower() for state in request.states_filter}
    types = {kind.lower() for kind in request.types_filter}
    if types and CLASSIC not in types:
        return ListGroupsResponse()
    groups = await keep(
        lambda group: group.state is not GroupState.DEAD and (not states or group.state.lower() in states),
        [group for shard in shards for group in shard.core.groups.values()],
    )
    return ListGroupsResponse(groups=await collect(map(group_listing, groups)))
