"""AlterShareGroupOffsets (version 0) makes a share group that has no workers start again at other offsets.

A group that does not exist is created with these offsets. An offset beyond either end of a log becomes that end.
"""

import asyncio

from api.kafka.context import Caller
from broker.errors import OutcomeUnknownError
from broker.groups.share.state import SharedPartition
from metadata.versions import check_groups
from wire.errors import ErrorCode, RefusedError
from wire.messages.alter_share_group_offsets import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsResponse,
    ResponsePartition,
    ResponseTopic,
)
from wire.messages.headers import RequestHeader
from wire.schema import NO_UUID


def handle(
    caller: Caller, _: RequestHeader, request: AlterShareGroupOffsetsRequest
) -> asyncio.Future[AlterShareGroupOffsetsResponse]:
    return asyncio.ensure_future(_alter(caller, request))


async def _alter(caller: Caller, request: AlterShareGroupOffsetsRequest) -> AlterShareGroupOffsetsResponse:
    node = caller.listener.context.node
    image, offsets, responses = node.image, {}, []
    for topic in request.topics:
        topic_id, partitions = image.topic_ids.get(topic.topic_name, NO_UUID), []
        for one in topic.partitions:
            index = one.partition_index
            if image.partition(topic_id, index) is None:
                partitions.append(ResponsePartition(index, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "it does not exist"))
            elif one.start_offset < 0:
                partitions.append(ResponsePartition(index, ErrorCode.INVALID_REQUEST, "the offset is negative"))
            else:
                offsets[SharedPartition(topic_id, index)] = one.start_offset
                partitions.append(ResponsePartition(index))
        responses.append(ResponseTopic(topic.topic_name, topic_id, partitions))
    try:
        check_groups(image, "a share group")
        if not request.group_id:
            return AlterShareGroupOffsetsResponse(error_code=ErrorCode.INVALID_GROUP_ID)
        if offsets:
            await node.shares.coordinator.reset(request.group_id, offsets, caller.identity)
    except (RefusedError, OutcomeUnknownError) as error:
        return AlterShareGroupOffsetsResponse(error_code=error.code, error_message=error.message)
    return AlterShareGroupOffsetsResponse(responses=responses)
