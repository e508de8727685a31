"""DescribeShareGroupOffsets: the first unfinished offset of a share group in each partition, and its lag (KIP-1226)."""

from typing import Annotated, ClassVar
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.schema import NO_UUID, Int16, Int32, Int64, Message, Versions, empty, since, tag

VERSIONS = Versions(0, 1, flexible_from=0)


class RequestTopic(Message, frozen=True):
    topic_name: str = ""
    partitions: list[Int32] = empty()


class RequestGroup(Message, frozen=True):
    """A share group whose offsets the client wants. Null `topics` means all topics for which the group has offsets."""

    group_id: str = ""
    topics: list[RequestTopic] | None = empty()
    wants_states: Annotated[bool, tag(10_000)] = False
    """Only in Kraft, for a mirror: whether the response has each partition's `state`."""


class DescribeShareGroupOffsetsRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    groups: list[RequestGroup] = empty()


class ResponsePartition(Message, frozen=True):
    partition_index: Int32 = 0
    start_offset: Int64 = 0
    leader_epoch: Int32 = 0
    lag: Annotated[Int64, since(1)] = -1
    error_code: Int16 = 0
    error_message: str | None = None
    state: Annotated[bytes, tag(10_000)] = b""
    """Only in Kraft: the queue's whole state as a checkpoint has it, which is a `QueueCopy` in MessagePack."""


class ResponseTopic(Message, frozen=True):
    topic_name: str = ""
    topic_id: UUID = NO_UUID
    partitions: list[ResponsePartition] = empty()


class ResponseGroup(Message, frozen=True):
    group_id: str = ""
    topics: list[ResponseTopic] = empty()
    error_code: Int16 = 0
    error_message: str | None = None


class DescribeShareGroupOffsetsResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    groups: list[ResponseGroup] = empty()


DESCRIBE_SHARE_GROUP_OFFSETS = Api(
    ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse
)
