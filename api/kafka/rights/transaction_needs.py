"""The rights that the APIs for transactions need.

A producer needs WRITE on its transactional id, and rights on the topics and groups that it adds to a transaction.
Describing or listing a transaction needs DESCRIBE on its id.
"""

from msgspec import structs

from api.kafka.rights.needs import Remainder, Verdict, divide, without
from api.kafka.rights.rights import Rights
from api.kafka.transactions.add_partitions_to_txn import BROKERS_SINCE, refuse_topics
from broker.steps import keep
from metadata.access.acls import Operation, ResourceType
from wire.errors import RefusedError
from wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from wire.messages.add_partitions_to_txn import AddPartitionsToTxnRequest
from wire.messages.describe_transactions import (
    DescribedTransaction,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
)
from wire.messages.end_txn import EndTxnRequest
from wire.messages.list_transactions import ListTransactionsRequest, ListTransactionsResponse
from wire.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
)
from wire.messages.write_txn_markers import (
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopic,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)


def add_partitions_to_txn(rights: Rights, version: int, request: AddPartitionsToTxnRequest) -> Verdict:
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


def add_offsets_to_txn(rights: Rights, _: int, request: AddOffsetsToTxnRequest | TxnOffsetCommitRequest) -> None:
    """Require WRITE on the transactional id, and READ on the group."""
    rights.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id)
    rights.require(Operation.READ, ResourceType.GROUP, request.group_id)


def end_txn(rights: Rights, _: int, request: EndTxnRequest) -> None:
    """Require WRITE on the transactional id."""
    rights.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id)


def txn_offset_commit(rights: Rights, version: int, request: TxnOffsetCommitRequest) -> Verdict:
    """Require WRITE on the transactional id, and READ on the group and on each topic."""
    try:
        add_offsets_to_txn(rights, version, request)
    except RefusedError as refused:
        return TxnOffsetCommitResponse(topics=[_not_committed(topic, refused) for topic in request.topics])
    allowed, refused_topics = divide(
        request.topics, lambda topic: rights.topic_refusal(Operation.READ, topic.name, topic.topic_id)
    )
    if not refused_topics:
        return None
    return without(request, "topics", allowed, "topics", [_not_committed(*one) for one in refused_topics])


def _not_committed(topic: TxnOffsetCommitRequestTopic, refused: RefusedError) -> TxnOffsetCommitResponseTopic:
    partitions = [TxnOffsetCommitResponsePartition(one.partition_index, refused.code) for one in topic.partitions]
    return TxnOffsetCommitResponseTopic(topic.name, topic.topic_id, partitions)


# -- operators


def write_txn_markers(rights: Rights, _: int, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse | None:
    """Require either ALTER or CLUSTER_ACTION on the cluster."""
    if rights.may_see(Operation.CLUSTER_ACTION, ResourceType.CLUSTER):
        return None
    refused = rights.refusal(Operation.ALTER, ResourceType.CLUSTER)
    if refused is None:
        return None
    return WriteTxnMarkersResponse(
        [
            WritableTxnMarkerResult(marker.producer_id, [_not_marked(topic, refused) for topic in marker.topics])
            for marker in request.markers
        ]
    )


def _not_marked(topic: WritableTxnMarkerTopic, refused: RefusedError) -> WritableTxnMarkerTopicResult:
    partitions = [WritableTxnMarkerPartitionResult(index, refused.code) for index in topic.partition_indexes]
    return WritableTxnMarkerTopicResult(topic.name, partitions)


def describe_transactions(rights: Rights, _: int, request: DescribeTransactionsRequest) -> Remainder:
    """Require DESCRIBE on each transactional id. The answer leaves out the topics that the client may not describe."""
    allowed, refused = divide(
        request.transactional_ids, lambda name: rights.refusal(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, name)
    )
    refusals = [DescribedTransaction(error.code, name) for name, error in refused]

    def complete(answer: DescribeTransactionsResponse) -> DescribeTransactionsResponse:
        described = [_with_visible_topics(rights, one) for one in answer.transaction_states]
        return structs.replace(answer, transaction_states=described + refusals)

    return Remainder(structs.replace(request, transactional_ids=allowed), complete)


def _with_visible_topics(rights: Rights, transaction: DescribedTransaction) -> DescribedTransaction:
    visible = [one for one in transaction.topics if rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, one.topic)]
    return structs.replace(transaction, topics=visible)


def list_transactions(rights: Rights, _: int, request: ListTransactionsRequest) -> Remainder:
    """Remove the transactional ids that the client may not describe from the answer."""

    async def complete(answer: ListTransactionsResponse) -> ListTransactionsResponse:
        visible = await keep(
            lambda one: rights.may_see(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, one.transactional_id),
            answer.transaction_states,
        )
        return structs.replace(answer, transaction_states=visible)

    return Remainder(request, complete)
