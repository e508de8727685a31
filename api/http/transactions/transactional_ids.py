"""The routes under `/transactions`: list and describe transactional ids, and abort one through its coordinator."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Annotated, Final, Literal
from urllib.parse import quote

from aiohttp import web
from msgspec import UNSET, Meta, UnsetType

from api.http.access.needs import NamedIn, Need
from api.http.access.rights import client_rights
from api.http.protocol.answers import Answer, Listing, Resource
from api.http.protocol.errors import EXISTS, NOT_FOUND, RETRIABLE, ApiError, Outcome
from api.http.protocol.query import AnyText, Query
from api.http.routing.consequences import (
    always,
    clients_stop,
    loss_now,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.overload import limit_fan_out
from api.http.routing.path_templates import CLUSTER
from api.http.routing.paths import path_text
from api.http.routing.resources import Links, next_path
from api.http.routing.route import SecondCopy
from api.http.topics.partition_resources import condition_of
from broker.access.changes import audited
from broker.errors import OutcomeUnknownError
from broker.node import Node
from broker.transactions import host
from broker.transactions.calls import AbortTransaction, AwaitEnd
from broker.transactions.search import Entry, Selection
from broker.transactions.transaction import ENDING, NO_TIME, State, TransactionPartition
from broker.transactions.transitions import check_start
from metadata.access.acls import Operation, ResourceType
from wire.errors import ErrorCode, RefusedError

PATH: Final = "/transactions"
PAGE_MAX: Final = 1_000
END_WAIT_MS: Final = 2_000
StateName = Literal["open", "Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"]
_STATES: Final[dict[str | None, frozenset[State]]] = {
    None: frozenset(State),
    "open": ENDING | {State.ONGOING},
    **{state.label: frozenset({state}) for state in State},
}
TRANSACTION: Final = CLUSTER + "/transactions/{transactional_id}"


class AbortQuery(Query):
    start_timestamp: int | None = None
    """Abort only the transaction with this `start_timestamp`, and never a later one. A retry is then safe."""


class TransactionQuery(Query):
    state: StateName | None = None
    """List only ids in this state. `open` stands for `Ongoing`, `PrepareCommit` and `PrepareAbort`."""
    contains: str | None = None
    """Only ids that contain this text, ignoring case."""
    limit: Annotated[int, Meta(ge=1, le=PAGE_MAX)] = PAGE_MAX
    """How many ids a page has at most."""
    after: AnyText | None = None
    """The id after which the page begins. The link in `metadata.next` of the previous page sets it."""


class TransactionPartitionData(Answer):
    topic_name: str
    partition_id: int
    leader_id: int | None
    problem: str | None
    """Why the transaction's marker can't be written to this partition now, or null if it can."""


class TransactionData(Resource, tag="KraftTransaction"):
    """A transactional id with its current or last transaction."""

    transactional_id: str
    state: str
    """`Empty`, `Ongoing`, `PrepareCommit`, `PrepareAbort`, `CompleteCommit` or `CompleteAbort`."""
    coordinator_id: int
    producer_id: int
    producer_epoch: int
    timeout_ms: int
    open_ms: int | None
    """How many ms the transaction has been open, by the wall clock. Null if no transaction is open."""
    start_timestamp: int | None
    """When the current or last transaction began, in ms since 1970. Null if the producer has begun none."""
    update_timestamp: int
    partitions_count: int
    partitions: list[TransactionPartitionData] | UnsetType = UNSET
    """The transaction's partitions, in the topics that the client may describe.

    Lists of transactions omit this field.
    """


class TransactionDataList(Listing, tag="KraftTransactionList"):
    data: list[TransactionData]
    total_count: int = 0
    """How many ids match the query, on all pages together."""
    unanswered: list[str] = []  # noqa: RUF012 - msgspec copies it
    """Which coordinators could not be asked, and why. Their transactional ids are missing from the list."""


@contextmanager
def transaction_errors() -> Iterator[None]:
    """Turn the refusals "transactional id not found" and "invalid transaction state" in the block into 404 and 409."""
    try:
        yield
    except RefusedError as refused:
        if refused.code is ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:
            raise ApiError(404, NOT_FOUND, f"{refused.message}: check its name; idle ones expire") from None
        if refused.code is ErrorCode.INVALID_TXN_STATE:
            raise ApiError(409, EXISTS, refused.message) from None
        raise


@route(
    "GET",
    CLUSTER + "/transactions",
    "listKraftTransactions",
    wrapper=limit_fan_out,
    needs=(Need(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID, NamedIn.ANSWER),),
)
async def list_transactions(request: web.Request, context: Context, query: TransactionQuery) -> TransactionDataList:
    """List transactional ids with their states, in pages."""
    links = Links(request)
    selection = Selection(
        client=client_rights().identity,
        must_be_named=client_rights().must_be_named,
        states=_STATES[query.state],
        contains=query.contains or "",
        after=query.after or "",
        limit=query.limit,
    )
    found = await context.node.coordinators.transaction_search.page(selection)
    following = None if found.next_after is None else next_path(PATH, request, found.next_after)
    data = [_resource(links, entry, context.node.clock.wall_ms()) for entry in found.entries]
    page = links.list_of(TransactionDataList, PATH, data, following=following)
    page.total_count = found.total_count
    page.unanswered = list(_by_reason(found.unanswered))
    return page


@route("GET", TRANSACTION, "getKraftTransaction", needs=(Need(Operation.DESCRIBE, ResourceType.TRANSACTIONAL_ID),))
async def get_transaction(request: web.Request) -> TransactionData:
    """Show a transactional id with the partitions of its transaction."""
    return _with_partitions(request, await _find(request))


ABORTED_RECORDS: Final = loss_now("Readers of committed records will skip the records of the transaction.")
_FENCED_PRODUCER: Final = clients_stop(
    "If its producer still runs, it is fenced: it gets a fatal error, and must be restarted."
)


@route(
    "POST",
    TRANSACTION + "/abort",
    "abortKraftTransaction",
    needs=(Need(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, or_on_cluster=Operation.ALTER),),
    second_copy=SecondCopy.RECOGNIZED_BY_ID,
    consequences=always(ABORTED_RECORDS, _FENCED_PRODUCER),
    errors={409: "The transaction is committed or not the one that was meant, or none has begun."},
)
async def abort_transaction(request: web.Request, context: Context, query: AbortQuery) -> TransactionData:
    """Abort the ongoing transaction, as its timeout would.

    The state `PrepareAbort` means that the abort is decided, but some markers are not yet written.
    """
    found = await _find(request)
    transactions = context.node.transactions
    name = found.transaction.transactional_id
    try:
        with transaction_errors(), audited({"change": "abort transaction", "name": name}):
            check_start(found.transaction, query.start_timestamp)
            call = AbortTransaction(name, query.start_timestamp)
            aborted = await transactions.call_coordinator(name, call)
    except RefusedError as refused:
        if refused.code in host.RETRIABLE:  # S15: the decision may be in the log
            raise ApiError(503, RETRIABLE, refused.message, outcome=Outcome.UNKNOWN) from None
        raise
    # The abort is decided, so a failure to wait for its markers must not fail the request.
    with suppress(RefusedError, OutcomeUnknownError):
        aborted = await transactions.call_coordinator(name, AwaitEnd(name, END_WAIT_MS))
    return _with_partitions(request, found._replace(transaction=aborted))


async def _find(request: web.Request) -> Entry:
    context = context_of(request)
    with transaction_errors():
        return await context.node.coordinators.transaction_search.describe(path_text(request, "transactional_id"))


def _with_partitions(request: web.Request, entry: Entry) -> TransactionData:
    node = context_of(request).node
    rights = client_rights()
    resource = _resource(Links(request), entry, node.clock.wall_ms())
    resource.partitions = [
        _partition(node, partition)
        for partition in sorted(entry.transaction.partitions)
        if rights.may(Operation.DESCRIBE, ResourceType.TOPIC, partition.topic)
    ]
    return resource


def _resource(links: Links, entry: Entry, now_ms: int) -> TransactionData:
    transaction = entry.transaction
    return TransactionData(
        metadata=links.metadata(f"{PATH}/{quote(transaction.transactional_id, safe='')}"),
        cluster_id=links.cluster_id,
        transactional_id=transaction.transactional_id,
        state=transaction.state.label,
        coordinator_id=entry.coordinator_id,
        producer_id=transaction.producer.producer_id,
        producer_epoch=transaction.producer.epoch,
        timeout_ms=transaction.timeout_ms,
        open_ms=None
        if transaction.is_idle or transaction.start_ms == NO_TIME
        else max(0, now_ms - transaction.start_ms),
        start_timestamp=None if transaction.start_ms == NO_TIME else transaction.start_ms,
        update_timestamp=transaction.update_ms,
        partitions_count=len(transaction.partitions),
    )


def _partition(node: Node, partition: TransactionPartition) -> TransactionPartitionData:
    image = node.image
    leader_id = None
    problem = None
    if image.partition(partition.topic_id, partition.partition) is not None:  # a deleted one needs no marker
        condition = condition_of(image, image.topics[partition.topic_id], partition.partition, node.topic_defaults)
        leader_id = condition.leader_id
        if leader_id is None:
            problem = "no leader"
        elif condition.is_under_min_isr:
            problem = "below min ISR"
    return TransactionPartitionData(
        topic_name=partition.topic, partition_id=partition.partition, leader_id=leader_id, problem=problem
    )


def _by_reason(unanswered: dict[int, str]) -> Iterator[str]:
    """Yield one line for each reason why coordinators did not answer, which names the affected partitions in short."""
    partitions: dict[str, list[int]] = {}
    for partition, reason in unanswered.items():
        partitions.setdefault(reason, []).append(partition)
    for reason, (first, *others) in partitions.items():
        yield f"{host.TRANSACTIONS_TOPIC}-{first}{f' and {len(others)} more' if others else ''}: {reason}"
