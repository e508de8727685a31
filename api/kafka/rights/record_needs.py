"""The rights that the APIs for records need: WRITE to produce, READ to fetch, and DESCRIBE to look up offsets."""

from collections.abc import Callable
from typing import Final, NoReturn

from api.kafka.records.produce import NoAnswerError
from api.kafka.rights.needs import Remainder, Verdict, divide, topics, without
from api.kafka.rights.rights import Rights
from broker.access.allowed_topics import TopicKey
from broker.replication.replica import ACKS_NONE
from metadata.access.acls import Operation, ResourceType
from wire.errors import RefusedError
from wire.messages.delete_records import DeleteRecordsPartitionResult, DeleteRecordsTopic, DeleteRecordsTopicResult
from wire.messages.describe_producers import (
    DescribeProducersPartitionResult,
    DescribeProducersTopic,
    DescribeProducersTopicResult,
)
from wire.messages.fetch import FetchableTopicResponse, FetchRequest, FetchResponse, PartitionData
from wire.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from wire.messages.list_offsets import ListOffsetsPartitionResponse, ListOffsetsTopic, ListOffsetsTopicResponse
from wire.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartitionResult,
    OffsetForLeaderTopic,
    OffsetForLeaderTopicResult,
)
from wire.messages.produce import (
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)

NONE: Final = -1


def produce(rights: Rights, _: int, request: ProduceRequest) -> Verdict:
    """Require WRITE on each topic, and on the transactional id if the request has one."""
    if request.transactional_id is not None:
        refused = rights.refusal(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id)
        if refused is not None:
            if request.acks == ACKS_NONE:
                raise NoAnswerError(refused.message)
            return ProduceResponse([_not_written(topic, refused) for topic in request.topic_data])
    written = rights.caller.listener.context.written_topics.of(rights.caller.identity)
    for topic in request.topic_data:
        if (topic.name or topic.topic_id.int) not in written:
            return _produce_asking(rights, request, written)
    return None


def _produce_asking(rights: Rights, request: ProduceRequest, written: set[TopicKey]) -> Remainder | None:
    """Check the topics against the ACLs, and add the allowed topics to `written`, the cache that saves this check."""
    allowed, refusals = divide(
        request.topic_data, lambda topic: rights.topic_refusal(Operation.WRITE, topic.name, topic.topic_id)
    )
    written.update(topic.name or topic.topic_id.int for topic in allowed)
    if not refusals:
        return None
    rest = without(request, "topic_data", allowed, "responses", [_not_written(*one) for one in refusals])
    return rest if request.acks != ACKS_NONE else Remainder(rest.request, _closing(refusals[0][1]))


def _closing(refused: RefusedError) -> Callable[[object], NoReturn]:
    """Return a `complete` function that closes the connection, because acks=0 has no answer to carry the refusal."""

    def complete(_: object) -> NoReturn:
        raise NoAnswerError(refused.message)

    return complete


def _not_written(topic: TopicProduceData, refused: RefusedError) -> TopicProduceResponse:
    partitions = [
        PartitionProduceResponse(one.index, refused.code, base_offset=NONE, error_message=refused.message)
        for one in topic.partition_data
    ]
    return TopicProduceResponse(topic.name, topic.topic_id, partitions)


def fetch(rights: Rights, _: int, request: FetchRequest) -> FetchResponse | None:
    """Require CLUSTER_ACTION of a follower. A consumer's READ on each topic is checked later, by `ReadRights`.

    `ReadRights` checks at each read. Before metadata version 2 followers need no right, because the cluster has no
    secret with which they could prove who they are.
    """
    if max(request.replica_id, request.replica_state.replica_id) < 0 or not rights.image.access.secret:
        return None
    refused = rights.refusal(Operation.CLUSTER_ACTION, ResourceType.CLUSTER)
    if refused is None:
        return None
    topics = [
        FetchableTopicResponse(
            topic.topic,
            topic.topic_id,
            [PartitionData(one.partition, refused.code, high_watermark=NONE) for one in topic.partitions],
        )
        for topic in request.topics
    ]
    return FetchResponse(error_code=refused.code, responses=topics)  # old versions have no top-level error code


def init_producer_id(rights: Rights, _: int, request: InitProducerIdRequest) -> InitProducerIdResponse | None:
    """Require WRITE on the transactional id.

    A producer without a transactional id needs IDEMPOTENT_WRITE on the cluster, or WRITE on any topic (KIP-679).
    """
    if request.transactional_id is not None:
        refused = rights.refusal(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id)
    elif rights.may_on_any(Operation.WRITE, ResourceType.TOPIC):
        refused = None
    else:
        refused = rights.refusal(Operation.IDEMPOTENT_WRITE, ResourceType.CLUSTER)
    return None if refused is None else InitProducerIdResponse(error_code=refused.code, producer_epoch=NONE)


def offset_for_leader_epoch(rights: Rights, version: int, request: OffsetForLeaderEpochRequest) -> Verdict:
    """Require DESCRIBE on each topic, unless the client has CLUSTER_ACTION on the cluster, as followers do."""
    if rights.may_see(Operation.CLUSTER_ACTION, ResourceType.CLUSTER):
        return None
    return _epochs_of_topics(rights, version, request)


def _no_epochs(topic: OffsetForLeaderTopic, refused: RefusedError) -> OffsetForLeaderTopicResult:
    partitions = [OffsetForLeaderPartitionResult(refused.code, one.partition) for one in topic.partitions]
    return OffsetForLeaderTopicResult(topic.topic, partitions)


def _no_offsets(topic: ListOffsetsTopic, refused: RefusedError) -> ListOffsetsTopicResponse:
    partitions = [ListOffsetsPartitionResponse(one.partition_index, refused.code) for one in topic.partitions]
    return ListOffsetsTopicResponse(topic.name, partitions)


def _not_deleted(topic: DeleteRecordsTopic, refused: RefusedError) -> DeleteRecordsTopicResult:
    partitions = [DeleteRecordsPartitionResult(one.partition_index, NONE, refused.code) for one in topic.partitions]
    return DeleteRecordsTopicResult(topic.name, partitions)


def _no_producers(topic: DescribeProducersTopic, refused: RefusedError) -> DescribeProducersTopicResult:
    partitions = [
        DescribeProducersPartitionResult(index, refused.code, refused.message) for index in topic.partition_indexes
    ]
    return DescribeProducersTopicResult(topic.name, partitions)


_epochs_of_topics: Final = topics(Operation.DESCRIBE, _no_epochs, name="topic")
list_offsets: Final = topics(Operation.DESCRIBE, _no_offsets)
delete_records: Final = topics(Operation.DELETE, _not_deleted)
describe_producers: Final = topics(Operation.READ, _no_producers)
