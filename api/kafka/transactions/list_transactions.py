"""ListTransactions (versions 0-2) lists the transactional ids that this broker coordinates.

The client can filter by state and by producer id. Version 1 can select the transactions that have run for longer than a
duration (KIP-994), and version 2 the ids that match a pattern (KIP-1152). While a partition is being loaded, the answer
is COORDINATOR_LOAD_IN_PROGRESS, because an incomplete list would mislead.
"""

import asyncio
from typing import Final

from msgspec import structs

from api.kafka.context import Caller, KafkaContext
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import all_transactions
from api.kafka.patterns import matching_names
from api.kafka.rights.needs import Remainder
from api.kafka.rights.rights import Rights
from broker.node import Node
from broker.steps import collect, keep
from broker.transactions.transaction import State, Transaction
from metadata.access.acls import Operation, ResourceType
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.list_transactions import ListedTransaction, ListTransactionsRequest, ListTransactionsResponse

LABELS: Final = {state: state.label for state in State}
KNOWN_STATES: Final = frozenset({*LABELS.values(), "PrepareEpochFence"})
"""The states that a filter may name. PrepareEpochFence exists only in Kafka, on the way to PrepareAbort."""


def _needs(rights: Rights, _: int, request: ListTransactionsRequest) -> Remainder:
    """Remove the transactional ids that the client may not describe from the answer."""

    async def complete(answer: ListTransactionsResponse) -> ListTransactionsResponse:
        visible = await keep(
            lambda transaction: rights.may_see(
                Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, transaction.transactional_id
            ),
            answer.transaction_states,
        )
        return structs.replace(answer, transaction_states=visible)

    return Remainder(request, complete)


@kafka_api(
    needs=_needs,
    reads=all_transactions,
    lists=AtMost(CHANGES_MAX, "state_filters", "producer_id_filters"),
    one_at_a_time=True,
)
def handle(
    caller: Caller, _: RequestHeader, request: ListTransactionsRequest
) -> asyncio.Future[ListTransactionsResponse]:
    return asyncio.ensure_future(_list(caller.listener.context, request))


async def _list(context: KafkaContext, request: ListTransactionsRequest) -> ListTransactionsResponse:
    try:
        found = await _select(context.node, request)
        if request.transactional_id_pattern:
            names = await matching_names(
                request.transactional_id_pattern, (transaction.transactional_id for transaction in found)
            )
            found = [transaction for transaction in found if transaction.transactional_id in names]
    except RefusedError as refused:
        if refused.code is ErrorCode.INVALID_REGULAR_EXPRESSION:  # the answer has no message
            context.refusals.log_once("pattern refused", reason=refused.message)
        return ListTransactionsResponse(error_code=refused.code)
    unknown = sorted(set(request.state_filters) - KNOWN_STATES)
    return ListTransactionsResponse(unknown_state_filters=unknown, transaction_states=found)


async def _select(node: Node, request: ListTransactionsRequest) -> list[ListedTransaction]:
    """Return the transactional ids that pass the request's filters for state, producer id and duration.

    As in Kafka, an id that has no transaction passes every filter for a duration.
    """
    states = set(request.state_filters)
    producer_ids = set(request.producer_id_filters)
    now_ms = node.clock.wall_ms()

    def is_selected(transaction: Transaction) -> bool:
        return (
            (not states or LABELS[transaction.state] in states)
            and (not producer_ids or transaction.producer.producer_id in producer_ids)
            and (request.duration_filter < 0 or now_ms - transaction.start_ms > request.duration_filter)
        )

    selected = await keep(is_selected, node.transactions.transactions())
    return await collect(
        ListedTransaction(transaction.transactional_id, transaction.producer.producer_id, LABELS[transaction.state])
        for transaction in selected
    )
