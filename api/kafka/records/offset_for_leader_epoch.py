"""OffsetForLeaderEpoch (versions 2-4) returns the offset at which a leader epoch ends.

Consumers use it to detect a truncation (KIP-320). Followers get the same information from Fetch (KIP-595). Version 2
adds the client's current leader epoch, version 3 adds the replica id, and version 4 is flexible.
"""

import asyncio

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.leaders import code_by_name, led_replica, topic_by_name
from api.kafka.lists.in_parts import InParts
from api.kafka.rights.needs import AuthorizationResult, for_topics
from api.kafka.rights.rights import Rights
from broker.now_or_later import NowOrLater, then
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
    doubts: dict[tuple[str, int], asyncio.Future[bool]] = {}
    topics = [
        OffsetForLeaderTopicResult(
            topic.topic, [_end_offset(caller, image, topic.topic, asked, doubts) for asked in topic.partitions]
        )
        for topic in request.topics
    ]

    def when_confirmed(_: object) -> OffsetForLeaderEpochResponse:
        for topic in topics:
            for position, answer in enumerate(topic.partitions):
                if (doubt := doubts.get((topic.topic, answer.partition))) is not None and not doubt.result():
                    refusal = OffsetForLeaderPartitionResult(ErrorCode.NOT_LEADER_OR_FOLLOWER, answer.partition)
                    topic.partitions[position] = refusal
        return OffsetForLeaderEpochResponse(topics=topics)

    if doubts:
        return then(asyncio.gather(*doubts.values()), when_confirmed)
    return OffsetForLeaderEpochResponse(topics=topics)


def _end_offset(
    caller: Caller,
    image: Image,
    name: str,
    asked: OffsetForLeaderPartition,
    doubts: dict[tuple[str, int], asyncio.Future[bool]],
) -> OffsetForLeaderPartitionResult:
    """Return the result for one partition.

    If the result may be sent only after this broker has confirmed that it still leads, add that confirmation to
    `doubts`.
    """
    try:
        topic = topic_by_name(image, name)
        replica = led_replica(caller, topic, asked.partition, current_leader_epoch=asked.current_leader_epoch)
        end = replica.end_offset_for_epoch(asked.leader_epoch)
        epoch = end.epoch
        end_offset = end.end_offset
    except RefusedError as refused:
        return OffsetForLeaderPartitionResult(code_by_name(refused.code), asked.partition)
    # S23: a replaced leader has all committed records of its own epoch and of earlier ones, so only its answer for a
    # later epoch could make a consumer believe in a truncation.
    if asked.leader_epoch > replica.leader_epoch and (confirmation := replica.confirmation()) is not None:
        doubts[name, asked.partition] = confirmation
    return OffsetForLeaderPartitionResult(0, asked.partition, epoch, end_offset)


def _no_epochs(topic: OffsetForLeaderTopic, refused: RefusedError) -> OffsetForLeaderTopicResult:
    partitions = [OffsetForLeaderPartitionResult(refused.code, partition.partition) for partition in topic.partitions]
    return OffsetForLeaderTopicResult(topic.topic, partitions)
