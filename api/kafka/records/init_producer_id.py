"""InitProducerId (versions 0-5) gives an idempotent or transactional producer its id and epoch (KIP-98).

A request with a transactional id fences the earlier producers with that id, and first aborts their open transaction
(T4). Version 2 is flexible. From version 3 on a producer can send its current id (KIP-360), but as in Kafka it gets a
new id if it has no transactional id. Version 4 adds PRODUCER_FENCED.
"""

import asyncio
from typing import Final

from api.kafka.context import Caller
from api.kafka.transactions.client_checks import check_usable, known_code
from broker.now_or_later import NowOrLater
from broker.producer import Producer
from broker.transactions.calls import InitProducer
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse

NONE: Final = -1
FENCED_SINCE: Final = 4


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
