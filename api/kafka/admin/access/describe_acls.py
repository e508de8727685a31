"""DescribeAcls (versions 1-3) returns the ACLs in this broker's metadata that match a filter.

While access control is off the answer is SECURITY_DISABLED, as from Kafka without an authorizer. Consoles then hide
their pages for ACLs. Version 2 is flexible, and version 3 adds the resource type USER.
"""

from itertools import groupby
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.order.request_scope import all_access
from api.kafka.rights.needs import for_cluster
from broker.access.acl_changes import select_acls
from broker.now_or_later import NowOrLater
from broker.steps import begin, collect
from metadata.access.access_state import AccessControl
from metadata.access.acl_filter import AclFilter
from metadata.access.acls import Acl, Operation
from wire.errors import ErrorCode, RefusedError
from wire.messages.describe_acls import (
    AclDescription,
    DescribeAclsRequest,
    DescribeAclsResource,
    DescribeAclsResponse,
)
from wire.messages.headers import RequestHeader

SECURITY_DISABLED: Final = RefusedError(
    ErrorCode.SECURITY_DISABLED,
    "access control is off, every client may do everything: `kraft acl enforce report` begins with it",
)


def check_enabled(caller: Caller) -> None:
    """Raise RefusedError(SECURITY_DISABLED) while access control is off."""
    if caller.listener.context.node.authorizer.control is AccessControl.OFF:
        raise SECURITY_DISABLED.with_traceback(None)  # the shared error would otherwise collect every traceback


@kafka_api(needs=for_cluster(Operation.DESCRIBE), reads=all_access, one_at_a_time=True)
def handle(caller: Caller, _: RequestHeader, request: DescribeAclsRequest) -> NowOrLater[DescribeAclsResponse]:
    return begin(_describe(caller, request))


async def _describe(caller: Caller, request: DescribeAclsRequest) -> DescribeAclsResponse:
    try:
        check_enabled(caller)
        acl_filter = AclFilter.of_codes(
            request.resource_type_filter,
            request.pattern_type_filter,
            request.operation,
            request.permission_type,
            name=request.resource_name_filter,
            principal=request.principal_filter,
            host=request.host_filter,
        )
    except RefusedError as refused:
        return DescribeAclsResponse(error_code=refused.code, error_message=refused.message)
    acls = await select_acls(acl_filter, caller.listener.context.node.image.access.acls)
    resources = await collect(
        DescribeAclsResource(pattern.resource_type, pattern.name, pattern.pattern_type, list(map(_description, some)))
        for pattern, some in groupby(acls, key=lambda acl: acl.pattern)
    )
    return DescribeAclsResponse(error_message=None, resources=resources)


def _description(acl: Acl) -> AclDescription:
    entry = acl.entry
    return AclDescription(entry.principal, entry.host, entry.operation, entry.permission)
