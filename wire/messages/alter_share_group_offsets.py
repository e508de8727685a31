"""AlterShareGroupOffsets: set the offsets at which a share group starts. The group must have no members (KIP-932)."""

from typing import ClassVar
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.schema import NO_UUID, Int16, Int32, Int64, Message, Versions, empty

VERSIONS = Versions(0, 0, flexible_from=0)


class RequestPartition(Message, frozen=True):
    partition_index: Int32 = 0
    start_offset: Int64 = 0


class RequestTopic(Message, frozen=True):
    topic_name: str = ""
    partitions: list[RequestPartition] = empty()


class AlterShareGroupOffsetsRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    group_id: str = ""
    topics: list[RequestTopic] = empty()


class ResponsePartition(Message, frozen=True):
    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None


class ResponseTopic(Message, frozen=True):
    topic_name: str = ""
    topic_id: UUID = NO_UUID
    partitions: list[ResponsePartition] = empty()


class AlterShareGroupOffsetsResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    responses: list[ResponseTopic] = empty()


ALTER_SHARE_GROUP_OFFSETS = Api(
    ApiKey.ALTER_SHARE_GROUP_OFFSETS, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse
)
