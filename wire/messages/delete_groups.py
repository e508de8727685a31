"""DeleteGroups: delete empty groups and their committed offsets (KIP-229)."""

from typing import Annotated, ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int16, Int32, Message, Versions, empty, since

VERSIONS = Versions(0, 3, flexible_from=2)


class DeleteGroupsRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    groups_names: list[str] = empty()


class DeletableGroupResult(Message, frozen=True):
    group_id: str = ""
    error_code: Int16 = 0
    error_message: Annotated[str | None, since(3)] = None


class DeleteGroupsResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    results: list[DeletableGroupResult] = empty()


DELETE_GROUPS = Api(ApiKey.DELETE_GROUPS, DeleteGroupsRequest, DeleteGroupsResponse)
