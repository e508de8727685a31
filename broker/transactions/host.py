"""The transactions that this broker coordinates: a shard for each partition of `__transaction_state` that it leads.

Requests raise RefusedError with the codes of Kafka's newest versions. After one of `RETRIABLE` the request may have
taken effect, and the caller repeats it. Every other answer follows a committed write or a confirmation that this broker
still coordinates (S23), except that a transaction has a partition: the partition's leader checks that answer's epoch.
Nothing is served before every broker knows markers (metadata version 3).
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Final, TypeVar

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import Answer, BrokerCall
from broker.configuration.part_settings import TransactionSettings
from broker.controller.producer_ids import ProducerIds
from broker.coordination.effects import Call, Now
from broker.coordination.host import CoordinatorHost, internal_topic
from broker.coordination.shard import not_coordinator
from broker.node_context import NodeContext
from broker.now_or_later import result_of
from broker.producer import Producer
from broker.replication.replica import Replica
from broker.transactions.calls import (
    AbortTransaction,
    AddPartitions,
    AwaitEnd,
    EndTransaction,
    InitProducer,
    Membership,
)
from broker.transactions.coordinator import TransactionAnswer, TransactionCoordinator
from broker.transactions.shard import TransactionShard
from broker.transactions.transaction import ENDING, Transaction
from broker.transactions.transitions import check_not_ending
from metadata.versions import check_transactions
from wire.errors import ErrorCode, RefusedError

TRANSACTIONS_TOPIC: Final = "__transaction_state"
ID_BYTES_MAX: Final = 2**15 - 1
PRODUCER_ID_WAIT_S: Final = 2.0
RESTART_INTERVAL_S: Final = 2.0
RETRIABLE: Final = frozenset(
    {
        ErrorCode.CONCURRENT_TRANSACTIONS,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.NETWORK_EXCEPTION,
    }
)
_FENCING: Final = frozenset({ErrorCode.PRODUCER_FENCED, ErrorCode.INVALID_PRODUCER_ID_MAPPING})
"""Errors that end a producer. A former coordinator must not give them, since it lacks the producer's later epochs."""

Request = TypeVar("Request", bound=InitProducer | AddPartitions | EndTransaction | AwaitEnd | AbortTransaction)


