"""DeleteGroups 0-2: delete groups without members, with their committed offsets (KIP-229).

1: throttle time. 2: flexible. Answered once the deletion is in the coordinator's log.
"""

import asyncio

from api.kafka.context import Caller
from broker.now_or_later import result_of
from wire.messages.delete_groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse
from wire.messages.headers import RequestHeader


def handle(caller: Caller, _: RequestHeader, request: DeleteGroupsRequest) -> asyncio.Future[DeleteGroupsResponse]:
    return asyncio.ensure_future(_delete_all(caller, list(dict.fromkeys(request.groups_names))))


async def _delete_all(caller: Caller, group_ids: list[str]) -> DeleteGroupsResponse:
    results = await asyncio.gather(*(_delete(caller, group_id) for group_id in group_ids))
    return DeleteGroupsResponse(results=results)


async def _delete(caller: Caller, group_id: str) -> DeletableGroupResult:
    answer = caller.listener.context.node.groups.delete_group(group_id, caller.identity)
    return DeletableGroupResult(group_id, await result_of(answer))
