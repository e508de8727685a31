"""DeleteShareGroupOffsets (version 0) makes a share group that has no workers forget its progress in topics.

If the group reads such a topic again, it starts where a new group would start.
"""

import asyncio

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import one_group
from api.kafka.rights.needs import for_topics
from broker.errors import OutcomeUnknownError
from metadata.access.acls import Operation
from wire.errors import ErrorCode, RefusedError
from wire.messages.delete_share_group_offsets import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse,
    RequestTopic,
    ResponseTopic,
)
from wire.messages.headers import RequestHeader
from wire.schema import NO_UUID


def _not_deleted(topic: RequestTopic, refused: RefusedError) -> ResponseTopic:
    return ResponseTopic(topic.topic_name, error_code=refused.code, error_message=refused.message)


@kafka_api(
    needs=for_topics(Operation.READ, _not_deleted, name="topic_name", answers="responses", group=Operation.DELETE),
    changes=one_group,
    lists=AtMost(CHANGES_MAX, "topics"),
)
def handle(
    caller: Caller, _: RequestHeader, request: DeleteShareGroupOffsetsRequest
) -> asyncio.Future[DeleteShareGroupOffsetsResponse]:
    return asyncio.ensure_future(_delete(caller, request))


async def _delete(caller: Caller, request: DeleteShareGroupOffsetsRequest) -> DeleteShareGroupOffsetsResponse:
    node = caller.listener.context.node
    topic_ids = {topic.topic_name: node.image.topic_ids.get(topic.topic_name, NO_UUID) for topic in request.topics}
    try:
        await node.groups.shard(request.group_id).confirm()  # S23: a successor may have the group, or more topics
        known = node.shares.coordinator.group(request.group_id).states.keys() & topic_ids.values()
        await node.shares.coordinator.delete_topics(request.group_id, known, caller.identity)
    except (RefusedError, OutcomeUnknownError) as error:
        return DeleteShareGroupOffsetsResponse(error_code=error.code, error_message=error.message)
    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "There is no offset information to delete."
    return DeleteShareGroupOffsetsResponse(
        responses=[
            ResponseTopic(name, topic_id) if topic_id in known else ResponseTopic(name, topic_id, *unknown)
            for name, topic_id in topic_ids.items()
        ]
    )
