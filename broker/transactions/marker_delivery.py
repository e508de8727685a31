"""Sends the markers of a decided transaction to the leaders, until every partition has committed its marker (T1, T3).

All leaders are asked at the same time, and a leader that fails delays no other leader. A partition whose topic id is
gone needs no marker, and a new topic of the same name gets none (S17).
"""

import asyncio
from typing import Final

from broker.calls.broker_calls import BrokerCalls
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.transactions.calls import MarkedPartition, WriteMarkers
from broker.transactions.transaction import COMMITTED, Transaction, TransactionPartition
from runtime.background.backoff import Backoff
from wire.errors import ErrorCode, RefusedError
from wire.markers import Marker

FIRST_PAUSE_S: Final = 0.01
PAUSE_S_MAX: Final = 0.25
REPORT_AFTER_S: Final = 15.0

_SETTLED: Final = frozenset({ErrorCode.NONE, ErrorCode.INVALID_PRODUCER_EPOCH})
"""The answers after which a partition needs no further attempt. INVALID_PRODUCER_EPOCH is among them, because a
partition that knows a later epoch of the producer has already ended this transaction."""

_Share = dict[TransactionPartition, MarkedPartition]


class MarkerDelivery:
    """One coordinator's delivery of the markers of one transaction. `run` returns when all markers are committed."""

    def __init__(self, transaction: Transaction, coordinator_epoch: int, calls: BrokerCalls, node: NodeContext) -> None:
        self._transaction = transaction
        self._marker = Marker(*transaction.producer, transaction.state in COMMITTED, coordinator_epoch)
        self._calls = calls
        self._node = node
        self._report_s: float | None = asyncio.get_running_loop().time() + REPORT_AFTER_S

    async def run(self) -> None:
        await self._deliver(sorted(self._transaction.partitions))

    async def _deliver(self, partitions: list[TransactionPartition]) -> None:
        backoff = Backoff(FIRST_PAUSE_S, PAUSE_S_MAX, alarm=self._node.leader_changes)
        while shares := self._by_leader(partitions):
            # Each leader gets its own retry loop. The loop splits again if its partitions move to different leaders.
            if len(shares) > 1:
                await asyncio.gather(*(self._deliver(list(share)) for share in shares.values()))
                return
            failures = await self._ask(*shares.popitem())
            if not failures:
                return
            self._report_if_late(failures)
            partitions = list(failures)
            await backoff.pause()

    def _by_leader(self, partitions: list[TransactionPartition]) -> dict[int | None, _Share]:
        """Group the partitions by the id of their leader, or None without a leader. Deleted partitions are left out."""
        image = self._node.image
        shares: dict[int | None, _Share] = {}
        for partition in partitions:
            if (state := image.partition(partition.topic_id, partition.partition)) is not None:
                leader = image.leader_of(image.topics[partition.topic_id], partition.partition)
                share = shares.setdefault(None if leader is None else leader.broker_id, {})
                share[partition] = MarkedPartition(partition.topic_id, partition.partition, state.leader_epoch)
        return shares

    async def _ask(self, leader_id: int | None, share: _Share) -> dict[TransactionPartition, str]:
        """Ask one leader to write the marker. Return the partitions that still need it, each with the reason."""
        if leader_id is None:
            return dict.fromkeys(share, "it has no leader")
        call = WriteMarkers(self._marker, self._transaction.raised_epoch, tuple(share.values()))
        try:
            codes = await self._calls.call(leader_id, call)
        except (RefusedError, OutcomeUnknownError) as error:
            return dict.fromkeys(share, error.message)
        return {
            partition: ErrorCode(code).name
            for partition, code in zip(share, codes, strict=True)
            if code not in _SETTLED
        }

    def _report_if_late(self, failures: dict[TransactionPartition, str]) -> None:
        if self._report_s is not None and asyncio.get_running_loop().time() >= self._report_s:
            self._report_s = None
            first, reason = next(iter(failures.items()))
            logger().warning(
                "transaction marker delayed",
                transactional_id=self._transaction.transactional_id,
                log=f"{first.topic}-{first.partition}",
                reason=reason,
            )
