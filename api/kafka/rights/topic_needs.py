"""The rights that the APIs for topics need: DESCRIBE to see a topic, and CREATE, ALTER or DELETE to change it.

CREATE or DELETE on the cluster gives that right for all topics. An answer about all topics leaves out the topics that
the client may not describe.
"""

from typing import Final

from msgspec import structs

from api.kafka.rights.needs import Remainder, divide, topics, without
from api.kafka.rights.rights import Rights
from broker.steps import collect
from metadata.access.acls import Operation, ResourceType
from wire.errors import ErrorCode, RefusedError
from wire.messages.create_partitions import CreatePartitionsTopic, CreatePartitionsTopicResult
from wire.messages.create_topics import CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse
from wire.messages.delete_topics import DeletableTopicResult, DeleteTopicsRequest, DeleteTopicState
from wire.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponseTopic,
    TopicRequest,
)
from wire.schema import NO_UUID

REFUSED: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED
DELETED_BY_ID_SINCE: Final = 6


def create_topics(rights: Rights, _: int, request: CreateTopicsRequest) -> Remainder:
    """Require CREATE for each topic. The answer shows a topic's settings only if the client has DESCRIBE_CONFIGS."""
    allowed, refused = divide(request.topics, lambda topic: creation_refusal(rights, topic.name))
    refusals = [
        CreatableTopicResult(topic.name, error_code=error.code, error_message=error.message) for topic, error in refused
    ]

    async def complete(answer: CreateTopicsResponse) -> CreateTopicsResponse:
        return structs.replace(
            answer, topics=[*await collect(_with_configs(rights, one) for one in answer.topics), *refusals]
        )

    return Remainder(structs.replace(request, topics=allowed), complete)


def creation_refusal(rights: Rights, name: str) -> RefusedError | None:
    """Return None if the client has CREATE on the cluster or on this topic, or else the refusal."""
    if rights.may_see(Operation.CREATE, ResourceType.CLUSTER):
        return None
    return rights.refusal(Operation.CREATE, ResourceType.TOPIC, name)


def _with_configs(rights: Rights, topic: CreatableTopicResult) -> CreatableTopicResult:
    if topic.error_code or rights.may_see(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, topic.name):
        return topic
    return structs.replace(topic, topic_config_error_code=REFUSED, num_partitions=-1, replication_factor=-1, configs=[])


def _not_extended(topic: CreatePartitionsTopic, refused: RefusedError) -> CreatePartitionsTopicResult:
    return CreatePartitionsTopicResult(topic.name, refused.code, refused.message)


create_partitions: Final = topics(Operation.ALTER, _not_extended, answers="results")


def delete_topics(rights: Rights, version: int, request: DeleteTopicsRequest) -> Remainder | None:
    """Require DELETE on the cluster or on each topic.

    If a topic that is given by id is refused, the answer shows its name only if the client may describe it.
    """
    if rights.may_see(Operation.DELETE, ResourceType.CLUSTER):
        return None
    if version < DELETED_BY_ID_SINCE:
        names, refused_names = divide(
            request.topic_names, lambda name: rights.refusal(Operation.DELETE, ResourceType.TOPIC, name)
        )
        refusals = [DeletableTopicResult(name, NO_UUID, error.code, error.message) for name, error in refused_names]
        return without(request, "topic_names", names, "responses", refusals)
    allowed, refused = divide(
        request.topics, lambda topic: rights.topic_refusal(Operation.DELETE, topic.name, topic.topic_id)
    )
    return without(request, "topics", allowed, "responses", [_not_deleted(rights, *one) for one in refused])


def _not_deleted(rights: Rights, topic: DeleteTopicState, refused: RefusedError) -> DeletableTopicResult:
    name = topic.name
    if name is None and (known := rights.image.topics.get(topic.topic_id)) is not None:
        name = known.name if rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, known.name) else None
    return DeletableTopicResult(name, topic.topic_id, refused.code, refused.message)


# -- description


def describe_topic_partitions(
    rights: Rights, _: int, request: DescribeTopicPartitionsRequest
) -> Remainder | DescribeTopicPartitionsResponse:
    """Require DESCRIBE on each topic, and put the operations that the client may do on it into the answer."""
    if request.topics:
        allowed, refused = divide(
            request.topics, lambda topic: rights.refusal(Operation.DESCRIBE, ResourceType.TOPIC, topic.name)
        )
    else:
        allowed, refused = [TopicRequest(name) for name in described_topics(rights)], []
    start = "" if request.cursor is None else request.cursor.topic_name
    refusals = [
        DescribeTopicPartitionsResponseTopic(error.code, topic.name) for topic, error in refused if topic.name >= start
    ]
    if not allowed:  # the handler would take an empty list for all topics
        return DescribeTopicPartitionsResponse(topics=refusals)

    async def complete(answer: DescribeTopicPartitionsResponse) -> DescribeTopicPartitionsResponse:
        return structs.replace(
            answer, topics=[*await collect(_with_operations(rights, one) for one in answer.topics), *refusals]
        )

    return Remainder(structs.replace(request, topics=allowed), complete)


def _with_operations(
    rights: Rights, topic: DescribeTopicPartitionsResponseTopic
) -> DescribeTopicPartitionsResponseTopic:
    assert topic.name is not None
    return structs.replace(topic, topic_authorized_operations=rights.operations(ResourceType.TOPIC, topic.name))


def described_topics(rights: Rights) -> list[str]:
    """Return the names of all topics that the client may describe."""
    return [name for name in rights.image.topic_ids if rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, name)]
