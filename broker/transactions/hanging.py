"""Finds the transactions that do not end by themselves (T3), among this broker's partitions and transactional ids.

The findings are only advice for operators, and no decision depends on them. A transaction is reported once it has been
stuck for `LASTING_MS` on the monotonic clock under one leader, so neither a long transaction nor a failover is
reported. A new leader asks about the open transactions at once, and health is "not known yet" while one of them may
hang (H4). Nothing runs in a cluster that has never had a transaction.
"""

import asyncio
import math
from collections.abc import Hashable
from typing import Final, NamedTuple

from msgspec import Struct

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.replication.replica import Replica
from broker.transactions.host import TRANSACTIONS_TOPIC
from broker.transactions.search import TransactionSearch, call_briefly
from broker.transactions.transaction import State
from logstore.log_answers import OpenTransaction
from metadata.broker_reports import HangingCause, HangingTransactions, sum_hanging
from metadata.delta import Delta
from metadata.image import Image
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError

CHECK_INTERVAL_S: Final = 5.0
RECHECK_S: Final = 0.5
"""How soon the next check comes while an inherited transaction may hang."""
PAUSE_S: Final = 0.1
"""The shortest time between two looks at all partitions, however often their leaders change."""
SUSPECT_MS: Final = 5_000
"""A leader asks the coordinators about each transaction that has been open in its partition for this long."""
LASTING_MS: Final = 30_000
LISTED_MAX: Final = 100
"""The most hanging transactions that one broker lists in an answer or in its log."""
AT_ONCE: Final = 200


class Hanging(Struct, frozen=True, kw_only=True):
    """A transaction that hangs, and why.

    `first_offset` is set only if a partition's leader has found the transaction. `transactional_id` is set only if a
    coordinator has found it, and `topic` and `partition` then name the coordinator's partition.
    """

    cause: HangingCause
    topic: str
    partition: int
    producer_id: int
    first_offset: int | None = None
    transactional_id: str | None = None


class HangingList(NamedTuple):
    first: list[Hanging]
    total_count: int


class ListHanging(BrokerCall[HangingList], frozen=True):
    pass


class _Suspect(NamedTuple):
    """A transaction that may hang. Two checks produce equal suspects if the transaction has made no progress.

    `stage` is a value that changes with such progress. `allowed_ms` is the time that the stage may rightly take.
    """

    transaction: Hanging
    stage: Hashable
    allowed_ms: int = 0
    is_inherited: bool = False
    """Whether the transaction began under an earlier leader of its partition."""


def open_transactions_of(replica: Replica) -> list[OpenTransaction]:
    """Return the open transactions of a partition that this broker leads, oldest first; empty if they can't be read."""
    if not replica.is_leader or replica.is_isolated:
        return []
    try:
        return replica.log.open_transactions()
    except RefusedError:
        return []


def _is_inherited(replica: Replica, transaction: OpenTransaction) -> bool:
    return replica.log.leader_epochs.epoch_for(transaction.first_offset) != replica.leader_epoch


