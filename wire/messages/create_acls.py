"""CreateAcls: adds access control lists."""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.messages.describe_acls import LITERAL
from wire.schema import Int8, Int16, Int32, Message, Versions, empty

VERSIONS = Versions(1, 3, flexible_from=2)


class AclCreation(Message, frozen=True):
    resource_type: Int8 = 0
    resource_name: str = ""
    resource_pattern_type: Int8 = LITERAL
    principal: str = ""
    host: str = ""
    operation: Int8 = 0
    permission_type: Int8 = 0


class CreateAclsRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    creations: list[AclCreation] = empty()


class AclCreationResult(Message, frozen=True):
    error_code: Int16 = 0
    error_message: str | None = ""


class CreateAclsResponse(Message, frozen=True):
    """The answer, which has one result for each of the request's `creations`, in the same order."""

    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    results: list[AclCreationResult] = empty()


CREATE_ACLS = Api(ApiKey.CREATE_ACLS, CreateAclsRequest, CreateAclsResponse)
