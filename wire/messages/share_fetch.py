"""ShareFetch: acquire records of a share group, and acknowledge earlier ones (KIP-932)."""

from typing import Annotated, ClassVar
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.messages.leaders import LeaderIdAndEpoch, NodeEndpoint
from wire.messages.share_acknowledge import AcknowledgeTopic
from wire.schema import NO_UUID, Int8, Int16, Int32, Int64, Message, RecordsInParts, Versions, empty, since

VERSIONS = Versions(1, 2, flexible_from=0)


class ForgottenTopic(Message, frozen=True):
    topic_id: UUID = NO_UUID
    partitions: list[Int32] = empty()


class ShareFetchRequest(Message, frozen=True):
    """A member's request for records.

    The partitions in `topics` are added to the share session. Each of them can carry acknowledgements of records that
    the member has acquired earlier.
    """

    wire_versions: ClassVar = VERSIONS

    group_id: str | None = None
    member_id: str | None = ""
    share_session_epoch: Int32 = 0
    max_wait_ms: Int32 = 0
    min_bytes: Int32 = 0
    max_bytes: Int32 = 0x7FFFFFFF
    max_records: Int32 = 0
    batch_size: Int32 = 0
    share_acquire_mode: Annotated[Int8, since(2)] = 0
    is_renew_ack: Annotated[bool, since(2)] = False
    topics: list[AcknowledgeTopic] = empty()
    forgotten_topics_data: list[ForgottenTopic] = empty()


class AcquiredRecords(Message, frozen=True):
    first_offset: Int64 = 0
    last_offset: Int64 = 0
    delivery_count: Int16 = 0


class PartitionData(Message, frozen=True):
    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    acknowledge_error_code: Int16 = 0
    acknowledge_error_message: str | None = None
    current_leader: LeaderIdAndEpoch = LeaderIdAndEpoch()
    records: RecordsInParts = b""
    acquired_records: list[AcquiredRecords] = empty()


class ShareFetchableTopicResponse(Message, frozen=True):
    topic_id: UUID = NO_UUID
    partitions: list[PartitionData] = empty()


class ShareFetchResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    acquisition_lock_timeout_ms: Int32 = 0
    responses: list[ShareFetchableTopicResponse] = empty()
    node_endpoints: list[NodeEndpoint] = empty()


SHARE_FETCH = Api(ApiKey.SHARE_FETCH, ShareFetchRequest, ShareFetchResponse)
