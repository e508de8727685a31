"""DeleteAcls: removes the access control lists that match filters."""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.messages.describe_acls import LITERAL
from wire.schema import Int8, Int16, Int32, Message, Versions, empty

VERSIONS = Versions(1, 3, flexible_from=2)


class DeleteAclsFilter(Message, frozen=True):
    """Selects the ACLs to delete. A null resource name, principal or host matches every value."""

    resource_type_filter: Int8 = 0
    resource_name_filter: str | None = ""
    pattern_type_filter: Int8 = LITERAL
    principal_filter: str | None = ""
    host_filter: str | None = ""
    operation: Int8 = 0
    permission_type: Int8 = 0


class DeleteAclsRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    filters: list[DeleteAclsFilter] = empty()


class DeleteAclsMatchingAcl(Message, frozen=True):
    error_code: Int16 = 0
    error_message: str | None = ""
    resource_type: Int8 = 0
    resource_name: str = ""
    pattern_type: Int8 = LITERAL
    principal: str = ""
    host: str = ""
    operation: Int8 = 0
    permission_type: Int8 = 0


class DeleteAclsFilterResult(Message, frozen=True):
    error_code: Int16 = 0
    error_message: str | None = ""
    matching_acls: list[DeleteAclsMatchingAcl] = empty()


class DeleteAclsResponse(Message, frozen=True):
    """The answer, which has one result for each of the request's `filters`, in the same order."""

    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    filter_results: list[DeleteAclsFilterResult] = empty()


DELETE_ACLS = Api(ApiKey.DELETE_ACLS, DeleteAclsRequest, DeleteAclsResponse)