class HangingWatch:
    """Checks every few seconds for hanging transactions on this broker, and lists those of the whole cluster.

    Use it on the node's loop only.
    """

    def __init__(
        self,
        node: NodeContext,
        search: TransactionSearch,
        calls: BrokerCalls,
    ) -> None:
        self.summary: tuple[HangingTransactions, ...] = ()
        """The hanging transactions of the last check, summed by cause."""
        self.is_unchecked = False
        """Whether a transaction may hang that began under an earlier leader of its partition (H4).

        That leader may have reported the transaction as hanging for days, and this one begins to count again.
        """
        self._leadership_changed = asyncio.Event()
        self._node = node
        self._search = search
        self._calls = calls
        self._hanging: list[Hanging] = []
        self._since_ms: dict[_Suspect, float] = {}
        self._has_topic = asyncio.Event()
        calls.incoming.serve(ListHanging, self._list_here, is_for_client=True)

    def on_image_change(self, image: Image, delta: Delta) -> None:
        if image.topic(TRANSACTIONS_TOPIC) is not None:
            self._has_topic.set()
            if delta.changed_partitions or delta.changed_brokers:
                self.is_unchecked = True
                self._leadership_changed.set()

    async def run(self) -> None:
        await self._has_topic.wait()
        now_s = self._node.loop.time
        due_s = now_s() + CHECK_INTERVAL_S
        while True:
            await wait_for_event(self._leadership_changed, RECHECK_S if self.is_unchecked else due_s - now_s())
            if now_s() >= due_s or await self._old_transactions(open_ms_min=math.inf):
                await self.check()
                due_s = now_s() + CHECK_INTERVAL_S
            else:
                self.is_unchecked = self._leadership_changed.is_set()
            await asyncio.sleep(PAUSE_S)

    async def check(self) -> None:
        """Collect the current suspects, and report those that have stayed the same for too long as hanging."""
        suspects = [*await self._in_partitions(), *await self._at_coordinators()]
        now_ms = self._node.clock.monotonic_ms()
        before = set(self._hanging)
        self._since_ms = {suspect: self._since_ms.get(suspect, now_ms) for suspect in suspects}
        self._hanging = [
            suspect.transaction
            for suspect, ms in self._since_ms.items()
            if now_ms - ms >= suspect.allowed_ms + LASTING_MS
        ]
        self._summarize()
        is_undecided = any(suspect.is_inherited and suspect.transaction not in self._hanging for suspect in suspects)
        self.is_unchecked = is_undecided or self._leadership_changed.is_set()
        newly_hanging = [hanging for hanging in self._hanging if hanging not in before]
        for hanging in newly_hanging[:LISTED_MAX]:
            log = f"{hanging.topic}-{hanging.partition}"
            logger().warning("transaction hangs", cause=hanging.cause.value, log=log, producer_id=hanging.producer_id)

    def on_aborted(self, replica: Replica, producer_id: int) -> None:
        """Drop an orphan that an operator has aborted from the findings, without waiting for the next check."""
        ended = replica.topic, replica.partition, producer_id
        self._hanging = [
            hanging for hanging in self._hanging if (hanging.topic, hanging.partition, hanging.producer_id) != ended
        ]
        self._summarize()

    def _summarize(self) -> None:
        self.summary = sum_hanging(
            HangingTransactions(hanging.cause, 1, hanging.topic, hanging.partition, hanging.producer_id)
            for hanging in self._hanging
        )

    async def _old_transactions(self, *, open_ms_min: float) -> list[tuple[Replica, OpenTransaction]]:
        """Return the transactions in this broker's partitions that are inherited, or open for `open_ms_min`."""
        old: list[tuple[Replica, OpenTransaction]] = []
        for number, replica in enumerate(self._node.replicas(), 1):
            found = open_transactions_of(replica)
            old += [
                (replica, transaction)
                for transaction in found
                if transaction.open_ms >= open_ms_min or _is_inherited(replica, transaction)
            ]
            if number % AT_ONCE == 0:
                await asyncio.sleep(0)
        return old

    async def _in_partitions(self) -> list[_Suspect]:
        """Return the old open transactions in the partitions that this broker leads, if no coordinator claims them."""
        if not (old := await self._old_transactions(open_ms_min=SUSPECT_MS)):
            return []
        found = await self._search.unfinished_of([transaction.producer_id for _, transaction in old])
        owners = found.owners()
        return [
            _Suspect(
                Hanging(
                    cause=HangingCause.NO_COORDINATOR if found.unanswered else HangingCause.ORPHANED,
                    topic=replica.topic,
                    partition=replica.partition,
                    producer_id=transaction.producer_id,
                    first_offset=transaction.first_offset,
                ),
                replica.key,
                is_inherited=_is_inherited(replica, transaction),
            )
            for replica, transaction in old
            if (*replica.key, transaction.producer_id) not in owners
        ]

    async def _at_coordinators(self) -> list[_Suspect]:
        """Return all unfinished transactions that this broker coordinates. Ongoing ones are allowed their timeout."""
        suspects = []
        for shard in self._search.shards():
            for transaction in self._search.unfinished_in(shard):
                is_ongoing = transaction.state is State.ONGOING
                hanging = Hanging(
                    cause=HangingCause.OVERDUE if is_ongoing else HangingCause.UNFINISHED,
                    topic=TRANSACTIONS_TOPIC,
                    partition=shard.replica.partition,
                    producer_id=transaction.producer.producer_id,
                    transactional_id=transaction.transactional_id,
                )
                stage = shard, transaction.producer, transaction.start_ms  # a new shard may give it more time
                suspects.append(_Suspect(hanging, stage, transaction.timeout_ms if is_ongoing else 0))
            await asyncio.sleep(0)
        return suspects

    async def _list_here(self, _: ListHanging) -> HangingList:
        return HangingList(self._hanging[:LISTED_MAX], len(self._hanging))

    async def list_all(self) -> tuple[HangingList, list[str]]:
        """Return the hanging transactions that all brokers have found, and why any broker could not be asked."""
        unanswered: list[str] = []

        async def ask(broker_id: int) -> HangingList:
            try:
                return await call_briefly(self._calls, broker_id, ListHanging())
            except RefusedError as refused:
                unanswered.append(refused.message)
                return HangingList([], 0)

        brokers = sorted(self._node.image.brokers.items()) if self._has_topic.is_set() else []
        unanswered += [f"broker {broker_id} is fenced" for broker_id, broker in brokers if broker.fenced]
        parts = await asyncio.gather(*(ask(broker_id) for broker_id, broker in brokers if not broker.fenced))
        first = [hanging for part in parts for hanging in part.first]
        return HangingList(first, sum(part.total_count for part in parts)), sorted(unanswered)
