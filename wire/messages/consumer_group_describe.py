"""ConsumerGroupDescribe: describe groups of KIP-848, with the current and the target assignment of each member."""

from typing import Annotated, ClassVar, Final
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.messages.metadata import OPERATIONS_NOT_REQUESTED
from wire.schema import NO_UUID, Int8, Int16, Int32, Message, Versions, empty, since

VERSIONS = Versions(0, 1, flexible_from=0)

CLASSIC_MEMBER: Final = 0
CONSUMER_MEMBER: Final = 1


class ConsumerGroupDescribeRequest(Message, frozen=True):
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
    instance_id: str | None = None
    rack_id: str | None = None
    member_epoch: Int32 = 0
    client_id: str = ""
    client_host: str = ""
    subscribed_topic_names: list[str] = empty()
    subscribed_topic_regex: str | None = None
    assignment: Assignment = Assignment()
    target_assignment: Assignment = Assignment()
    member_type: Annotated[Int8, since(1)] = -1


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


class ConsumerGroupDescribeResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    groups: list[DescribedGroup] = empty()


CONSUMER_GROUP_DESCRIBE = Api(
    ApiKey.CONSUMER_GROUP_DESCRIBE, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse
)
