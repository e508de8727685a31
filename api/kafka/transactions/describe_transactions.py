"""DescribeTransactions (version 0) returns the state, producer and partitions of transactional ids.

This broker answers only for the ids that it coordinates.
"""

from msgspec import structs

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import Scope, State
from api.kafka.rights.needs import Remainder, divide
from api.kafka.rights.rights import Rights
from broker.node import Node
from metadata.access.acls import Operation, ResourceType
from wire.errors import RefusedError
from wire.messages.describe_transactions import (
    DescribedTransaction,
    DescribedTransactionTopic,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
)
from wire.messages.headers import RequestHeader


def _needs(rights: Rights, _: int, request: DescribeTransactionsRequest) -> Remainder:
    """Require DESCRIBE on each transactional id. The answer leaves out the topics that the client may not describe."""
    allowed, refused = divide(
        request.transactional_ids, lambda name: rights.refusal(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, name)
    )
    refusals = [DescribedTransaction(error.code, name) for name, error in refused]

    def complete(answer: DescribeTransactionsResponse) -> DescribeTransactionsResponse:
        described = [_with_visible_topics(rights, transaction) for transaction in answer.transaction_states]
        return structs.replace(answer, transaction_states=described + refusals)

    return Remainder(structs.replace(request, transactional_ids=allowed), complete)


def _scope(_: Caller, request: DescribeTransactionsRequest) -> Scope:
    return Scope(State.TRANSACTIONS, frozenset(request.transactional_ids))


@kafka_api(
    needs=_needs,
    reads=_scope,
    lists=InParts({"transactional_ids": "transaction_states"}, at_once=10, part_entries=10, drops_repeats=True),
)
def handle(caller: Caller, _: RequestHeader, request: DescribeTransactionsRequest) -> DescribeTransactionsResponse:
    node = caller.listener.context.node
    names = dict.fromkeys(request.transactional_ids)  # repeats of a large transaction would multiply the answer
    return DescribeTransactionsResponse(transaction_states=[_describe(node, name) for name in names])


def _describe(node: Node, transactional_id: str) -> DescribedTransaction:
    try:
        transaction = node.transactions.describe(transactional_id)
    except RefusedError as refused:
        return DescribedTransaction(refused.code, transactional_id)
    by_topic: dict[str, set[int]] = {}
    for partition in transaction.partitions:
        by_topic.setdefault(partition.topic, set()).add(partition.partition)
    return DescribedTransaction(
        transactional_id=transactional_id,
        transaction_state=transaction.state.label,
        transaction_timeout_ms=transaction.timeout_ms,
        transaction_start_time_ms=transaction.start_ms,
        producer_id=transaction.producer.producer_id,
        producer_epoch=transaction.producer.epoch,
        topics=[DescribedTransactionTopic(name, sorted(by_topic[name])) for name in sorted(by_topic)],
    )


def _with_visible_topics(rights: Rights, transaction: DescribedTransaction) -> DescribedTransaction:
    visible = [
        topic for topic in transaction.topics if rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, topic.topic)
    ]
    return structs.replace(transaction, topics=visible)
