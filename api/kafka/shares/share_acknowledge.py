"""ShareAcknowledge (versions 1-2) accepts, releases or rejects records that a worker has acquired.

The answer is sent once the change is stored. Session epoch -1 closes the share session. Version 2 can also renew locks,
and its answer has the duration of a lock (KIP-1222).
"""

import asyncio
from typing import TYPE_CHECKING

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.leaders import node_endpoints
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.rights.needs import for_group
from api.kafka.shares.acknowledgements import (
    Outcomes,
    acknowledge,
    error_of,
    leader_for,
    lock_ms_of,
    session_of,
    unsaved_queue,
)
from broker.groups.share.state import SharedPartition
from broker.now_or_later import NowOrLater, then
from broker.shares.sessions import CLOSE_EPOCH
from metadata.access.acls import Operation
from wire.errors import RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.share_acknowledge import (
    PartitionData,
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareAcknowledgeTopicResponse,
)

if TYPE_CHECKING:
    from uuid import UUID


@kafka_api(
    needs=for_group(Operation.READ),  # the handler checks the topic of each partition
    lists=AtMost(CHANGES_MAX, "topics.partitions.acknowledgement_batches"),
)
def handle(caller: Caller, _: RequestHeader, request: ShareAcknowledgeRequest) -> NowOrLater[ShareAcknowledgeResponse]:
    try:
        session = session_of(caller, request)
    except RefusedError as refused:
        return ShareAcknowledgeResponse(error_code=refused.code, error_message=refused.message)
    outcomes = acknowledge(caller, session, request)
    # The answer must name the duration that renewals have just got, and the setting may change before it is sent.
    lock_ms = lock_ms_of(caller, session.group_id)
    if request.share_session_epoch == CLOSE_EPOCH:
        caller.listener.context.share_sessions.close(session)
    if (queue := unsaved_queue(outcomes)) is None:
        return _response(caller, request, outcomes, lock_ms)
    saved: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    queue.writer.call_when_saved(lambda: None if saved.done() else saved.set_result(None))
    # The response is built outside of the writer's task, in which a bug would stop the node (L11).
    return then(saved, lambda _: _response(caller, request, outcomes, lock_ms))


def _response(
    caller: Caller, request: ShareAcknowledgeRequest, outcomes: Outcomes, lock_ms: int
) -> ShareAcknowledgeResponse:
    by_topic: dict[UUID, list[PartitionData]] = {}
    leaders = []
    for topic in request.topics:
        found = by_topic.setdefault(topic.topic_id, [])
        for requested in topic.partitions:
            partition = SharedPartition(topic.topic_id, requested.partition_index)
            if (error := error_of(outcomes.get(partition))) is None:
                found.append(PartitionData(requested.partition_index))
            else:
                leaders.append(leader := leader_for(caller, partition, error))
                found.append(PartitionData(requested.partition_index, error.code, error.message, leader))
    return ShareAcknowledgeResponse(
        acquisition_lock_timeout_ms=lock_ms,
        responses=[ShareAcknowledgeTopicResponse(topic_id, found) for topic_id, found in by_topic.items()],
        node_endpoints=node_endpoints(caller.listener, leaders) if leaders else [],
    )
