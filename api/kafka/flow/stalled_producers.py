"""Wakes librdkafka producers that are stuck waiting for a group coordinator which has left the cluster.

A transactional producer remembers the broker that coordinates a group until a TxnOffsetCommit fails there. Since
version 2.10, librdkafka also ends its thread for a broker that Metadata does not list any more. If the thread ends
first, the next `send_offsets_to_transaction` sends AddOffsetsToTxn and then waits for that broker without a timeout.
The wait ends only when one of the producer's connections opens or closes (`rd_kafka_coord_req_fsm` in rdkafka_coord.c).

So the transaction's coordinator closes the producer's connection if the transaction stays open and the group has moved
to another broker since the producer last added offsets. A producer that was only slow connects again. That happens at
most once for each move of the group.

The connection is closed a while after the move, even if the transaction has timed out meanwhile. The delay is needed
because the producer asks for the coordinator at most once a second, and may have got the former coordinator just before
the move.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from broker.event_log import logger
from broker.transactions.host import TransactionHost
from broker.transactions.transaction import State, TransactionPartition
from metadata.image import Image
from runtime.background.timer import Timer
from wire.errors import RefusedError

STALLED_S: Final = 2.0
"""A producer counts as stalled after this time. A working librdkafka repeats a refused TxnOffsetCommit after 0.5 s."""
PRODUCERS_MAX: Final = 10_000
FIRST_LEADER_EPOCH: Final = 0


@dataclass(slots=True)
class _Offsets:
    """What is remembered of a producer's latest AddOffsetsToTxn for one partition of the offsets topic."""

    leader_epoch: int
    """The partition's leader epoch at that time. A different epoch later means that the group may have moved."""
    check: Timer


class StalledProducers:
    """Watches the transactions that this node coordinates, and closes the connections of producers that seem stuck."""

    def __init__(self, transactions: TransactionHost, image: Callable[[], Image]) -> None:
        self._transactions = transactions
        self._image = image
        self._latest = OrderedDict[int, _Offsets]()
        """The latest AddOffsetsToTxn of each transactional id and partition, from the oldest to the newest.

        The key is a hash of the two, because a transactional id may be 32 KiB long.
        """

    def on_offsets_added(self, transactional_id: str, offsets: TransactionPartition, close: Callable[[], None]) -> None:
        """Watch a transaction to which its producer has just added the partition `offsets` of the offsets topic.

        If the producer seems stuck, call `close`, which must close the producer's connection.
        """
        key = hash((transactional_id, offsets))
        loop = asyncio.get_running_loop()
        known_epoch = FIRST_LEADER_EPOCH
        if (earlier := self._latest.pop(key, None)) is not None:
            earlier.check.cancel()
            known_epoch = earlier.leader_epoch
        elif len(self._latest) >= PRODUCERS_MAX:
            self._latest.popitem(last=False)[1].check.cancel()

        def check() -> None:
            if self._state(transactional_id) is not State.ONGOING:
                return
            has_moved = self._leader_epoch(offsets) != known_epoch
            latest.check.set_after(STALLED_S, wake if has_moved else check)

        def wake() -> None:
            if self._state(transactional_id) in (State.PREPARE_COMMIT, State.COMPLETE_COMMIT):
                return
            latest.leader_epoch = self._leader_epoch(offsets)
            reason = "its producer may wait for a former coordinator of its group"
            logger(api="kafka").info("connection closed", transactional_id=transactional_id, reason=reason)
            close()

        latest = self._latest[key] = _Offsets(self._leader_epoch(offsets), Timer(loop))
        latest.check.set_after(STALLED_S, check)

    def _state(self, transactional_id: str) -> State | None:
        try:
            return self._transactions.describe(transactional_id).state
        except RefusedError:
            return None

    def _leader_epoch(self, offsets: TransactionPartition) -> int:
        state = self._image().partition(offsets.topic_id, offsets.partition)
        return FIRST_LEADER_EPOCH if state is None else state.leader_epoch
