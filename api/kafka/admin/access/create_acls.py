"""CreateAcls (versions 1-3) adds ACLs.

An invalid ACL, or a denying one that could never apply, is refused without affecting the others. An ACL that already
exists stays as it is. Version 2 is flexible, and version 3 adds the resource type USER.
"""

import asyncio

from api.kafka.admin.access.describe_acls import check_enabled
from api.kafka.admin.admin_calls import AdminCall, Failure, attempt, failure_of
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import all_access
from api.kafka.rights.needs import for_cluster
from broker.access.acl_changes import add_acls
from broker.access.rule_checks import RuleChecks
from broker.steps import collect
from metadata.access.acl_filter import acl_of_codes
from metadata.access.acls import Acl, Operation, Permission
from wire.errors import RefusedError
from wire.messages.create_acls import AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse
from wire.messages.headers import RequestHeader


def _refuse_all(request: CreateAclsRequest, refused: RefusedError) -> CreateAclsResponse:
    return CreateAclsResponse(results=[AclCreationResult(refused.code, refused.message)] * len(request.creations))


@kafka_api(needs=for_cluster(Operation.ALTER, _refuse_all), changes=all_access, lists=AtMost(CHANGES_MAX, "creations"))
def handle(caller: Caller, _: RequestHeader, request: CreateAclsRequest) -> asyncio.Future[CreateAclsResponse]:
    return asyncio.ensure_future(_create(caller, request.creations))


async def _create(caller: Caller, creations: list[AclCreation]) -> CreateAclsResponse:
    call = AdminCall(caller)
    checks = RuleChecks(call.node.authorizer, call.node.image.access.users, is_literal=True)
    acls = await collect(_acl_or_failure(caller, creation, checks) for creation in creations)
    valid = dict.fromkeys(acl for acl in acls if isinstance(acl, Acl))
    outcome = await attempt(add_acls(call.ask, lambda: call.node.image.access, valid, call.requester))
    results = (acl if isinstance(acl, Failure) else outcome for acl in acls)
    return CreateAclsResponse(
        results=[
            AclCreationResult(error_message=None)
            if failure is None
            else AclCreationResult(failure.code, failure.message)
            for failure in results
        ]
    )


def _acl_or_failure(caller: Caller, creation: AclCreation, checks: RuleChecks) -> Acl | Failure:
    try:
        check_enabled(caller)
        acl = acl_of_codes(
            creation.resource_type,
            creation.resource_pattern_type,
            creation.operation,
            creation.permission_type,
            name=creation.resource_name,
            principal=creation.principal,
            host=creation.host,
        )
        return checks.check_acl(acl) if acl.entry.permission is Permission.DENY else acl
    except RefusedError as refused:
        return failure_of(refused)
