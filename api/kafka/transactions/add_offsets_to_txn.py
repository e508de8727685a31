"""AddOffsetsToTxn (versions 0-4) adds the partition that stores a group's offsets to a transaction.

It creates the offsets topic if necessary, because a producer looks for the group's coordinator only afterwards. Version
2 adds PRODUCER_FENCED, and version 3 is flexible.
"""

import asyncio
from typing import Final

from api.kafka.context import Caller, is_librdkafka
from api.kafka.declaration import kafka_api
from api.kafka.order.request_scope import one_transaction
from api.kafka.rights.rights import Rights
from api.kafka.transactions.client_checks import check_usable, known_code
from broker.groups.host import OFFSETS_TOPIC
from broker.node import Node
from broker.producer import Producer
from broker.transactions.calls import AddPartitions
from broker.transactions.transaction import TransactionPartition
from metadata.access.acls import Operation, ResourceType
from wire.errors import RefusedError
from wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest, AddOffsetsToTxnResponse
from wire.messages.headers import RequestHeader

FENCED_SINCE: Final = 2


def _needs(rights: Rights, _: int, request: AddOffsetsToTxnRequest) -> None:
    """Require WRITE on the transactional id, and READ on the group."""
    rights.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id)
    rights.require(Operation.READ, ResourceType.GROUP, request.group_id)


@kafka_api(needs=_needs, changes=one_transaction)
def handle(
    caller: Caller, header: RequestHeader, request: AddOffsetsToTxnRequest
) -> asyncio.Future[AddOffsetsToTxnResponse]:
    return asyncio.ensure_future(_add(caller, header.api_version, request))


async def _add(caller: Caller, version: int, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse:
    node = caller.listener.context.node
    producer = Producer(request.producer_id, request.producer_epoch)
    try:
        check_usable(caller, request.transactional_id)
        partition = await _offsets_partition(node, request.group_id)
        await node.transactions.add_partitions(AddPartitions(request.transactional_id, producer, (partition,)))
    except RefusedError as refused:
        return AddOffsetsToTxnResponse(error_code=known_code(refused, version, fenced_since=FENCED_SINCE))
    if is_librdkafka(caller):
        caller.listener.context.stalled_producers.on_offsets_added(request.transactional_id, partition, caller.drain)
    return AddOffsetsToTxnResponse()


async def _offsets_partition(node: Node, group_id: str) -> TransactionPartition:
    if not node.groups.has_topic:
        await node.groups.make_topic()
    partition = node.groups.partition_of(group_id)
    assert partition is not None, "the topic exists"
    return TransactionPartition(OFFSETS_TOPIC, partition, node.image.topic_ids[OFFSETS_TOPIC])
