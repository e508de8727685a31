"""Searches the transactional ids of the whole cluster. Any broker can ask, and each broker answers for its shards.

A result names every shard that has not answered, with the reason. So the caller knows for certain whether "no
coordinator has this transaction" is true. A shard answers only if its leader epoch is at least the epoch that the
asking broker knows.
"""

import asyncio
import hashlib
from collections.abc import Callable, Collection, Iterator
from typing import Final, NamedTuple
from uuid import UUID
from weakref import WeakKeyDictionary

from msgspec import Struct

from broker.access.authorizer import Authorizer
from broker.access.identity import Identity
from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import Answer, BrokerCall
from broker.coordination.shard import not_coordinator
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.transactions.host import TRANSACTIONS_TOPIC, TransactionHost
from broker.transactions.shard import TransactionShard
from broker.transactions.transaction import State, Transaction
from metadata.access.acls import Operation, ResourceType
from wire.errors import ErrorCode, RefusedError

ANSWER_WAIT_S: Final = 3.0
AT_ONCE: Final = 2_000
"""The number of ids that a search examines before it lets other tasks run."""
POSITION_CHARACTERS: Final = 200
PAGE_BYTES: Final = 1 << 20
PARTITION_BYTES: Final = 50
"""About how many bytes each partition of a transaction adds to an answer."""


