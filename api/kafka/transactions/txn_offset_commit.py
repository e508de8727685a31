"""TxnOffsetCommit 0-5: store offsets of a group that take effect when the transaction commits (T5).

2: leader epochs. 3: flexible; the member and its generation (KIP-447). 4: TRANSACTION_ABORTABLE. 5: needs no
AddOffsetsToTxn (KIP-890). Each partition has its own code; unknown ones do not prevent the others.
"""

import asyncio
from collections.abc import Mapping
from typing import Final

from api.kafka.context import Caller
from api.kafka.transactions.client_checks import check_usable, has_partition
from broker.groups.offsets import Codes, CommittedOffset, OffsetsToCommit, TopicPartition
from broker.producer import Producer
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
)

LOADING_SINCE: Final = 2
"""Older clients fail on COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296)."""
ABORTABLE_SINCE: Final = 4
ADDS_SINCE: Final = 5


def handle(
    caller: Caller, header: RequestHeader, request: TxnOffsetCommitRequest
) -> asyncio.Future[TxnOffsetCommitResponse]:
    return asyncio.ensure_future(_answer(caller, header.api_version, request))


async def _answer(caller: Caller, version: int, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse:
    image = caller.listener.context.node.image
    offsets = {
        TopicPartition(topic.name, one.partition_index): CommittedOffset(
            one.committed_offset, one.committed_leader_epoch, one.committed_metadata or ""
        )
        for topic in request.topics
        for one in topic.partitions
        if has_partition(image, topic.name, one.partition_index)
    }
    codes = await _commit(caller, version, request, offsets) if offsets else {}

    def result(name: str, index: int) -> TxnOffsetCommitResponsePartition:
        code = codes.get(TopicPartition(name, index), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        return TxnOffsetCommitResponsePartition(index, _known_code(code, version))

    return TxnOffsetCommitResponse(
        topics=[
            TxnOffsetCommitResponseTopic(
                topic.name, [result(topic.name, one.partition_index) for one in topic.partitions]
            )
            for topic in request.topics
        ]
    )


async def _commit(
    caller: Caller, version: int, request: TxnOffsetCommitRequest, offsets: Mapping[TopicPartition, CommittedOffset]
) -> Codes:
    if not request.group_id:
        return dict.fromkeys(offsets, ErrorCode.INVALID_GROUP_ID)
    producer = Producer(request.producer_id, request.producer_epoch)
    commit = OffsetsToCommit(
        request.group_id, request.member_id, request.group_instance_id, request.generation_id, offsets
    )
    node = caller.listener.context.node
    topic_ids = {one.topic: node.image.topic_ids[one.topic] for one in offsets}

    def check_topics() -> None:
        """Refuse if a topic was deleted during the verification: a new one of its name would get the offset (S17)."""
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
        case ErrorCode.GROUP_ID_NOT_FOUND | ErrorCode.STALE_MEMBER_EPOCH:
            return ErrorCode.ILLEGAL_GENERATION
        case ErrorCode.TRANSACTION_ABORTABLE if version < ABORTABLE_SINCE:
            return ErrorCode.INVALID_TXN_STATE
        case ErrorCode.COORDINATOR_LOAD_IN_PROGRESS if version < LOADING_SINCE:
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
    return code
