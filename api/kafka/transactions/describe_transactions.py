"""DescribeTransactions (version 0) returns the state, producer and partitions of transactional ids.

This broker answers only for the ids that it coordinates.
"""

from api.kafka.context import Caller
from broker.node import Node
from metadata.versions import check_transactions
from wire.errors import RefusedError
from wire.messages.describe_transactions import (
    DescribedTransaction,
    DescribedTransactionTopic,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
)
from wire.messages.headers import RequestHeader


def handle(caller: Caller, _: RequestHeader, request: DescribeTransactionsRequest) -> DescribeTransactionsResponse:
    node = caller.listener.context.node
    names = dict.fromkeys(request.transactional_ids)  # repeats of a large transaction would multiply the answer
    return DescribeTransactionsResponse(transaction_states=[_describe(node, name) for name in names])


def _describe(node: Node, transactional_id: str) -> DescribedTransaction:
    try:
        check_transactions(node.image)
        transaction = node.transactions.describe(transactional_id)
    except RefusedError as refused:
        return DescribedTransaction(refused.code, transactional_id)
    by_topic: dict[str, set[int]] = {}
    for one in transaction.partitions:
        by_topic.setdefault(one.topic, set()).add(one.partition)
    return DescribedTransaction(
        transactional_id=transactional_id,
        transaction_state=transaction.state.label,
        transaction_timeout_ms=transaction.timeout_ms,
        transaction_start_time_ms=transaction.start_ms,
        producer_id=transaction.producer.producer_id,
        producer_epoch=transaction.producer.epoch,
        topics=[DescribedTransactionTopic(name, sorted(by_topic[name])) for name in sorted(by_topic)],
    )
