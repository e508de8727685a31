"""InitProducerId (versions 0-5) gives an idempotent or transactional producer its id and epoch (KIP-98).

A request with a transactional id fences the earlier producers with that id, and first aborts their open transaction
(T4). Version 2 is flexible. From version 3 on a producer can send its current id (KIP-360), but as in Kafka it gets a
new id if it has no transactional id. Version 4 adds PRODUCER_FENCED.
"""

import asyncio
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.order.request_scope import one_transaction
from api.kafka.rights.rights import Rights
from api.kafka.transactions.client_checks import check_usable, known_code
from broker.now_or_later import NowOrLater
from broker.producer import Producer
from broker.transactions.calls import InitProducer
from metadata.access.acls import Operation, ResourceType
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse

NONE: Final = -1
FENCED_SINCE: Final = 4


def _needs(rights: Rights, _: int, request: InitProducerIdRequest) -> InitProducerIdResponse | None:
    """Require WRITE on the transactional id.

    A producer without a transactional id needs IDEMPOTENT_WRITE on the cluster, or WRITE on any topic (KIP-679).
    """
    if request.transactional_id is not None:
        refused = rights.refusal(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id)
    elif rights.may_on_any(Operation.WRITE, ResourceType.TOPIC):
        refused = None
    else:
        refused = rights.refusal(Operation.IDEMPOTENT_WRITE, ResourceType.CLUSTER)
    return None if refused is None else InitProducerIdResponse(error_code=refused.code, producer_epoch=NONE)


@kafka_api(needs=_needs, changes=one_transaction)
def handle(caller: Caller, header: RequestHeader, request: InitProducerIdRequest) -> NowOrLater[InitProducerIdResponse]:
    if request.transactional_id == "" or (request.producer_id == NONE) != (request.producer_epoch == NONE):
        return InitProducerIdResponse(error_code=ErrorCode.INVALID_REQUEST, producer_epoch=NONE)
    return asyncio.ensure_future(_answer(caller, header.api_version, request))


async def _answer(caller: Caller, version: int, request: InitProducerIdRequest) -> InitProducerIdResponse:
    try:
        producer = await _initialize(caller, request)
    except RefusedError as refused:
        code = known_code(refused, version, fenced_since=FENCED_SINCE)
        return InitProducerIdResponse(error_code=code, producer_epoch=NONE)
    return InitProducerIdResponse(producer_id=producer.producer_id, producer_epoch=producer.epoch)


async def _initialize(caller: Caller, request: InitProducerIdRequest) -> Producer:
    node = caller.listener.context.node
    if request.transactional_id is None:
        return await node.producer_ids.allocate()
    check_usable(caller, request.transactional_id)
    expected = None if request.producer_id == NONE else Producer(request.producer_id, request.producer_epoch)
    call = InitProducer(request.transactional_id, request.transaction_timeout_ms, expected)
    return (await node.transactions.init_producer(call)).producer
