"""DescribeAcls: list the access control lists (ACLs) that match a filter."""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int8, Int16, Int32, Message, Versions, empty

VERSIONS = Versions(1, 3, flexible_from=2)

LITERAL = 3


class DescribeAclsRequest(Message, frozen=True):
    """The filter that selects the ACLs to list. A null resource name, principal or host matches every value."""

    wire_versions: ClassVar = VERSIONS

    resource_type_filter: Int8 = 0
    resource_name_filter: str | None = ""
    pattern_type_filter: Int8 = LITERAL
    principal_filter: str | None = ""
    host_filter: str | None = ""
    operation: Int8 = 0
    permission_type: Int8 = 0


class AclDescription(Message, frozen=True):
    principal: str = ""
    host: str = ""
    operation: Int8 = 0
    permission_type: Int8 = 0


class DescribeAclsResource(Message, frozen=True):
    resource_type: Int8 = 0
    resource_name: str = ""
    pattern_type: Int8 = LITERAL
    acls: list[AclDescription] = empty()


class DescribeAclsResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = ""
    resources: list[DescribeAclsResource] = empty()


DESCRIBE_ACLS = Api(ApiKey.DESCRIBE_ACLS, DescribeAclsRequest, DescribeAclsResponse)
