"""DeleteGroups (versions 0-3) deletes groups that have no members, together with their committed offsets (KIP-229).

The answer is sent once the deletion is in the coordinator's log. Version 1 adds the throttle time, version 2 is
flexible, and version 3 adds a message to each error.
"""

import asyncio
from contextlib import suppress
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import Scope, State
from api.kafka.rights.needs import Remainder, divide, without
from api.kafka.rights.rights import Rights
from broker.errors import OutcomeUnknownError
from broker.now_or_later import result_of
from metadata.access.acls import Operation, ResourceType
from wire.errors import ErrorCode, RefusedError
from wire.messages.delete_groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse
from wire.messages.headers import RequestHeader

MESSAGES: Final = {
    ErrorCode.NON_EMPTY_GROUP: "The group is not empty: stop its members first.",
    ErrorCode.GROUP_ID_NOT_FOUND: "The group id does not exist.",
}


def _needs(rights: Rights, _: int, request: DeleteGroupsRequest) -> Remainder | None:
    """Require DELETE on each group. The groups without that right are refused, and the others are deleted."""
    allowed, refused = divide(
        request.groups_names, lambda group_id: rights.refusal(Operation.DELETE, ResourceType.GROUP, group_id)
    )
    if not refused:
        return None
    refusals = [DeletableGroupResult(group_id, error.code, error.message) for group_id, error in refused]
    return without(request, "groups_names", allowed, "results", refusals)


def _scope(_: Caller, request: DeleteGroupsRequest) -> Scope:
    return Scope(State.GROUPS, frozenset(request.groups_names))


@kafka_api(
    needs=_needs,
    changes=_scope,
    lists=InParts({"groups_names": "results"}, at_once=100, part_entries=100, drops_repeats=True),
)
def handle(caller: Caller, _: RequestHeader, request: DeleteGroupsRequest) -> asyncio.Future[DeleteGroupsResponse]:
    return asyncio.ensure_future(_delete_all(caller, list(dict.fromkeys(request.groups_names))))


async def _delete_all(caller: Caller, group_ids: list[str]) -> DeleteGroupsResponse:
    results = await asyncio.gather(*(_delete(caller, group_id) for group_id in group_ids))
    return DeleteGroupsResponse(results=results)


async def _delete(caller: Caller, group_id: str) -> DeletableGroupResult:
    node = caller.listener.context.node
    is_share_group = False
    with suppress(RefusedError):  # `delete_group` refuses too, and logs it
        is_share_group = node.groups.is_share_group(group_id)
    if not is_share_group:
        code = await result_of(node.groups.delete_group(group_id, caller.identity))
        return DeletableGroupResult(group_id, code, MESSAGES.get(code))
    try:
        await node.shares.coordinator.delete(group_id, caller.identity)
    except (RefusedError, OutcomeUnknownError) as error:
        return DeletableGroupResult(group_id, error.code, error.message)
    return DeletableGroupResult(group_id, ErrorCode.NONE)
