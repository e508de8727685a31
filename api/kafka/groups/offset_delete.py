"""OffsetDelete (version 0) deletes a group's committed offsets for topics that the group does not read (KIP-496).

A topic to which a member is subscribed gets GROUP_SUBSCRIBED_TO_TOPIC. The answer is sent once the deletion is in the
coordinator's log.
"""

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import one_group
from api.kafka.rights.needs import for_topics
from broker.groups.offsets import ChangeResult, TopicPartition
from broker.now_or_later import NowOrLater, then
from metadata.access.acls import Operation
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteRequestTopic,
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)


def _not_forgotten(topic: OffsetDeleteRequestTopic, refused: RefusedError) -> OffsetDeleteResponseTopic:
    partitions = [
        OffsetDeleteResponsePartition(partition.partition_index, refused.code) for partition in topic.partitions
    ]
    return OffsetDeleteResponseTopic(topic.name, partitions)


@kafka_api(
    needs=for_topics(Operation.READ, _not_forgotten, group=Operation.DELETE),
    changes=one_group,
    lists=InParts({"topics.partitions": "topics.partitions"}, part_entries=1_000),
)
def handle(caller: Caller, _: RequestHeader, request: OffsetDeleteRequest) -> NowOrLater[OffsetDeleteResponse]:
    node = caller.listener.context.node
    partitions = [
        TopicPartition(topic.name, partition.partition_index)
        for topic in request.topics
        for partition in topic.partitions
        if _exists(node.image, topic.name, partition.partition_index)
    ]
    answer = node.groups.delete_offsets(request.group_id, partitions, caller.identity)
    return then(answer, lambda codes: _response(request, codes))


def _exists(image: Image, name: str, partition: int) -> bool:
    topic = image.topic(name)
    return topic is not None and 0 <= partition < len(topic.partitions)


def _response(request: OffsetDeleteRequest, codes: ChangeResult) -> OffsetDeleteResponse:
    if isinstance(codes, ErrorCode):
        return OffsetDeleteResponse(error_code=codes)

    def result(name: str, index: int) -> OffsetDeleteResponsePartition:
        code = codes.get(TopicPartition(name, index), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        return OffsetDeleteResponsePartition(index, code)

    topics = [
        OffsetDeleteResponseTopic(
            topic.name, [result(topic.name, partition.partition_index) for partition in topic.partitions]
        )
        for topic in request.topics
    ]
    return OffsetDeleteResponse(topics=topics)
