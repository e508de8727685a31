"""ConsumerGroupHeartbeat 0-1: join, stay in and leave a group whose coordinator assigns the partitions (KIP-848).

1: patterns, and members choose their own ids (KIP-1082). It is listed at every metadata version, since librdkafka waits
in silence for a missing API; before version 4 the answer says what to do.
"""

import asyncio
import uuid
from typing import Final

from msgspec import structs

from api.kafka.context import Caller
from broker.groups.consumer.heartbeats import Heartbeat, Matches, refusal_of
from broker.now_or_later import NowOrLater, result_of
from metadata.versions import check_groups
from wire.errors import RefusedError
from wire.messages.consumer_group_heartbeat import (
    JOIN_EPOCH,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
)
from wire.messages.headers import RequestHeader

OWN_ID_SINCE: Final = 1


def handle(
    caller: Caller, header: RequestHeader, request: ConsumerGroupHeartbeatRequest
) -> NowOrLater[ConsumerGroupHeartbeatResponse]:
    context = caller.listener.context
    if header.api_version < OWN_ID_SINCE and request.member_epoch == JOIN_EPOCH and not request.member_id:
        request = structs.replace(request, member_id=str(uuid.uuid4()))
    beat = Heartbeat(request, header.client_id or "", f"/{caller.address}")
    try:
        check_groups(context.node.image, "group.protocol=consumer")
        if (renewed := context.node.groups.renew_consumer(beat)) is not None:
            return renewed
        stored = context.node.groups.pattern_of(request.group_id, request.member_id)
    except RefusedError as refused:
        return refusal_of(refused)
    pattern = stored if request.subscribed_topic_regex is None else request.subscribed_topic_regex
    matches = None
    if pattern and request.member_epoch >= JOIN_EPOCH:
        matches = context.pattern_matches.find(pattern, caller.identity)
    if isinstance(matches, asyncio.Future):
        return asyncio.ensure_future(_when_matched(caller, beat, matches))
    return context.node.groups.consumer_heartbeat(beat if matches is None else beat._replace(matches=matches))


async def _when_matched(
    caller: Caller, beat: Heartbeat, matching: asyncio.Future[Matches]
) -> ConsumerGroupHeartbeatResponse:
    try:
        matches = await matching
    except RefusedError as refused:
        return refusal_of(refused)
    return await result_of(caller.listener.context.node.groups.consumer_heartbeat(beat._replace(matches=matches)))