class TransactionHost(CoordinatorHost[TransactionShard]):
    """Used on the node's loop. `calls` describes the requests."""

    def __init__(
        self, node: NodeContext, settings: TransactionSettings, calls: BrokerCalls, producer_ids: ProducerIds
    ) -> None:
        configs: dict[str, object] = {
            "segment.bytes": settings.topic_segment_bytes,
            "unclean.leader.election.enable": "false",
        }
        if settings.topic_min_in_sync_replicas is not None:
            configs["min.insync.replicas"] = settings.topic_min_in_sync_replicas
        topic = internal_topic(
            TRANSACTIONS_TOPIC,
            partitions=settings.topic_partitions,
            replicas=settings.topic_replication_factor,
            configs=configs,
        )
        super().__init__(node, topic, TransactionShard.events)
        self.settings = settings
        self.counts = Counter[str]()
        """Transactions that this process has ended: `committed`, `aborted`, and of those `timed_out`."""
        self._calls = calls
        self._producer_ids = producer_ids
        calls.incoming.serve(InitProducer, self.init_producer)
        calls.incoming.serve(AddPartitions, self.add_partitions)
        calls.incoming.serve(EndTransaction, self.end)
        calls.incoming.serve(AwaitEnd, self.await_end)
        calls.incoming.serve(AbortTransaction, self.abort)

    def _new_shard(self, replica: Replica) -> TransactionShard:
        core = TransactionCoordinator(self.settings, self._producer_ids.allocate_now)
        return TransactionShard(replica, core, self._node, self._calls, self.counts)

    def _on_loaded(self, shard: TransactionShard, seconds: float) -> None:
        if count := len(shard.core.transactions):
            self._log.info("transactions loaded", log=shard.replica.name, transactional_ids=count, seconds=seconds)

    async def run(self) -> None:
        """Start shards again that have ended while this broker still leads, until cancelled.

        That follows a lost contact with the controller. Timeouts and markers can't wait for a client's request (T3).
        """
        while True:
            await asyncio.sleep(RESTART_INTERVAL_S)
            ended = {partition for partition, shard in self._shards.items() if not shard.leads}
            self._check_soon(ended | self._not_served)

    async def make_topic(self) -> None:
        """Also raises RefusedError(UNSUPPORTED_VERSION) if the cluster must be upgraded first."""
        check_transactions(self._node.image)
        await super().make_topic()

    async def call_coordinator(self, transactional_id: str, call: BrokerCall[Answer]) -> Answer:
        """Send a call once to the broker that coordinates the id; raises RefusedError or OutcomeUnknownError."""
        return await self._calls.call(self.coordinator_of(transactional_id).broker_id, call)

    # ---- as the coordinator

    async def init_producer(self, asked: InitProducer) -> Transaction:
        if asked.transactional_id not in self._shard_of(asked.transactional_id).core.transactions:
            await self._producer_ids.wait_until_available(timeout_s=PRODUCER_ID_WAIT_S)
        transaction = await self._ask(TransactionCoordinator.init_producer, asked)
        check_not_ending(transaction)
        return transaction

    async def add_partitions(self, asked: AddPartitions) -> Membership:
        """The caller has found the partitions in its image."""
        shard, image = self._shard_of(asked.transactional_id), self._node.image
        for one in asked.partitions:
            if image.partition(one.topic_id, one.partition) is None:  # its marker would be left out, as if deleted
                reason = f"the coordinator does not know {one.topic}-{one.partition}: try again"
                raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, reason)
        transaction = await self._ask(TransactionCoordinator.add_partitions, asked)
        if missing := tuple(one for one in asked.partitions if one not in transaction.partitions):
            await shard.confirm()  # a successor may have added them
        return Membership(shard.leader_epoch, missing)

    async def end(self, asked: EndTransaction) -> Producer:
        return (await self._ask(TransactionCoordinator.end, asked)).next_producer

    async def await_end(self, asked: AwaitEnd) -> Transaction:
        shard = self._shard_of(asked.transactional_id)
        known = shard.core.transactions.get(asked.transactional_id)
        if known is not None and known.state not in ENDING:  # else the answer waits for a write, which is proof enough
            await shard.confirm()
        return await self._ask(TransactionCoordinator.await_end, asked)

    async def abort(self, asked: AbortTransaction) -> Transaction:
        await self._shard_of(asked.transactional_id).confirm()
        self.describe(asked.transactional_id)
        return await self._ask(TransactionCoordinator.abort, asked)

    def describe(self, transactional_id: str) -> Transaction:
        """The state at the end of the log; raises TRANSACTIONAL_ID_NOT_FOUND too."""
        found = self._shard_of(transactional_id).core.transactions.get(transactional_id)
        if found is None:
            raise RefusedError(
                ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, f"there is no transactional id {transactional_id!r}"
            )
        return found

    def transactions(self) -> list[Transaction]:
        """All ids that this broker coordinates; raises as `shards`."""
        return [one for shard in self.shards() for one in shard.core.transactions.values()]

    def _shard_of(self, transactional_id: str) -> TransactionShard:
        if not 0 < len(transactional_id.encode()) <= ID_BYTES_MAX:
            raise RefusedError(ErrorCode.INVALID_REQUEST, f"a transactional id must have 1 to {ID_BYTES_MAX} bytes")
        return self.shard(transactional_id)

    async def _ask(
        self, method: Callable[[TransactionCoordinator, Call[TransactionAnswer], Request, Now], None], asked: Request
    ) -> Transaction:
        name = asked.transactional_id
        shard = self._shard_of(name)
        call: Call[TransactionAnswer] = Call()
        answer = await result_of(shard.ask(name, call, lambda core, now: method(core, call, asked, now)))
        if isinstance(answer, Transaction):
            return answer
        if not isinstance(answer, RefusedError) or (answer.code in _FENCING and shard.replica.may_be_replaced):
            raise not_coordinator()
        if answer.code not in RETRIABLE:
            await shard.confirm()
        raise RefusedError(answer.code, answer.message)
