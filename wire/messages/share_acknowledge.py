"""ShareAcknowledge: accept, release or reject records of a share group (KIP-932), or renew their locks (KIP-1222)."""

from typing import Annotated, ClassVar
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.messages.leaders import LeaderIdAndEpoch, NodeEndpoint
from wire.schema import NO_UUID, Int8, Int16, Int32, Int64, Message, Versions, empty, since

VERSIONS = Versions(1, 2, flexible_from=0)


class AcknowledgementBatch(Message, frozen=True):
    """Acknowledges the records from `first_offset` to `last_offset`.

    `acknowledge_types` has either one type for all these offsets, or one type for each offset. The types are 0 (gap), 1
    (accept), 2 (release), 3 (reject) and 4 (renew).
    """

    first_offset: Int64 = 0
    last_offset: Int64 = 0
    acknowledge_types: list[Int8] = empty()


class AcknowledgePartition(Message, frozen=True):
    partition_index: Int32 = 0
    acknowledgement_batches: list[AcknowledgementBatch] = empty()


class AcknowledgeTopic(Message, frozen=True):
    topic_id: UUID = NO_UUID
    partitions: list[AcknowledgePartition] = empty()


class ShareAcknowledgeRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    group_id: str | None = None
    member_id: str | None = ""
    share_session_epoch: Int32 = 0
    is_renew_ack: Annotated[bool, since(2)] = False
    topics: list[AcknowledgeTopic] = empty()


class PartitionData(Message, frozen=True):
    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    current_leader: LeaderIdAndEpoch = LeaderIdAndEpoch()


class ShareAcknowledgeTopicResponse(Message, frozen=True):
    topic_id: UUID = NO_UUID
    partitions: list[PartitionData] = empty()


class ShareAcknowledgeResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    acquisition_lock_timeout_ms: Annotated[Int32, since(2)] = 0
    responses: list[ShareAcknowledgeTopicResponse] = empty()
    node_endpoints: list[NodeEndpoint] = empty()


SHARE_ACKNOWLEDGE = Api(ApiKey.SHARE_ACKNOWLEDGE, ShareAcknowledgeRequest, ShareAcknowledgeResponse)
