"""ShareGroupDescribe: describe share groups and their members (KIP-932)."""

from typing import ClassVar
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.messages.metadata import OPERATIONS_NOT_REQUESTED
from wire.schema import NO_UUID, Int16, Int32, Message, Versions, empty

VERSIONS = Versions(1, 1, flexible_from=0)


class ShareGroupDescribeRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    group_ids: list[str] = empty()
    include_authorized_operations: bool = False


class TopicPartitions(Message, frozen=True):
    topic_id: UUID = NO_UUID
    topic_name: str = ""
    partitions: list[Int32] = empty()


class Assignment(Message, frozen=True):
    topic_partitions: list[TopicPartitions] = empty()


class Member(Message, frozen=True):
    member_id: str = ""
    rack_id: str | None = None
    member_epoch: Int32 = 0
    client_id: str = ""
    client_host: str = ""
    subscribed_topic_names: list[str] = empty()
    assignment: Assignment = Assignment()


class DescribedGroup(Message, frozen=True):
    error_code: Int16 = 0
    error_message: str | None = None
    group_id: str = ""
    group_state: str = ""
    group_epoch: Int32 = 0
    assignment_epoch: Int32 = 0
    assignor_name: str = ""
    members: list[Member] = empty()
    authorized_operations: Int32 = OPERATIONS_NOT_REQUESTED


class ShareGroupDescribeResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    groups: list[DescribedGroup] = empty()


SHARE_GROUP_DESCRIBE = Api(ApiKey.SHARE_GROUP_DESCRIBE, ShareGroupDescribeRequest, ShareGroupDescribeResponse)
