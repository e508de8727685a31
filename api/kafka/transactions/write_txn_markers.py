"""WriteTxnMarkers 1-2: end a producer's transaction in partitions that this broker leads, without its coordinator.

2: markers of transaction version 2 must have a higher epoch than the records (KIP-1228). `kafka-transactions abort`
sends this for a hanging transaction; coordinators use `broker.transactions.calls`.
"""

import asyncio
from typing import Final

from api.kafka.context import Caller, KafkaNode
from api.kafka.leaders import NO_EPOCH, code_by_name
from api.kafka.transactions.client_checks import partition_error
from broker.transactions.calls import MarkedPartition, WriteMarkers
from broker.transactions.host import RETRIABLE
from wire.errors import ErrorCode, RefusedError
from wire.markers import Marker
from wire.messages.headers import RequestHeader
from wire.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

NEW_EPOCH_TRANSACTION_VERSION: Final = 2


def handle(
    caller: Caller, _: RequestHeader, request: WriteTxnMarkersRequest
) -> asyncio.Future[WriteTxnMarkersResponse]:
    return asyncio.ensure_future(_answer(caller.listener.context.node, request))


async def _answer(node: KafkaNode, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse:
    """One result for each producer id, since clients look them up by it."""
    by_producer: dict[int, list[WritableTxnMarkerTopicResult]] = {}
    for marker in request.markers:
        by_producer.setdefault(marker.producer_id, []).extend(await _results(node, marker))
    return WriteTxnMarkersResponse([WritableTxnMarkerResult(*one) for one in by_producer.items()])


async def _results(node: KafkaNode, marker: WritableTxnMarker) -> list[WritableTxnMarkerTopicResult]:
    image = node.image
    codes = {
        (topic.name, index): partition_error(image, topic.name, index)
        for topic in marker.topics
        for index in topic.partition_indexes
    }
    valid = [one for one, code in codes.items() if not code]
    partitions = tuple(MarkedPartition(image.topic_ids[name], index, NO_EPOCH) for name, index in valid)
    codes.update(zip(valid, await _write(node, marker, partitions), strict=True))
    return [
        WritableTxnMarkerTopicResult(
            topic.name,
            [WritableTxnMarkerPartitionResult(index, codes[topic.name, index]) for index in topic.partition_indexes],
        )
        for topic in marker.topics
    ]


async def _write(node: KafkaNode, asked: WritableTxnMarker, partitions: tuple[MarkedPartition, ...]) -> list[ErrorCode]:
    if asked.producer_id < 0 or asked.producer_epoch < 0:
        return [ErrorCode.INVALID_REQUEST] * len(partitions)
    marker = Marker(asked.producer_id, asked.producer_epoch, asked.transaction_result, asked.coordinator_epoch)
    call = WriteMarkers(marker, asked.transaction_version >= NEW_EPOCH_TRANSACTION_VERSION, partitions)
    try:
        codes = await node.participant.write_markers(call)
    except RefusedError as refused:
        return [refused.code] * len(partitions)
    # The offsets topic answers as a coordinator, but the sender looks for a leader.
    return [ErrorCode.NOT_LEADER_OR_FOLLOWER if code in RETRIABLE else code_by_name(ErrorCode(code)) for code in codes]
