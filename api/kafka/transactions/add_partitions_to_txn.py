"""AddPartitionsToTxn (versions 0-5) adds all of the named partitions to a transaction, or none of them.

The first such request begins the transaction. Version 2 adds PRODUCER_FENCED, and version 3 is flexible. Versions 4 and
later are for brokers: they can name many transactions and internal topics, and can verify that partitions belong to a
transaction without adding them (KIP-890).
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import Scope, State
from api.kafka.rights.needs import AuthorizationResult, divide
from api.kafka.rights.rights import Rights
from api.kafka.transactions.client_checks import check_usable, known_code, partition_error
from broker.producer import Producer
from broker.steps import Pace
from broker.transactions.calls import AddPartitions
from broker.transactions.transaction import TransactionPartition
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image
from metadata.topic_names import INTERNAL_TOPICS, is_internal
from wire.errors import ErrorCode, RefusedError
from wire.messages.add_partitions_to_txn import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
)
from wire.messages.headers import RequestHeader

FENCED_SINCE: Final = 2
BROKERS_SINCE: Final = 4

Results = list[AddPartitionsToTxnTopicResult]


def _needs(rights: Rights, version: int, request: AddPartitionsToTxnRequest) -> AuthorizationResult:
    """Require WRITE on the transactional id and on every topic. If one right is missing, no partition is added.

    The versions that are meant for brokers require CLUSTER_ACTION on the cluster instead.
    """
    if version >= BROKERS_SINCE:
        rights.require(Operation.CLUSTER_ACTION, ResourceType.CLUSTER)
        return None
    of_id = rights.refusal(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.v3_and_below_transactional_id)
    _, refused = divide(
        request.v3_and_below_topics, lambda topic: of_id or rights.topic_refusal(Operation.WRITE, topic.name)
    )
    if of_id is None and not refused:
        return None
    return refuse_topics(rights.image, request, {topic.name: error.code for topic, error in refused})


def _scope(_: Caller, request: AddPartitionsToTxnRequest) -> Scope:
    names = (
        request.v3_and_below_transactional_id,
        *(transaction.transactional_id for transaction in request.transactions),
    )
    return Scope(State.TRANSACTIONS, frozenset(filter(None, names)))


@kafka_api(
    needs=_needs,
    changes=_scope,
    lists=AtMost(CHANGES_MAX, "v3_and_below_topics.partitions", "transactions.topics.partitions"),
)
def handle(
    caller: Caller, header: RequestHeader, request: AddPartitionsToTxnRequest
) -> asyncio.Future[AddPartitionsToTxnResponse]:
    answer = _answer_broker if header.api_version >= BROKERS_SINCE else _answer_client
    return asyncio.ensure_future(answer(caller, header.api_version, request))


def refuse_topics(
    image: Image, request: AddPartitionsToTxnRequest, codes: Mapping[str, ErrorCode]
) -> AddPartitionsToTxnResponse:
    """Return the answer to a client's request in which the topics in `codes` are refused, so that nothing is added."""
    return AddPartitionsToTxnResponse(
        results_by_topic_v3_and_below=_not_added(image, request.v3_and_below_topics, codes)
    )


async def _answer_client(
    caller: Caller, version: int, request: AddPartitionsToTxnRequest
) -> AddPartitionsToTxnResponse:
    image = caller.listener.context.node.image
    names = (topic.name for topic in request.v3_and_below_topics)
    if internal := [
        name for name in names if name in INTERNAL_TOPICS or ((topic := image.topic(name)) and is_internal(topic))
    ]:
        return refuse_topics(image, request, dict.fromkeys(internal, ErrorCode.TOPIC_AUTHORIZATION_FAILED))
    transaction = AddPartitionsToTxnTransaction(
        request.v3_and_below_transactional_id,
        request.v3_and_below_producer_id,
        request.v3_and_below_producer_epoch,
        topics=request.v3_and_below_topics,
    )
    return AddPartitionsToTxnResponse(results_by_topic_v3_and_below=await _add(caller, version, transaction))


async def _answer_broker(
    caller: Caller, version: int, request: AddPartitionsToTxnRequest
) -> AddPartitionsToTxnResponse:
    results = []
    pace = Pace()
    for transaction in request.transactions:
        results.append(AddPartitionsToTxnResult(transaction.transactional_id, await _add(caller, version, transaction)))
        await pace.pause_if_due()
    return AddPartitionsToTxnResponse(results_by_transaction=results)


async def _add(caller: Caller, version: int, transaction: AddPartitionsToTxnTransaction) -> Results:
    node = caller.listener.context.node
    image = node.image
    topics = transaction.topics
    named = dict.fromkeys((topic.name, index) for topic in topics for index in topic.partitions)
    if any(partition_error(image, *partition) for partition in named):
        return _not_added(image, topics, {})
    call = AddPartitions(
        transaction.transactional_id,
        Producer(transaction.producer_id, transaction.producer_epoch),
        tuple(TransactionPartition(name, index, image.topic_ids[name]) for name, index in named),
        verify_only=transaction.verify_only,
    )
    try:
        check_usable(caller, transaction.transactional_id)
        membership = await node.transactions.add_partitions(call)
    except RefusedError as refused:
        code = known_code(refused, version, fenced_since=FENCED_SINCE)
        return _results(topics, lambda *_: code)
    missing = {(partition.topic, partition.partition) for partition in membership.missing}
    return _results(
        topics, lambda *partition: ErrorCode.TRANSACTION_ABORTABLE if partition in missing else ErrorCode.NONE
    )


def _not_added(image: Image, topics: list[AddPartitionsToTxnTopic], codes: Mapping[str, ErrorCode]) -> Results:
    def code(name: str, index: int) -> ErrorCode:
        return codes.get(name) or partition_error(image, name, index) or ErrorCode.OPERATION_NOT_ATTEMPTED

    return _results(topics, code)


def _results(topics: list[AddPartitionsToTxnTopic], code: Callable[[str, int], ErrorCode]) -> Results:
    return [
        AddPartitionsToTxnTopicResult(
            topic.name,
            [AddPartitionsToTxnPartitionResult(index, code(topic.name, index)) for index in topic.partitions],
        )
        for topic in topics
    ]
