"""WriteTxnMarkers (versions 1-2) ends a producer's transaction in partitions that this broker leads.

It bypasses the transaction's coordinator. `kafka-transactions abort` sends it for a hanging transaction, while Kraft's
own coordinators use `broker.transactions.calls` instead. In version 2, a marker of transaction version 2 must have a
higher epoch than the transaction's records (KIP-1228).
"""

import asyncio
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.leaders import code_by_name
from api.kafka.lists.list_rule import FEW_MAX, AtMost
from api.kafka.order.request_scope import Scope, State
from api.kafka.rights.rights import Rights
from api.kafka.transactions.client_checks import partition_error
from broker.access.audit import REQUESTER
from broker.access.changes import LISTED_MAX, log_change
from broker.node import Node
from broker.steps import Pace
from broker.transactions.calls import MarkedPartition, WriteMarkers
from broker.transactions.host import RETRIABLE
from metadata.access.acls import Operation, ResourceType
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH
from wire.markers import Marker
from wire.messages.headers import RequestHeader
from wire.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopic,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

NEW_EPOCH_TRANSACTION_VERSION: Final = 2


def _needs(rights: Rights, _: int, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse | None:
    """Require either ALTER or CLUSTER_ACTION on the cluster."""
    if rights.may_see(Operation.CLUSTER_ACTION, ResourceType.CLUSTER):
        return None
    refused = rights.refusal(Operation.ALTER, ResourceType.CLUSTER)
    if refused is None:
        return None
    return WriteTxnMarkersResponse(
        [
            WritableTxnMarkerResult(marker.producer_id, [_not_marked(topic, refused) for topic in marker.topics])
            for marker in request.markers
        ]
    )


def _scope(_: Caller, request: WriteTxnMarkersRequest) -> Scope:
    topics = (topic for marker in request.markers for topic in marker.topics)
    return Scope(State.RECORDS, frozenset((topic.name, index) for topic in topics for index in topic.partition_indexes))


@kafka_api(needs=_needs, changes=_scope, lists=AtMost(FEW_MAX, "markers.topics.partition_indexes"))
def handle(
    caller: Caller, _: RequestHeader, request: WriteTxnMarkersRequest
) -> asyncio.Future[WriteTxnMarkersResponse]:
    return asyncio.ensure_future(_answer(caller, request))


async def _answer(caller: Caller, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse:
    """Write the markers, and return one result for each producer id, because clients look the results up by that id."""
    REQUESTER.set(caller.identity)
    node = caller.listener.context.node
    by_producer: dict[int, list[WritableTxnMarkerTopicResult]] = {}
    pace = Pace()
    for marker in request.markers:
        await pace.pause_if_due()
        by_producer.setdefault(marker.producer_id, []).extend(await _results(node, marker))
    return WriteTxnMarkersResponse([WritableTxnMarkerResult(*result) for result in by_producer.items()])


async def _results(node: Node, marker: WritableTxnMarker) -> list[WritableTxnMarkerTopicResult]:
    image = node.image
    codes = {
        (topic.name, index): partition_error(image, topic.name, index)
        for topic in marker.topics
        for index in topic.partition_indexes
    }
    valid = [partition for partition, code in codes.items() if not code]
    partitions = tuple(MarkedPartition(image.topic_ids[name], index, NO_EPOCH) for name, index in valid)
    codes.update(zip(valid, await _write(node, marker, partitions), strict=True))
    _audit(marker, codes)
    return [
        WritableTxnMarkerTopicResult(
            topic.name,
            [WritableTxnMarkerPartitionResult(index, codes[topic.name, index]) for index in topic.partition_indexes],
        )
        for topic in marker.topics
    ]


async def _write(node: Node, asked: WritableTxnMarker, partitions: tuple[MarkedPartition, ...]) -> list[ErrorCode]:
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


def _audit(marker: WritableTxnMarker, codes: dict[tuple[str, int], ErrorCode]) -> None:
    """Write to the audit log who has ended a transaction without its coordinator, with one line for each outcome."""
    for outcome in sorted(set(codes.values()) - {ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}):
        partitions = [f"{name}-{index}" for (name, index), code in codes.items() if code is outcome]
        change = {
            "change": f"write {'commit' if marker.transaction_result else 'abort'} marker",
            "producer_id": marker.producer_id,
            "partitions": partitions[:LISTED_MAX],
            "count": len(partitions),
        }
        log_change(change, outcome.name if outcome else "done")


def _not_marked(topic: WritableTxnMarkerTopic, refused: RefusedError) -> WritableTxnMarkerTopicResult:
    partitions = [WritableTxnMarkerPartitionResult(index, refused.code) for index in topic.partition_indexes]
    return WritableTxnMarkerTopicResult(topic.name, partitions)
