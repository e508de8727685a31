"""DeleteAcls (versions 1-3) removes the ACLs that match the request's filters, and returns the removed ACLs.

Version 2 is flexible, and version 3 adds the resource type USER.
"""

import asyncio

from api.kafka.admin.access.describe_acls import check_enabled
from api.kafka.admin.admin_calls import AdminCall, Failure, attempt, failure_of
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import all_access
from api.kafka.rights.needs import for_cluster
from broker.access.acl_changes import remove_acls
from broker.steps import collect
from metadata.access.acl_filter import AclFilter
from metadata.access.acls import Acl, Operation
from wire.errors import RefusedError
from wire.messages.delete_acls import (
    DeleteAclsFilter,
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
)
from wire.messages.headers import RequestHeader


def _refuse_all(request: DeleteAclsRequest, refused: RefusedError) -> DeleteAclsResponse:
    result = DeleteAclsFilterResult(refused.code, refused.message)
    return DeleteAclsResponse(filter_results=[result] * len(request.filters))


@kafka_api(needs=for_cluster(Operation.ALTER, _refuse_all), changes=all_access, lists=AtMost(CHANGES_MAX, "filters"))
def handle(caller: Caller, _: RequestHeader, request: DeleteAclsRequest) -> asyncio.Future[DeleteAclsResponse]:
    return asyncio.ensure_future(_delete(caller, request.filters))


async def _delete(caller: Caller, filters: list[DeleteAclsFilter]) -> DeleteAclsResponse:
    call = AdminCall(caller)
    wanted = await collect(_filter_or_failure(caller, requested) for requested in filters)
    valid = [parsed for parsed in wanted if isinstance(parsed, AclFilter)]
    removed = (
        await attempt(remove_acls(call.ask, lambda: call.node.image.access, valid, call.requester)) if valid else []
    )
    if isinstance(removed, Failure):
        results = [_refused(parsed if isinstance(parsed, Failure) else removed) for parsed in wanted]
    else:
        following = iter(removed)
        results = [
            _refused(parsed) if isinstance(parsed, Failure) else await _removed(next(following)) for parsed in wanted
        ]
    return DeleteAclsResponse(filter_results=results)


def _filter_or_failure(caller: Caller, requested: DeleteAclsFilter) -> AclFilter | Failure:
    try:
        check_enabled(caller)
        return AclFilter.of_codes(
            requested.resource_type_filter,
            requested.pattern_type_filter,
            requested.operation,
            requested.permission_type,
            name=requested.resource_name_filter,
            principal=requested.principal_filter,
            host=requested.host_filter,
        )
    except RefusedError as refused:
        return failure_of(refused)


def _refused(failure: Failure) -> DeleteAclsFilterResult:
    return DeleteAclsFilterResult(failure.code, failure.message)


async def _removed(acls: list[Acl]) -> DeleteAclsFilterResult:
    return DeleteAclsFilterResult(error_message=None, matching_acls=await collect(map(_matching, acls)))


def _matching(acl: Acl) -> DeleteAclsMatchingAcl:
    pattern = acl.pattern
    entry = acl.entry
    return DeleteAclsMatchingAcl(
        error_message=None,
        resource_type=pattern.resource_type,
        resource_name=pattern.name,
        pattern_type=pattern.pattern_type,
        principal=entry.principal,
        host=entry.host,
        operation=entry.operation,
        permission_type=entry.permission,
    )
