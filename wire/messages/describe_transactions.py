"""DescribeTransactions: the state, producer and partitions of transactional ids (KIP-664)."""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int16, Int32, Int64, Message, Versions, empty

VERSIONS = Versions(0, 0, flexible_from=0)


class DescribeTransactionsRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    transactional_ids: list[str] = empty()


class DescribedTransactionTopic(Message, frozen=True):
    topic: str = ""
    partitions: list[Int32] = empty()


class DescribedTransaction(Message, frozen=True):
    error_code: Int16 = 0
    transactional_id: str = ""
    transaction_state: str = ""
    transaction_timeout_ms: Int32 = 0
    transaction_start_time_ms: Int64 = 0
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    topics: list[DescribedTransactionTopic] = empty()


class DescribeTransactionsResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    transaction_states: list[DescribedTransaction] = empty()


DESCRIBE_TRANSACTIONS = Api(ApiKey.DESCRIBE_TRANSACTIONS, DescribeTransactionsRequest, DescribeTransactionsResponse)
