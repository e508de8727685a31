"""The rights that Metadata needs: DESCRIBE on each topic, and CREATE if a missing topic would be created.

An answer about all topics leaves out the topics that the client may not describe. If such a topic is requested by its
id, the refusal does not reveal its name.
"""

from typing import Final

from msgspec import structs

from api.kafka.rights.needs import Remainder, divide
from api.kafka.rights.rights import Rights
from api.kafka.rights.topic_needs import creation_refusal, described_topics
from broker.steps import collect
from metadata.access.acls import Operation, ResourceType
from wire.errors import RefusedError
from wire.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic
from wire.schema import NO_UUID

IDS_SINCE: Final = 12
NO_OPERATIONS: Final = 0


def metadata(rights: Rights, version: int, request: MetadataRequest) -> Remainder:
    if request.topics is None or (version == 0 and not request.topics):
        allowed, refusals = [MetadataRequestTopic(name=name) for name in described_topics(rights)], []
    else:
        allowed, refused = divide(request.topics, lambda topic: _refusal(rights, version, request, topic))
        refusals = [_without_description(version, *one) for one in refused]

    async def complete(answer: MetadataResponse) -> MetadataResponse:
        topics = answer.topics if allowed else []  # in version 0, the handler takes an empty list for all topics
        if request.include_topic_authorized_operations:
            topics = await collect(_with_operations(rights, topic) for topic in topics)
        operations = answer.cluster_authorized_operations
        if request.include_cluster_authorized_operations:
            operations = cluster_operations(rights)
        return structs.replace(answer, topics=[*topics, *refusals], cluster_authorized_operations=operations)

    return Remainder(structs.replace(request, topics=allowed), complete)


def _is_by_id(version: int, topic: MetadataRequestTopic) -> bool:
    return version >= IDS_SINCE and topic.topic_id != NO_UUID


def _refusal(
    rights: Rights, version: int, request: MetadataRequest, topic: MetadataRequestTopic
) -> RefusedError | None:
    if _is_by_id(version, topic):
        return rights.topic_refusal(Operation.DESCRIBE, None, topic.topic_id)
    name = topic.name or ""
    refused = rights.refusal(Operation.DESCRIBE, ResourceType.TOPIC, name)
    may_create = rights.caller.listener.context.settings.creates_topics and request.allow_auto_topic_creation
    if refused is None and may_create and name not in rights.image.topic_ids:
        return creation_refusal(rights, name)
    return refused


def _without_description(version: int, topic: MetadataRequestTopic, refused: RefusedError) -> MetadataResponseTopic:
    if _is_by_id(version, topic):
        return MetadataResponseTopic(refused.code, None, topic.topic_id)
    return MetadataResponseTopic(refused.code, topic.name or "")


def _with_operations(rights: Rights, topic: MetadataResponseTopic) -> MetadataResponseTopic:
    if not topic.name:
        return topic
    return structs.replace(topic, topic_authorized_operations=rights.operations(ResourceType.TOPIC, topic.name))


def cluster_operations(rights: Rights) -> int:
    """Return the operations that the client may do on the cluster, as bits. Return none if it lacks DESCRIBE."""
    if not rights.may_see(Operation.DESCRIBE, ResourceType.CLUSTER):
        return NO_OPERATIONS
    return rights.operations(ResourceType.CLUSTER)
