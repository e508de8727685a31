"""Decides when a damaged follower may empty its log, in order to copy its leader's whole log (S18).

Invariant: a replica empties itself only after its leader has read its own log and found no gap. Until then the damaged
log may have the only intact copy of a batch. The controller must also have stopped counting on the replica (S3).
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, Literal, NamedTuple
from uuid import UUID

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.calls.polled_work import PolledWork
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.reconciler import Reconciler
from broker.repair.core import Phase
from broker.repair.damaged_replica import DamagedReplica
from broker.repair.loss_calls import just_changed
from broker.repair.scrubber import Scrubber
from broker.replication.replica import Replica
from metadata.answers import PartitionsChanged
from metadata.deciding.lost_replicas import can_spare
from metadata.image import Partition
from metadata.requests import LostReplicasRequest
from metadata.topic_configs import min_in_sync_replicas
from wire.errors import RefusedError

CHECKS_MAX: Final = 8
"""How many checks a broker asks for at a time. After the loss of a redo log, all its logs need one."""
TIMEOUT_S: Final = 5.0


class CheckLog(BrokerCall[bool | None], frozen=True):
    """Asks a leader whether its whole log is intact. The response is None while it reads the log, so ask again."""

    topic_id: UUID
    partition: int
    follower_id: int


class Source(NamedTuple):
    """The leader that a follower would copy. A check of its log counts only until that broker registers again."""

    broker_id: int
    broker_epoch: int


def _source_in(state: Partition | None) -> Source | None:
    return None if state is None else Source(broker_id=state.leader, broker_epoch=state.leader_broker_epoch)


async def report_loss(node: NodeContext, replica: Replica, loss: Literal["DAMAGED", "GAP", "ACCEPTED", "FULL"]) -> None:
    """Have the controller act on a loss, and wait until this node has applied that. Raises as `Node.admin` does."""
    epoch = node.broker_epoch or 0
    request = LostReplicasRequest(broker_id=node.broker_id, broker_epoch=epoch, loss=loss, replicas=(replica.key,))
    answer = await node.admin(request, timeout_s=TIMEOUT_S)
    has_acted = isinstance(answer, PartitionsChanged) and bool(answer.changed)
    if not has_acted:
        raise just_changed(replica.name)


class WholeCopies:
    """Both sides of `CheckLog`, and the steps of a follower up to its empty log."""

    def __init__(self, node: NodeContext, calls: BrokerCalls, reconciler: Reconciler, scrubber: Scrubber) -> None:
        self._node = node
        self._calls = calls
        self._reconciler = reconciler
        self._scrubber = scrubber
        self._asking = asyncio.Semaphore(CHECKS_MAX)
        self._checks = PolledWork[bool](node.tasks, "check of a log")
        calls.incoming.serve(CheckLog, self._check_log)

    async def begin(self, damaged: DamagedReplica) -> bool:
        """Empty a follower's log if that is safe now, and return whether it was emptied."""
        replica = damaged.replica
        log = replica.log
        generation = log.generation
        try:
            async with self._asking:
                source = await self.intact_source(replica, self._state_if_due)
            if source is None:
                return False
            if log.stopped_from is None:
                with damaged.in_phase(Phase.LEAVING, self._reconciler):  # no later fetch may count for this log
                    await report_loss(self._node, replica, "GAP")
            if _source_in(self._state_if_due(replica)) != source:
                return False
            with damaged.in_phase(Phase.CLEARED, self._reconciler):  # the reconciler empties the log here
                was_truncated = log.generation != generation
                return was_truncated and log.damaged_from is None
        except (RefusedError, OutcomeUnknownError):
            return False

    async def intact_source(
        self, replica: Replica, state_if_due: Callable[[Replica], Partition | None]
    ) -> Source | None:
        """Have the leader read its whole log. Return that leader if it has found no damage, and otherwise None.

        `state_if_due` returns the partition's state for as long as the copy is wanted. Raises as `BrokerCalls.call`.
        """
        source = _source_in(state_if_due(replica))
        if source is None:
            return None
        call = CheckLog(*replica.key, self._node.broker_id)
        while _source_in(state_if_due(replica)) == source:
            is_intact = await self._calls.call(source.broker_id, call)
            if is_intact is None:
                continue  # the leader is still reading
            return source if is_intact else None
        return None

    def _state_if_due(self, replica: Replica) -> Partition | None:
        """Return the partition's state, or None if the damaged replica need not or must not copy its leader now."""
        node = self._node
        log = replica.log
        state = node.image.partition(*replica.key)
        if state is None or log.is_closed or log.damaged_from is None:
            return None
        if log.sync_failure is not None:
            return None  # each new copy would end at the same lack of space
        minimum = min_in_sync_replicas(node.image.topics[log.topic_id].configs, node.topic_defaults)
        is_counted = log.stopped_from is not None and replica.is_electable  # its report is still on the way
        if is_counted or not can_spare(state, node.broker_id, minimum):
            return None
        return state

    async def _check_log(self, call: CheckLog) -> bool | None:
        log = self._node.replica(call.topic_id, call.partition).log
        if log.damaged_from is not None:
            return False
        is_intact = await self._checks.poll(call, partial(self._scrubber.is_intact, log))
        if is_intact is None:
            return None  # the check continues
        return is_intact and log.damaged_from is None
