"""ConsumerGroupHeartbeat: join, stay in and leave a group whose coordinator assigns the partitions (KIP-848)."""

from typing import Annotated, ClassVar, Final
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.schema import NO_UUID, Int16, Int32, Message, Versions, empty, since

VERSIONS = Versions(0, 1, flexible_from=0)

JOIN_EPOCH: Final = 0
LEAVE_EPOCH: Final = -1
STATIC_LEAVE_EPOCH: Final = -2
"""The member epoch with which a static member leaves for a while. Its successor will take over its partitions."""


class TopicPartitions(Message, frozen=True):
    topic_id: UUID = NO_UUID
    partitions: list[Int32] = empty()


class ConsumerGroupHeartbeatRequest(Message, frozen=True):
    """A member's heartbeat. A field that is null, or a timeout of -1, has not changed since the last heartbeat."""

    wire_versions: ClassVar = VERSIONS

    group_id: str = ""
    member_id: str = ""
    member_epoch: Int32 = 0
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: Int32 = -1
    subscribed_topic_names: list[str] | None = None
    subscribed_topic_regex: Annotated[str | None, since(1)] = None
    server_assignor: str | None = None
    topic_partitions: list[TopicPartitions] | None = None


class Assignment(Message, frozen=True):
    topic_partitions: list[TopicPartitions] = empty()


class ConsumerGroupHeartbeatResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    member_id: str | None = None
    member_epoch: Int32 = 0
    heartbeat_interval_ms: Int32 = 0
    assignment: Assignment | None = None


CONSUMER_GROUP_HEARTBEAT = Api(
    ApiKey.CONSUMER_GROUP_HEARTBEAT, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
)
