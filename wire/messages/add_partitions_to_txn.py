"""AddPartitionsToTxn: add partitions to a transaction.

From version 4 on, a request can name several transactions, and can ask only to verify that the partitions are already
part of them (KIP-890).
"""

from typing import Annotated, ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int16, Int32, Int64, Message, Versions, empty, since, until

VERSIONS = Versions(0, 5, flexible_from=3)


class AddPartitionsToTxnTopic(Message, frozen=True):
    name: str = ""
    partitions: list[Int32] = empty()


class AddPartitionsToTxnTransaction(Message, frozen=True):
    transactional_id: str = ""
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    verify_only: bool = False
    topics: list[AddPartitionsToTxnTopic] = empty()


class AddPartitionsToTxnRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    transactions: Annotated[list[AddPartitionsToTxnTransaction], since(4)] = empty()
    v3_and_below_transactional_id: Annotated[str, until(3)] = ""
    v3_and_below_producer_id: Annotated[Int64, until(3)] = 0
    v3_and_below_producer_epoch: Annotated[Int16, until(3)] = 0
    v3_and_below_topics: Annotated[list[AddPartitionsToTxnTopic], until(3)] = empty()


class AddPartitionsToTxnPartitionResult(Message, frozen=True):
    partition_index: Int32 = 0
    partition_error_code: Int16 = 0


class AddPartitionsToTxnTopicResult(Message, frozen=True):
    name: str = ""
    results_by_partition: list[AddPartitionsToTxnPartitionResult] = empty()


class AddPartitionsToTxnResult(Message, frozen=True):
    transactional_id: str = ""
    topic_results: list[AddPartitionsToTxnTopicResult] = empty()


class AddPartitionsToTxnResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Annotated[Int16, since(4)] = 0
    results_by_transaction: Annotated[list[AddPartitionsToTxnResult], since(4)] = empty()
    results_by_topic_v3_and_below: Annotated[list[AddPartitionsToTxnTopicResult], until(3)] = empty()


ADD_PARTITIONS_TO_TXN = Api(ApiKey.ADD_PARTITIONS_TO_TXN, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse)
