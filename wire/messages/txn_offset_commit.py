"""TxnOffsetCommit: commit a group's offsets in a transaction. They take effect when it commits (KIP-98, KIP-447)."""

from typing import Annotated, ClassVar
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.schema import NO_UUID, Int16, Int32, Int64, Message, Versions, empty, since, until

VERSIONS = Versions(0, 6, flexible_from=3)


class TxnOffsetCommitRequestPartition(Message, frozen=True):
    partition_index: Int32 = 0
    committed_offset: Int64 = 0
    committed_leader_epoch: Annotated[Int32, since(2)] = -1
    committed_metadata: str | None = ""


class TxnOffsetCommitRequestTopic(Message, frozen=True):
    name: Annotated[str, until(5)] = ""
    topic_id: Annotated[UUID, since(6)] = NO_UUID
    partitions: list[TxnOffsetCommitRequestPartition] = empty()


class TxnOffsetCommitRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    transactional_id: str = ""
    group_id: str = ""
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    generation_id_or_member_epoch: Annotated[Int32, since(3)] = -1
    member_id: Annotated[str, since(3)] = ""
    group_instance_id: Annotated[str | None, since(3)] = None
    topics: list[TxnOffsetCommitRequestTopic] = empty()


class TxnOffsetCommitResponsePartition(Message, frozen=True):
    partition_index: Int32 = 0
    error_code: Int16 = 0


class TxnOffsetCommitResponseTopic(Message, frozen=True):
    name: Annotated[str, until(5)] = ""
    topic_id: Annotated[UUID, since(6)] = NO_UUID
    partitions: list[TxnOffsetCommitResponsePartition] = empty()


class TxnOffsetCommitResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    topics: list[TxnOffsetCommitResponseTopic] = empty()


TXN_OFFSET_COMMIT = Api(ApiKey.TXN_OFFSET_COMMIT, TxnOffsetCommitRequest, TxnOffsetCommitResponse)
