"""The driver of the transaction coordinator for one partition of `__transaction_state` that this broker leads.

The markers carry the partition's leader epoch as their coordinator epoch. By that epoch, partitions refuse the markers
of a former coordinator.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Self

from broker.calls.broker_calls import BrokerCalls
from broker.coordination.effects import Now
from broker.coordination.shard import LogEvents, Shard
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.replication.replica import Replica
from broker.transactions.calls import REPLICAS_WAIT_MS
from broker.transactions.coordinator import LoadedDeadlines, TransactionCoordinator
from broker.transactions.marker_delivery import MarkerDelivery
from broker.transactions.records import read_transaction
from broker.transactions.transaction import COMMITTED, Transaction
from wire.record_batch import RecordBatch


class TransactionShard(Shard[TransactionCoordinator]):
    """Runs the coordinator of one partition for one leader epoch, and sends the markers of its decisions."""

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
        self._current_keys: set[bytes] = set()
        """While loading, the keys with a record after the partition's last log loss or gap, if it has any (T4)."""
        self._loaded_deadlines: LoadedDeadlines = {}

    def succeed(self, dropped: Self) -> None:
        super().succeed(dropped)
        self._loaded_deadlines = dropped._loaded_deadlines  # they come from the log, and no request changes them

    def _changes_of(self, batch: RecordBatch) -> Mapping[bytes, bytes | None]:
        changes = super()._changes_of(batch)
        if batch.partition_leader_epoch >= self.replica.loss_epoch:
            self._current_keys.update(changes)
        return changes

    def _on_gap(self) -> None:
        super()._on_gap()
        self._current_keys.clear()

    def _load_record(self, key: bytes, value: bytes, now: Now) -> None:  # noqa: ARG002 - timers start with `_on_loaded`
        self.core.load(read_transaction(key, value), is_before_loss=key not in self._current_keys)

    def _on_loaded(self) -> None:
        self._current_keys = set()
        # While the wall clock may be wrong, `deletion_ms` returns 0. Every id then gets its whole lifetime again, and
        # every transaction its whole timeout (S20).
        now = self.now()._replace(wall_ms=self._node.clock_check.deletion_ms())
        self._loaded_deadlines = self.core.start(now, self._loaded_deadlines)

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
        """Stop coordinating, and cancel the deliveries of markers.

        No marker is lost, because the next coordinator finds the decisions in the log and sends their markers again.
        """
        super().resign()
        self._deliveries.cancel()
