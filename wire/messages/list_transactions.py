"""ListTransactions: the transactional ids that a broker coordinates, with filters (KIP-664, KIP-994, KIP-1152)."""

from typing import Annotated, ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int16, Int32, Int64, Message, Versions, empty, since

VERSIONS = Versions(0, 2, flexible_from=0)


class ListTransactionsRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    state_filters: list[str] = empty()
    producer_id_filters: list[Int64] = empty()
    duration_filter: Annotated[Int64, since(1)] = -1
    transactional_id_pattern: Annotated[str | None, since(2)] = None


class ListedTransaction(Message, frozen=True):
    transactional_id: str = ""
    producer_id: Int64 = 0
    transaction_state: str = ""


class ListTransactionsResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    unknown_state_filters: list[str] = empty()
    transaction_states: list[ListedTransaction] = empty()


LIST_TRANSACTIONS = Api(ApiKey.LIST_TRANSACTIONS, ListTransactionsRequest, ListTransactionsResponse)
