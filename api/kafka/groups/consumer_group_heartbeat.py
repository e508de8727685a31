"""ConsumerGroupHeartbeat (versions 0-1) lets a member join, stay in or leave a KIP-848 group.

In such a group the coordinator assigns the partitions. Version 1 adds subscriptions by pattern, and lets members choose
their own ids (KIP-1082).
"""

import asyncio
import uuid
from functools import partial
from typing import Final

from msgspec import structs

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import DECODED_AT_ONCE, ListRule
from api.kafka.order.request_scope import one_group
from api.kafka.rights.needs import LongCheck
from api.kafka.rights.rights import Rights
from broker.groups.consumer.heartbeats import Heartbeat, Matches, is_leave, refusal_of
from broker.now_or_later import NowOrLater, result_of
from metadata.access.acls import Operation, ResourceType
from wire.errors import RefusedError
from wire.messages.consumer_group_heartbeat import (
    JOIN_EPOCH,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
)
from wire.messages.headers import RequestHeader

OWN_ID_SINCE: Final = 1


def _needs(rights: Rights, _: int, request: ConsumerGroupHeartbeatRequest) -> LongCheck | None:
    """Require READ on the group, and DESCRIBE on every topic that the member subscribes to by name.

    A pattern needs no check here, because it matches only the topics that the client may describe.
    """
    rights.require(Operation.READ, ResourceType.GROUP, request.group_id)
    names = request.subscribed_topic_names or ()
    if len(names) > DECODED_AT_ONCE:
        return LongCheck(map(partial(rights.require, Operation.DESCRIBE, ResourceType.TOPIC), names))
    for name in names:
        rights.require(Operation.DESCRIBE, ResourceType.TOPIC, name)
    return None


@kafka_api(needs=_needs, changes=one_group, lists=ListRule())
def handle(
    caller: Caller, header: RequestHeader, request: ConsumerGroupHeartbeatRequest
) -> NowOrLater[ConsumerGroupHeartbeatResponse]:
    context = caller.listener.context
    if header.api_version < OWN_ID_SINCE and request.member_epoch == JOIN_EPOCH and not request.member_id:
        request = structs.replace(request, member_id=str(uuid.uuid4()))
    beat = Heartbeat(request, header.client_id or "", f"/{caller.address}")
    try:
        if request.member_epoch < JOIN_EPOCH and is_leave(request):
            first = context.node.groups.consumer_heartbeat(beat)
            member = (request.member_id, request.instance_id)
            leaves = context.node.coordinators.leaves
            return leaves.follow_heartbeat(first, request.group_id, member, epoch=request.member_epoch)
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
