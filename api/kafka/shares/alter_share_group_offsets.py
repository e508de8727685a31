"""AlterShareGroupOffsets (version 0) makes a share group that has no workers start again at other offsets.

A group that does not exist is created with these offsets. An offset beyond either end of a log becomes that end.
"""

import asyncio

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import one_group
from api.kafka.rights.needs import for_topics
from broker.errors import OutcomeUnknownError
from broker.groups.share.state import SharedPartition
from metadata.access.acls import Operation
from wire.errors import ErrorCode, RefusedError
from wire.messages.alter_share_group_offsets import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsResponse,
    RequestTopic,
    ResponsePartition,
    ResponseTopic,
)
from wire.messages.headers import RequestHeader
from wire.schema import NO_UUID


def _not_altered(topic: RequestTopic, refused: RefusedError) -> ResponseTopic:
    partitions = [
        ResponsePartition(partition.partition_index, refused.code, refused.message) for partition in topic.partitions
    ]
    return ResponseTopic(topic.topic_name, partitions=partitions)


@kafka_api(
    needs=for_topics(Operation.READ, _not_altered, name="topic_name", answers="responses", group=Operation.READ),
    changes=one_group,
    lists=AtMost(CHANGES_MAX, "topics.partitions"),
)
def handle(
    caller: Caller, _: RequestHeader, request: AlterShareGroupOffsetsRequest
) -> asyncio.Future[AlterShareGroupOffsetsResponse]:
    return asyncio.ensure_future(_alter(caller, request))


async def _alter(caller: Caller, request: AlterShareGroupOffsetsRequest) -> AlterShareGroupOffsetsResponse:
    node = caller.listener.context.node
    image = node.image
    offsets = {}
    responses = []
    for topic in request.topics:
        topic_id = image.topic_ids.get(topic.topic_name, NO_UUID)
        partitions = []
        for partition in topic.partitions:
            index = partition.partition_index
            if image.partition(topic_id, index) is None:
                partitions.append(ResponsePartition(index, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "it does not exist"))
            elif partition.start_offset < 0:
                partitions.append(ResponsePartition(index, ErrorCode.INVALID_REQUEST, "the offset is negative"))
            else:
                offsets[SharedPartition(topic_id, index)] = partition.start_offset
                partitions.append(ResponsePartition(index))
        responses.append(ResponseTopic(topic.topic_name, topic_id, partitions))
    try:
        if not request.group_id:
            return AlterShareGroupOffsetsResponse(error_code=ErrorCode.INVALID_GROUP_ID)
        if offsets:
            await node.shares.coordinator.reset(request.group_id, offsets, caller.identity)
    except (RefusedError, OutcomeUnknownError) as error:
        return AlterShareGroupOffsetsResponse(error_code=error.code, error_message=error.message)
    return AlterShareGroupOffsetsResponse(responses=responses)
