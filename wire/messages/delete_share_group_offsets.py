"""DeleteShareGroupOffsets: delete a share group's offsets of some topics. The group must have no members (KIP-932)."""

from typing import ClassVar
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.schema import NO_UUID, Int16, Int32, Message, Versions, empty

VERSIONS = Versions(0, 0, flexible_from=0)


class RequestTopic(Message, frozen=True):
    topic_name: str = ""


class DeleteShareGroupOffsetsRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    group_id: str = ""
    topics: list[RequestTopic] = empty()


class ResponseTopic(Message, frozen=True):
    topic_name: str = ""
    topic_id: UUID = NO_UUID
    error_code: Int16 = 0
    error_message: str | None = None


class DeleteShareGroupOffsetsResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    responses: list[ResponseTopic] = empty()


DELETE_SHARE_GROUP_OFFSETS = Api(
    ApiKey.DELETE_SHARE_GROUP_OFFSETS, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse
)
