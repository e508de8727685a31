"""The transactional ids of one partition of `__transaction_state`, which this broker leads.

Its leader epoch is the coordinator epoch of the markers, by which partitions refuse those of a former coordinator.
"""

import asyncio
from collections import Counter

from broker.calls.broker_calls import BrokerCalls
from broker.coordination.effects import Now
from broker.coordination.host import HostContext
from broker.coordination.shard import LogEvents, Shard
from broker.event_log import logger
from broker.replication.replica import Replica
from broker.transactions.calls import REPLICAS_WAIT_MS
from broker.transactions.coordinator import TransactionCoordinator
from broker.transactions.marker_delivery import MarkerDelivery
from broker.transactions.records import read_transaction
from broker.transactions.transaction import COMMITTED, Transaction


class TransactionShard(Shard[TransactionCoordinator]):
    """The transactional ids of one partition in one leader epoch."""

    events = LogEvents(
        not_served="transactions not served",
        failed_loading="loading transactions failed",
        lost="transactions lost: their topic is damaged",
        invalid_batch="batch of transaction records invalid",
        invalid_record="transaction record invalid",
        failed_write="transaction write failed",
    )

    def __init__(
        self,
        replica: Replica,
        core: TransactionCoordinator,
        host: HostContext,
        calls: BrokerCalls,
        counts: Counter[str],
    ) -> None:
        super().__init__(replica, core, host.shards, write_timeout_ms=REPLICAS_WAIT_MS)
        self._host = host
        self._broker_calls = calls
        self._counts = counts
        self._deliveries: dict[asyncio.Task[None], None] = {}

    def _load_record(self, key: bytes, value: bytes, now: Now) -> None:  # noqa: ARG002 - timers start with `_on_loaded`
        self.core.load(read_transaction(key, value))

    def _on_loaded(self) -> None:
        self.core.start(self.now())

    def _carry_out(self) -> None:
        super()._carry_out()
        while self.core.timed_out:
            late = self.core.timed_out.popleft()
            self._counts["timed_out"] += 1
            logger().warning(
                "transaction timed out", transactional_id=late.transactional_id, timeout_ms=late.timeout_ms
            )
        while self.core.decided and not self.is_over:
            task = self._context.loop.create_task(self._finish(self.core.decided.popleft()), name="markers")
            self._deliveries[task] = None
            task.add_done_callback(self._on_finished)

    async def _finish(self, decided: Transaction) -> None:
        await MarkerDelivery(decided, self.leader_epoch, self._broker_calls, self._host.image).run()
        self._counts["committed" if decided.state in COMMITTED else "aborted"] += 1
        self.execute(lambda core, now: core.on_markers_written(decided.transactional_id, now))

    def _on_finished(self, task: asyncio.Task[None]) -> None:
        del self._deliveries[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self._host.on_bug(error)

    def resign(self) -> None:
        """The next coordinator finds the decisions in the log, and sends their markers again."""
        super().resign()
        for task in self._deliveries:
            task.cancel()
