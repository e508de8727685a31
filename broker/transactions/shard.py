"""The transactional ids of one partition of `__transaction_state`, which this broker leads.

Its leader epoch is the coordinator epoch of the markers, by which partitions refuse those of a former coordinator.
"""

from collections import Counter

from broker.calls.broker_calls import BrokerCalls
from broker.coordination.effects import Now
from broker.coordination.shard import LogEvents, Shard
from broker.event_log import logger
from broker.node_context import NodeContext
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
        node: NodeContext,
        calls: BrokerCalls,
        counts: Counter[str],
    ) -> None:
        super().__init__(replica, core, node, write_timeout_ms=REPLICAS_WAIT_MS)
        self._broker_calls = calls
        self._counts = counts
        self._deliveries = node.tasks.child()

    def _load_record(self, key: bytes, value: bytes, now: Now) -> None:  # noqa: ARG002 - timers start with `_on_loaded`
        self.core.load(read_transaction(key, value))

    def _on_loaded(self) -> None:
        # S20: with a clock that may be wrong, every id gets its whole lifetime again.
        self.core.start(self.now()._replace(wall_ms=self._node.clock_check.deletion_ms()))

    def _carry_out(self) -> None:
        super()._carry_out()
        while self.core.timed_out:
            late = self.core.timed_out.popleft()
            self._counts["timed_out"] += 1
            logger().warning(
                "transaction timed out", transactional_id=late.transactional_id, timeout_ms=late.timeout_ms
            )
        while self.core.decided and not self.is_over:
            self._deliveries.start(self._finish(self.core.decided.popleft()), "markers")

    async def _finish(self, decided: Transaction) -> None:
        await MarkerDelivery(decided, self.leader_epoch, self._broker_calls, self._node).run()
        self._counts["committed" if decided.state in COMMITTED else "aborted"] += 1
        self.execute(lambda core, now: core.on_markers_written(decided.transactional_id, now))

    def resign(self) -> None:
        """The next coordinator finds the decisions in the log, and sends their markers again."""
        super().resign()
        self._deliveries.cancel()