class Selection(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The query for one page of transactional ids.

    It selects up to `limit` ids that are in one of `states`, contain the text `contains`, and that `client` may
    describe.
    """

    client: Identity
    states: frozenset[State]
    contains: str
    after: str
    """Where the page begins: the result of `position_of` for the last id of the previous page."""
    limit: int
    must_be_named: bool = False
    """Whether ACLs for `*` allow the client nothing. A coordinator that does not know this field ignores it."""


class Entry(NamedTuple):
    transaction: Transaction
    coordinator_id: int


class Findings(Struct):
    entries: list[Entry] = []
    total_count: int = 0
    """The number of ids that match the selection, on all pages together."""
    next_after: str | None = None
    """The `Selection.after` for the next page; None if this is the last page."""
    unanswered: dict[int, str] = {}
    """Why a coordinator did not answer, by partition of `__transaction_state`."""

    def owners(self) -> dict[tuple[UUID, int, int], Transaction]:
        """Return the found transactions by each marker that they will write: (topic id, partition, producer id)."""
        return {
            (marked.topic_id, marked.partition, transaction.producer.producer_id): transaction
            for transaction, _ in self.entries
            for marked in transaction.partitions
        }


class ListIds(BrokerCall[Findings], frozen=True):
    leader_epochs: dict[int, int]
    selection: Selection


class FindUnfinished(BrokerCall[Findings], frozen=True):
    leader_epochs: dict[int, int]
    producer_ids: frozenset[int]


class DescribeId(BrokerCall[Transaction], frozen=True):
    transactional_id: str


def position_of(transactional_id: str) -> str:
    """Return the key by which an id is sorted into pages. A long id is shortened and gets a hash, to fit a URL."""
    if len(transactional_id) <= POSITION_CHARACTERS:
        return transactional_id
    return transactional_id[:POSITION_CHARACTERS] + hashlib.sha256(transactional_id.encode()).hexdigest()


async def call_briefly(calls: BrokerCalls, broker_id: int, call: BrokerCall[Answer]) -> Answer:
    """Send a call that changes nothing to a broker, and wait at most `ANSWER_WAIT_S` for the answer.

    Unlike the timeout of `BrokerCalls.call`, this timeout does not close the connection. Every failure is raised as
    RefusedError, because a call that changes nothing has no unknown outcome.
    """
    try:
        async with asyncio.timeout(ANSWER_WAIT_S):
            return await calls.call(broker_id, call)
    except TimeoutError:
        raise RefusedError(ErrorCode.NETWORK_EXCEPTION, f"broker {broker_id} does not respond") from None
    except OutcomeUnknownError as error:
        raise RefusedError(error.code, error.message) from None


class TransactionSearch:
    """Finds transactions by asking every coordinator, and answers such questions. Used on the node's loop."""

    def __init__(self, node: NodeContext, host: TransactionHost, calls: BrokerCalls, authorizer: Authorizer) -> None:
        self._node = node
        self._host = host
        self._calls = calls
        self._authorizer = authorizer
        self._unfinished: WeakKeyDictionary[TransactionShard, tuple[int, list[Transaction]]] = WeakKeyDictionary()
        """The cached result of `unfinished_in` for each shard, with the log end offset at which it was computed."""
        calls.incoming.serve(ListIds, self._list_here, is_for_client=True)
        calls.incoming.serve(FindUnfinished, self._find_here, is_for_client=True)
        calls.incoming.serve(DescribeId, self._describe_here, is_for_client=True)

    # ---- of the cluster

    async def page(self, selection: Selection) -> Findings:
        found = await self._ask_all(lambda epochs: ListIds(epochs, selection))
        _keep_first_page(found, selection.limit)
        return found

    async def unfinished_of(self, producer_ids: Collection[int]) -> Findings:
        """Ask all coordinators for the transactions of these producers that are ongoing or still ending."""
        return await self._ask_all(lambda epochs: FindUnfinished(epochs, frozenset(producer_ids)))

    async def describe(self, transactional_id: str) -> Entry:
        """Ask an id's coordinator for the id's state, and return the state with the coordinator's broker id.

        Raises RefusedError: TRANSACTIONAL_ID_NOT_FOUND, or one of `host.RETRIABLE`.
        """
        if not self._host.has_topic:
            reason = f"there is no transactional id {transactional_id!r}"
            raise RefusedError(ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, reason)
        broker_id = self._host.coordinator_of(transactional_id).broker_id
        return Entry(await call_briefly(self._calls, broker_id, DescribeId(transactional_id)), broker_id)

    async def _ask_all(self, call_for: Callable[[dict[int, int]], BrokerCall[Findings]]) -> Findings:
        async def ask(broker_id: int | None, epochs: dict[int, int]) -> Findings:
            if broker_id is None:
                return Findings(unanswered=dict.fromkeys(epochs, "there is no leader"))
            try:
                return await call_briefly(self._calls, broker_id, call_for(epochs))
            except RefusedError as refused:
                return Findings(unanswered=dict.fromkeys(epochs, refused.message))

        parts = await asyncio.gather(*(ask(*share) for share in self._leader_epochs().items()))
        return Findings(
            [entry for part in parts for entry in part.entries],
            sum(part.total_count for part in parts),
            min((part.next_after for part in parts if part.next_after is not None), default=None),
            dict(sorted(item for part in parts for item in part.unanswered.items())),
        )

    def _leader_epochs(self) -> dict[int | None, dict[int, int]]:
        """Return the leader epochs of the partitions of `__transaction_state`, by leader (None: no leader)."""
        image = self._node.image
        shares: dict[int | None, dict[int, int]] = {}
        if (topic := image.topic(TRANSACTIONS_TOPIC)) is not None:
            for index, state in enumerate(topic.partitions):
                leader = image.leader_of(topic, index)
                shares.setdefault(None if leader is None else leader.broker_id, {})[index] = state.leader_epoch
        return shares

    # ---- of this broker

    def shards(self) -> Iterator[TransactionShard]:
        """Return this broker's shards that are loaded and can answer."""
        return self._answering(self._leader_epochs().get(self._node.broker_id, {}), Findings())

    def unfinished_in(self, shard: TransactionShard) -> list[Transaction]:
        """Return the shard's ongoing and ending transactions; the result is cached until its log grows."""
        end_offset = shard.replica.log.log_end_offset
        known = self._unfinished.get(shard)
        if known is None or known[0] != end_offset:
            with_partitions = [
                transaction for transaction in shard.core.transactions.values() if transaction.partitions
            ]
            known = self._unfinished[shard] = end_offset, with_partitions
        return known[1]

    def _answering(self, leader_epochs: dict[int, int], found: Findings) -> Iterator[TransactionShard]:
        """Yield the shards of these partitions that can answer, and note in `found` why the other shards can't."""
        for partition, epoch in leader_epochs.items():
            try:
                yield self._shard_since(partition, epoch)
            except RefusedError as refused:
                is_loading = refused.code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
                trouble = "is still reading the log" if is_loading else "does not lead now"
                found.unanswered[partition] = f"broker {self._node.broker_id} {trouble}"

    def _shard_since(self, partition: int, leader_epoch: int) -> TransactionShard:
        shard = self._host.shard_at(partition)
        if shard.leader_epoch < leader_epoch:
            raise not_coordinator()
        return shard

    async def _describe_here(self, asked: DescribeId) -> Transaction:
        return self._host.describe(asked.transactional_id)

    async def _find_here(self, asked: FindUnfinished) -> Findings:
        found = Findings()
        for shard in self._answering(asked.leader_epochs, found):
            wanted = (
                transaction
                for transaction in self.unfinished_in(shard)
                if transaction.producer.producer_id in asked.producer_ids
            )
            found.entries += [Entry(transaction, self._node.broker_id) for transaction in wanted]
            await asyncio.sleep(0)
        return found

    async def _list_here(self, asked: ListIds) -> Findings:
        found = Findings()
        selection = asked.selection
        for shard in self._answering(asked.leader_epochs, found):
            known = list(shard.core.transactions.values())
            for at in range(0, len(known), AT_ONCE):
                self._select(known[at : at + AT_ONCE], selection, found)
                if len(found.entries) > 2 * selection.limit:
                    _keep_first_page(found, selection.limit)
                await asyncio.sleep(0)
        _keep_first_page(found, selection.limit)
        return found

    def _select(self, transactions: list[Transaction], selection: Selection, found: Findings) -> None:
        wanted = selection.contains.casefold()
        for transaction in transactions:
            name = transaction.transactional_id
            if (
                transaction.state in selection.states
                and (not wanted or wanted in name.casefold())
                and self._may_see(selection, name)
            ):
                found.total_count += 1
                position = position_of(name)
                if position > selection.after and (found.next_after is None or position < found.next_after):
                    found.entries.append(Entry(transaction, self._node.broker_id))

    def _may_see(self, selection: Selection, name: str) -> bool:
        return self._authorizer.is_off or self._authorizer.may(
            selection.client,
            Operation.DESCRIBE,
            ResourceType.TRANSACTIONAL_ID,
            name,
            logs_refusal=False,
            must_be_named=selection.must_be_named,
        )


def _keep_first_page(found: Findings, limit: int) -> None:
    """Sort the entries of `found`, keep only the first page, and set `next_after` if entries were dropped.

    A page is limited by `limit` and by `PAGE_BYTES`. It also ends at a `next_after` that is already set, because an
    earlier call may have dropped entries beyond that position.
    """
    found.entries.sort(key=lambda entry: position_of(entry.transaction.transactional_id))
    size_bytes = 0
    for count, (transaction, _) in enumerate(found.entries[:-1], 1):
        size_bytes += len(transaction.transactional_id) + PARTITION_BYTES * len(transaction.partitions)
        position = position_of(transaction.transactional_id)
        if count == limit or size_bytes >= PAGE_BYTES or position == found.next_after:
            del found.entries[count:]
            found.next_after = position
            return
