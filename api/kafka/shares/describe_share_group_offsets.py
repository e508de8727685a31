"""DescribeShareGroupOffsets (versions 0-1) returns the first unfinished offset of share groups in each partition.

As in Kafka, an unknown group is not an error but has no offsets. Version 1 adds the lag (KIP-1226), which is -1 while
the partition's leader does not answer. `kraft mirror` also asks for the whole states, in a tagged field.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from msgspec import msgpack, structs

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import all_groups
from api.kafka.rights.needs import Remainder, divide
from api.kafka.rights.rights import Rights
from archive.group_offsets import GroupOffset
from broker.steps import collect
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError
from wire.messages.describe_share_group_offsets import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
    RequestGroup,
    RequestTopic,
    ResponseGroup,
    ResponsePartition,
    ResponseTopic,
)
from wire.messages.headers import RequestHeader
from wire.schema import NO_UUID

if TYPE_CHECKING:
    from broker.shares.partition_view import PartitionView

UNKNOWN: Final = -1


def _needs(rights: Rights, _: int, request: DescribeShareGroupOffsetsRequest) -> Remainder:
    """Require DESCRIBE on each group and on each topic.

    A forbidden topic gets an error if the request names it, and is left out if the request asks for all topics.
    """
    allowed, refused = divide(
        request.groups, lambda group: rights.refusal(Operation.DESCRIBE, ResourceType.GROUP, group.group_id)
    )
    refusals = [ResponseGroup(group.group_id, [], error.code, error.message) for group, error in refused]

    def named(topic: ResponseTopic) -> ResponseTopic:
        if (error := rights.refusal(Operation.DESCRIBE, ResourceType.TOPIC, topic.topic_name)) is None:
            return topic
        failure = -1, -1, -1, error.code, error.message
        partitions = [ResponsePartition(partition.partition_index, *failure) for partition in topic.partitions]
        return ResponseTopic(topic.topic_name, partitions=partitions)

    def checked(asked: RequestGroup, group: ResponseGroup) -> ResponseGroup:
        if asked.topics is not None:
            return structs.replace(group, topics=[named(topic) for topic in group.topics])
        seen = [
            topic for topic in group.topics if rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, topic.topic_name)
        ]
        return structs.replace(group, topics=seen)

    def complete(answer: DescribeShareGroupOffsetsResponse) -> DescribeShareGroupOffsetsResponse:
        return structs.replace(answer, groups=[*map(checked, allowed, answer.groups), *refusals])

    return Remainder(structs.replace(request, groups=allowed), complete)


@kafka_api(
    needs=_needs,
    reads=all_groups,
    lists=InParts(
        {"groups.topics.partitions": "groups.topics.partitions"}, at_once=4, part_entries=2_000, drops_repeats=True
    ),
)
def handle(
    caller: Caller, _: RequestHeader, request: DescribeShareGroupOffsetsRequest
) -> asyncio.Future[DescribeShareGroupOffsetsResponse]:
    return asyncio.ensure_future(_describe_all(caller, request))


async def _describe_all(caller: Caller, request: DescribeShareGroupOffsetsRequest) -> DescribeShareGroupOffsetsResponse:
    return DescribeShareGroupOffsetsResponse(groups=[await _describe(caller, group) for group in request.groups])


async def _describe(caller: Caller, asked: RequestGroup) -> ResponseGroup:
    node = caller.listener.context.node
    views = []
    states = {}
    try:
        views = await node.shares.coordinator.inspect(asked.group_id)
        if asked.wants_states:
            copies = node.shares.coordinator.group(asked.group_id).copies()
            states = dict(await collect(_encoded(Rights(caller), asked.group_id, copy) for copy in copies))
    except RefusedError as refused:
        if refused.code is not ErrorCode.GROUP_ID_NOT_FOUND:
            return ResponseGroup(asked.group_id, [], refused.code, refused.message)
    by_topic: dict[str, dict[int, PartitionView]] = {}
    for view in views:
        if view.is_started:
            by_topic.setdefault(view.state.topic_name, {})[view.partition.partition] = view
    topics = asked.topics
    if topics is None:
        topics = [RequestTopic(name, list(found)) for name, found in by_topic.items()]
    return ResponseGroup(
        asked.group_id, [_topic(node.image, topic, by_topic.get(topic.topic_name, {}), states) for topic in topics]
    )


def _encoded(rights: Rights, group_id: str, copy: GroupOffset) -> tuple[tuple[str, int], bytes]:
    """Return a partition and its state. Only a client that may reset the group gets the key of its seals (Q6)."""
    may_read_group = rights.may_see(Operation.READ, ResourceType.GROUP, group_id)
    if not (may_read_group and rights.may_see(Operation.READ, ResourceType.TOPIC, copy.topic)):
        copy = copy.without_secrets()
    return (copy.topic, copy.partition), msgpack.encode(copy.queue)


def _topic(
    image: Image, asked: RequestTopic, views: "dict[int, PartitionView]", states: dict[tuple[str, int], bytes]
) -> ResponseTopic:
    partitions = []
    for index in asked.partitions:
        if (view := views.get(index)) is None:
            partitions.append(ResponsePartition(index, UNKNOWN, UNKNOWN, UNKNOWN))
        else:
            lag = UNKNOWN if view.progress is None else view.progress.lag
            state = states.get((asked.topic_name, index), b"")
            partitions.append(ResponsePartition(index, view.start_offset, view.state.leader_epoch, lag, state=state))
    return ResponseTopic(asked.topic_name, image.topic_ids.get(asked.topic_name, NO_UUID), partitions)
