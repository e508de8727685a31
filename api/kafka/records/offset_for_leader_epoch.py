"""OffsetForLeaderEpoch (versions 2-4) returns the offset at which a leader epoch ends.

Consumers use it to detect a truncation (KIP-320). Followers get the same information from Fetch (KIP-595). Version 2
adds the client's current leader epoch, version 3 adds the replica id, and version 4 is flexible.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from msgspec.structs import replace

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.leaders import code_by_name, led_replica, topic_by_name
from api.kafka.lists.in_parts import InParts
from api.kafka.rights.needs import AuthorizationResult, for_topics
from api.kafka.rights.rights import Rights
from broker.now_or_later import NowOrLater
from broker.replication.epoch_search import skip_hole
from broker.replication.replica import Replica
from broker.steps import Pace
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderPartitionResult,
    OffsetForLeaderTopic,
    OffsetForLeaderTopicResult,
)

_Step = Callable[[OffsetForLeaderPartitionResult], Awaitable[OffsetForLeaderPartitionResult]]


def _needs(rights: Rights, version: int, request: OffsetForLeaderEpochRequest) -> AuthorizationResult:
    """Require DESCRIBE on each topic, unless the client has CLUSTER_ACTION on the cluster, as followers do."""
    if rights.may_see(Operation.CLUSTER_ACTION, ResourceType.CLUSTER):
        return None
    return for_topics(Operation.DESCRIBE, _no_epochs, name="topic")(rights, version, request)


@kafka_api(needs=_needs, lists=InParts({"topics.partitions": "topics.partitions"}))
def handle(
    caller: Caller, _: RequestHeader, request: OffsetForLeaderEpochRequest
) -> NowOrLater[OffsetForLeaderEpochResponse]:
    image = caller.listener.context.node.image
    topics = []
    steps: list[tuple[list[OffsetForLeaderPartitionResult], int, _Step]] = []
    for topic in request.topics:
        results: list[OffsetForLeaderPartitionResult] = []
        for asked in topic.partitions:
            result, step = _end_offset(caller, image, topic.topic, asked)
            if step is not None:
                steps.append((results, len(results), step))
            results.append(result)
        topics.append(OffsetForLeaderTopicResult(topic.topic, results))
    response = OffsetForLeaderEpochResponse(topics=topics)

    async def complete() -> OffsetForLeaderEpochResponse:
        pace = Pace()
        for results, position, step in steps:
            results[position] = await step(results[position])
            await pace.pause_if_due()
        return response

    return asyncio.ensure_future(complete()) if steps else response


def _end_offset(
    caller: Caller, image: Image, name: str, asked: OffsetForLeaderPartition
) -> tuple[OffsetForLeaderPartitionResult, _Step | None]:
    """Return the result for one partition, and the step that must complete it before it is sent, if any."""
    try:
        topic = topic_by_name(image, name)
        replica = led_replica(caller, topic, asked.partition, current_leader_epoch=asked.current_leader_epoch)
        end = replica.end_offset_for_epoch(asked.leader_epoch)
    except RefusedError as refused:
        return OffsetForLeaderPartitionResult(code_by_name(refused.code), asked.partition), None
    result = OffsetForLeaderPartitionResult(0, asked.partition, end.epoch, end.end_offset)
    # S23: a replaced leader has all committed records of its own epoch and of earlier ones, so only its answer for a
    # later epoch could make a consumer believe in a truncation.
    if asked.leader_epoch > replica.leader_epoch and (confirmation := replica.confirmation()) is not None:
        return result, partial(_once_confirmed, confirmation)
    if replica.log.may_have_holes and 0 <= end.end_offset < replica.log.log_end_offset:
        return result, partial(_after_hole, replica)
    return result, None


async def _once_confirmed(
    confirmation: asyncio.Future[bool], result: OffsetForLeaderPartitionResult
) -> OffsetForLeaderPartitionResult:
    if await confirmation:
        return result
    return OffsetForLeaderPartitionResult(ErrorCode.NOT_LEADER_OR_FOLLOWER, result.partition)


async def _after_hole(replica: Replica, result: OffsetForLeaderPartitionResult) -> OffsetForLeaderPartitionResult:
    """Let the epoch end where the log continues, because the client may have read what compaction has removed."""
    try:
        return replace(result, end_offset=await skip_hole(replica, result.end_offset))
    except RefusedError as refused:
        return OffsetForLeaderPartitionResult(refused.code, result.partition)


def _no_epochs(topic: OffsetForLeaderTopic, refused: RefusedError) -> OffsetForLeaderTopicResult:
    partitions = [OffsetForLeaderPartitionResult(refused.code, partition.partition) for partition in topic.partitions]
    return OffsetForLeaderTopicResult(topic.topic, partitions)
