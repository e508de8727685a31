"""EndTxn (versions 0-5) commits or aborts a transaction.

The answer is sent once the decision is durable (T2), and the markers are written afterwards. Version 2 adds
PRODUCER_FENCED, and version 3 is flexible. In version 5 the producer gets a new epoch, or a new id if its epochs are
used up (KIP-890).
"""

import asyncio
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.order.request_scope import one_transaction
from api.kafka.rights.rights import Rights
from api.kafka.transactions.client_checks import check_usable, known_code
from broker.producer import Producer
from broker.transactions.calls import EndTransaction
from metadata.access.acls import Operation, ResourceType
from wire.errors import RefusedError
from wire.messages.end_txn import EndTxnRequest, EndTxnResponse
from wire.messages.headers import RequestHeader

FENCED_SINCE: Final = 2
NEW_EPOCH_SINCE: Final = 5


def _needs(rights: Rights, _: int, request: EndTxnRequest) -> None:
    """Require WRITE on the transactional id."""
    rights.require(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, request.transactional_id)


@kafka_api(needs=_needs, changes=one_transaction)
def handle(caller: Caller, header: RequestHeader, request: EndTxnRequest) -> asyncio.Future[EndTxnResponse]:
    return asyncio.ensure_future(_end(caller, header.api_version, request))


async def _end(caller: Caller, version: int, request: EndTxnRequest) -> EndTxnResponse:
    call = EndTransaction(
        transactional_id=request.transactional_id,
        producer=Producer(request.producer_id, request.producer_epoch),
        commits=request.committed,
        raises_epoch=version >= NEW_EPOCH_SINCE,
    )
    try:
        check_usable(caller, request.transactional_id)
        producer = await caller.listener.context.node.transactions.end(call)
    except RefusedError as refused:
        return EndTxnResponse(error_code=known_code(refused, version, fenced_since=FENCED_SINCE))
    return EndTxnResponse(producer_id=producer.producer_id, producer_epoch=producer.epoch)
