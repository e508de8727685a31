"""TxnOffsetCommit (versions 0-6) stores offsets of a group that take effect when the transaction commits (T5).

Each partition has its own error code, so an unknown partition does not prevent the other commits.

Later versions add leader epochs (2), the flexible encoding and the member with its generation (3, KIP-447), and
TRANSACTION_ABORTABLE (4). From version 5 on, no AddOffsetsToTxn is needed first (KIP-890). Version 6 uses topic ids,
and gets STALE_MEMBER_EPOCH instead of ILLEGAL_GENERATION (KIP-1319).
"""

import asyncio
from collections.abc import Mapping
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import Scope, State
from api.kafka.rights.needs import AuthorizationResult, divide, without
from api.kafka.rights.rights import Rights
from api.kafka.transactions.client_checks import check_usable, has_partition
from broker.groups.offsets import Codes, CommittedOffset, OffsetsToCommit, TopicPartition
from broker.producer import Producer
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
)

LOADING_SINCE: Final = 2
"""The first version that may get COORDINATOR_LOAD_IN_PROGRESS. Older clients fail on that code (KAFKA-7296)."""
ABORTABLE_SINCE: Final = 4
ADDS_SINCE: Final = 5
IDS_SINCE: Final = 6


def _needs(rights: Rights, _: int, request: TxnOffsetCommitRequest) -> AuthorizationResult:
    """Require WRITE on the transactional id, and READ on the group and on each topic."""
    try:
        rights.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id)
        rights.require(Operation.READ, ResourceType.GROUP, request.group_id)
    except RefusedError as refused:
        return TxnOffsetCommitResponse(topics=[_not_committed(topic, refused) for topic in request.topics])
    allowed, refused_topics = divide(
        request.topics, lambda topic: rights.topic_refusal(Operation.READ, topic.name, topic.topic_id)
    )
    if not refused_topics:
        return None
    return without(request, "topics", allowed, "topics", [_not_committed(*refusal) for refusal in refused_topics])


def _scope(_: Caller, request: TxnOffsetCommitRequest) -> Scope:
    return Scope(State.GROUPS, frozenset((request.group_id,)), request.transactional_id)


@kafka_api(needs=_needs, changes=_scope, lists=InParts({"topics.partitions": "topics.partitions"}, part_entries=1_000))
def handle(
    caller: Caller, header: RequestHeader, request: TxnOffsetCommitRequest
) -> asyncio.Future[TxnOffsetCommitResponse]:
    return asyncio.ensure_future(_answer(caller, header.api_version, request))


async def _answer(caller: Caller, version: int, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse:
    image = caller.listener.context.node.image
    names = [_name_of(image, topic, version) for topic in request.topics]
    offsets = {
        TopicPartition(name, partition.partition_index): CommittedOffset(
            partition.committed_offset, partition.committed_leader_epoch, partition.committed_metadata or ""
        )
        for topic, name in zip(request.topics, names, strict=True)
        for partition in topic.partitions
        if name is not None and has_partition(image, name, partition.partition_index)
    }
    codes = await _commit(caller, version, request, offsets) if offsets else {}

    def result(name: str | None, index: int) -> TxnOffsetCommitResponsePartition:
        if name is None:
            return TxnOffsetCommitResponsePartition(index, ErrorCode.UNKNOWN_TOPIC_ID)
        code = codes.get(TopicPartition(name, index), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        return TxnOffsetCommitResponsePartition(index, _known_code(code, version))

    return TxnOffsetCommitResponse(
        topics=[
            TxnOffsetCommitResponseTopic(
                topic.name, topic.topic_id, [result(name, partition.partition_index) for partition in topic.partitions]
            )
            for topic, name in zip(request.topics, names, strict=True)
        ]
    )


def _name_of(image: Image, topic: TxnOffsetCommitRequestTopic, version: int) -> str | None:
    """Return the name of a topic of the request, or None if the request gives an id that no topic has."""
    if version < IDS_SINCE:
        return topic.name
    known = image.topics.get(topic.topic_id)
    return None if known is None else known.name


async def _commit(
    caller: Caller, version: int, request: TxnOffsetCommitRequest, offsets: Mapping[TopicPartition, CommittedOffset]
) -> Codes:
    if not request.group_id:
        return dict.fromkeys(offsets, ErrorCode.INVALID_GROUP_ID)
    producer = Producer(request.producer_id, request.producer_epoch)
    commit = OffsetsToCommit(
        request.group_id, request.member_id, request.group_instance_id, request.generation_id_or_member_epoch, offsets
    )
    node = caller.listener.context.node
    topic_ids = {partition.topic: node.image.topic_ids[partition.topic] for partition in offsets}

    def check_topics() -> None:
        """Raise RefusedError if a topic was deleted while the transaction was being verified.

        Otherwise a new topic with the same name would get the old topic's offset (S17).
        """
        if any(node.image.topic_ids.get(name) != topic_id for name, topic_id in topic_ids.items()):
            raise RefusedError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "a topic was deleted meanwhile")

    try:
        check_usable(caller, request.transactional_id)
        return await node.participant.commit_offsets(
            request.transactional_id, producer, commit, adds=version >= ADDS_SINCE, precondition=check_topics
        )
    except RefusedError as refused:
        return dict.fromkeys(offsets, refused.code)


def _known_code(code: ErrorCode, version: int) -> ErrorCode:
    match code:
        case ErrorCode.GROUP_ID_NOT_FOUND | ErrorCode.STALE_MEMBER_EPOCH if version < IDS_SINCE:
            return ErrorCode.ILLEGAL_GENERATION
        case ErrorCode.TRANSACTION_ABORTABLE if version < ABORTABLE_SINCE:
            return ErrorCode.INVALID_TXN_STATE
        case ErrorCode.COORDINATOR_LOAD_IN_PROGRESS if version < LOADING_SINCE:
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
    return code


def _not_committed(topic: TxnOffsetCommitRequestTopic, refused: RefusedError) -> TxnOffsetCommitResponseTopic:
    partitions = [
        TxnOffsetCommitResponsePartition(partition.partition_index, refused.code) for partition in topic.partitions
    ]
    return TxnOffsetCommitResponseTopic(topic.name, topic.topic_id, partitions)
