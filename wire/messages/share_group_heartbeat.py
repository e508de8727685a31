"""ShareGroupHeartbeat: join a share group, stay in it or leave it, and get its partitions (KIP-932)."""

from typing import ClassVar
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.schema import NO_UUID, Int16, Int32, Message, Versions, empty

VERSIONS = Versions(1, 1, flexible_from=0)


class ShareGroupHeartbeatRequest(Message, frozen=True):
    """A member's heartbeat, in which `member_epoch` is 0 to join the group and -1 to leave it.

    A field that is null has not changed since the member's last heartbeat.
    """

    wire_versions: ClassVar = VERSIONS

    group_id: str = ""
    member_id: str = ""
    member_epoch: Int32 = 0
    rack_id: str | None = None
    subscribed_topic_names: list[str] | None = None


class TopicPartitions(Message, frozen=True):
    topic_id: UUID = NO_UUID
    partitions: list[Int32] = empty()


class Assignment(Message, frozen=True):
    topic_partitions: list[TopicPartitions] = empty()


class ShareGroupHeartbeatResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    member_id: str | None = None
    member_epoch: Int32 = 0
    heartbeat_interval_ms: Int32 = 0
    assignment: Assignment | None = None


SHARE_GROUP_HEARTBEAT = Api(ApiKey.SHARE_GROUP_HEARTBEAT, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse)
