"""Gives back the jobs of acquires whose responses were lost, so that these deliveries do not count (Q7).

An acquire with a `request_id` renews its locks itself, so the cluster takes its jobs for begun. The id is the number of
these locks, and is stored with them. So any later leader finds the jobs, although the worker has no receipts.
"""

import asyncio
from typing import Annotated, Final

from msgspec import Meta, Struct

from api.http.access.rights import client_rights
from api.http.protocol.errors import RETRIABLE, ApiError
from api.http.routing.context import Context
from api.http.shares.partition_calls import CALL_S
from broker.errors import OutcomeUnknownError
from broker.groups.share.state import SharedPartition
from broker.shares.calls import GiveBackRequests
from metadata.access.acls import ResourceType
from wire.errors import ErrorCode, RefusedError

TOPICS_MAX: Final = 100
Topics = Annotated[list[str], Meta(min_length=1, max_length=TOPICS_MAX)]
RequestId = Annotated[int, Meta(ge=2**48, lt=2**53)]
"""It is above every number that a leader gives a lock, and JavaScript can hold it."""


class LostRequests(Struct, forbid_unknown_fields=True):
    topics: Topics
    """The topics that the acquires have named."""
    request_ids: Annotated[list[RequestId], Meta(min_length=1, max_length=100)]
    """The `request_id` of each acquire."""


async def give_back_lost(context: Context, group_id: str, lost: LostRequests) -> None:
    """Ask all leaders of the topics at once. Raises ApiError (503) unless all of them have stored the result."""
    client_rights().check(ResourceType.TOPIC, lost.topics)
    node = context.node
    image = node.image
    if not node.groups.has_topic:
        return  # no acquire has renewed a lock
    by_leader = dict[int | None, list[SharedPartition]]()
    for topic in filter(None, map(image.topic, dict.fromkeys(lost.topics))):
        for index in range(len(topic.partitions)):
            leader = node.presumed_leader(image, topic, index)
            by_leader.setdefault(leader.broker_id if leader else None, []).append(
                SharedPartition(topic.topic_id, index)
            )

    async def failure_at(broker_id: int | None) -> str | None:
        if broker_id is None:
            return "a partition of these topics has no leader now: retry"
        call = GiveBackRequests(group_id, by_leader[broker_id], lost.request_ids)
        try:
            await node.shares.context.ask_leader(broker_id, call, CALL_S)
        except (RefusedError, OutcomeUnknownError) as error:
            return None if error.code is ErrorCode.GROUP_ID_NOT_FOUND else error.message
        return None

    if failure := next(filter(None, await asyncio.gather(*map(failure_at, by_leader))), None):
        raise ApiError(503, RETRIABLE, failure)
