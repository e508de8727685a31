"""DescribeQuorum: report the leader of the metadata quorum, and the log end offset of each member (KIP-595).

A log end offset is the offset after the last record. Times are from the leader's wall clock, and are -1 if they are
unknown (KIP-836).
"""

from typing import Annotated, ClassVar
from uuid import UUID

from wire.messages.api import Api, ApiKey
from wire.schema import NO_UUID, Int16, Int32, Int64, Message, UInt16, Versions, empty, since

VERSIONS = Versions(0, 2, flexible_from=0)


class QuorumPartition(Message, frozen=True):
    partition_index: Int32 = 0


class QuorumTopic(Message, frozen=True):
    topic_name: str = ""
    partitions: list[QuorumPartition] = empty()


class DescribeQuorumRequest(Message, frozen=True):
    """Asks for the state of the quorum. `topics` names the metadata topic and its only partition."""

    wire_versions: ClassVar = VERSIONS

    topics: list[QuorumTopic] = empty()


class ReplicaState(Message, frozen=True):
    replica_id: Int32 = 0
    replica_directory_id: Annotated[UUID, since(2)] = NO_UUID
    log_end_offset: Int64 = 0
    last_fetch_timestamp: Annotated[Int64, since(1)] = -1
    last_caught_up_timestamp: Annotated[Int64, since(1)] = -1


class PartitionData(Message, frozen=True):
    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: Annotated[str | None, since(2)] = ""
    leader_id: Int32 = 0
    leader_epoch: Int32 = 0
    high_watermark: Int64 = 0
    current_voters: list[ReplicaState] = empty()
    observers: list[ReplicaState] = empty()


class TopicData(Message, frozen=True):
    topic_name: str = ""
    partitions: list[PartitionData] = empty()


class Listener(Message, frozen=True):
    name: str = ""
    host: str = ""
    port: UInt16 = 0


class Node(Message, frozen=True):
    node_id: Int32 = 0
    listeners: list[Listener] = empty()


class DescribeQuorumResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    error_code: Int16 = 0
    error_message: Annotated[str | None, since(2)] = ""
    topics: list[TopicData] = empty()
    nodes: Annotated[list[Node], since(2)] = empty()


DESCRIBE_QUORUM = Api(ApiKey.DESCRIBE_QUORUM, DescribeQuorumRequest, DescribeQuorumResponse)
