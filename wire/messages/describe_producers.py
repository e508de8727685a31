"""DescribeProducers: the idempotent producers that partitions remember (KIP-664)."""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int16, Int32, Int64, Message, Versions, empty

VERSIONS = Versions(0, 0, flexible_from=0)


class DescribeProducersTopic(Message, frozen=True):
    name: str = ""
    partition_indexes: list[Int32] = empty()


class DescribeProducersRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    topics: list[DescribeProducersTopic] = empty()


class ActiveProducer(Message, frozen=True):
    """The state of one producer in a partition. Kafka's schema calls this struct ProducerState.

    `current_txn_start_offset` is -1 if the producer has no open transaction.
    """

    producer_id: Int64 = 0
    producer_epoch: Int32 = 0
    last_sequence: Int32 = -1
    last_timestamp: Int64 = -1
    coordinator_epoch: Int32 = 0
    current_txn_start_offset: Int64 = -1


class DescribeProducersPartitionResult(Message, frozen=True):
    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = None
    active_producers: list[ActiveProducer] = empty()


class DescribeProducersTopicResult(Message, frozen=True):
    name: str = ""
    partitions: list[DescribeProducersPartitionResult] = empty()


class DescribeProducersResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    topics: list[DescribeProducersTopicResult] = empty()


DESCRIBE_PRODUCERS = Api(ApiKey.DESCRIBE_PRODUCERS, DescribeProducersRequest, DescribeProducersResponse)
