"""Lets a leader answer its writes before a move takes its replica away, so that the move fails none of them.

Such a move ends as soon as the leader reports its last new replica as in sync: the controller elects another leader,
and then removes the old one. A removed replica no longer learns what is committed, so the outcome of the writes that
still wait there would be unknown (S15). Therefore the leader first refuses new writes, which clients repeat at the next
leader, and sends its report when the in-sync replicas have all earlier ones. Both waits are bounded.

A move that adds no replica ends without a report, so the writes under way at that moment may get an unknown outcome.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final
from uuid import UUID

from broker.handovers.leadership_handover import wait_until_replicated
from broker.node_context import NodeContext
from broker.reconciler import Reconciler
from broker.replication.replica import Replica
from metadata.reassignments import final_placement
from metadata.requests import InSyncReplicasChange
from metadata.topic_configs import min_in_sync_replicas

HELD_S: Final = 2.0
"""If no other leader is elected by then, this one takes writes again."""

Key = tuple[UUID, int]


class LeavingLeaders:
    """The leaders on one broker whose replicas move away."""

    def __init__(self, node: NodeContext, reconciler: Reconciler, *, is_stopping: Callable[[], bool]) -> None:
        self._is_stopping = is_stopping
        self._node = node
        self._reconciler = reconciler
        self._held_epochs: dict[Key, int] = {}
        """The partition epoch in which each was held. A report is repeated while no controller answers, and writes
        must go on meanwhile, so a partition is held only once in an epoch."""

    async def before_report(self, changes: Sequence[InSyncReplicasChange]) -> None:
        """Return when these changes of in-sync replicas can be requested without failing a write."""
        replicas = self._reconciler.replicas
        self._held_epochs = {key: epoch for key, epoch in self._held_epochs.items() if key in replicas}
        held: list[Replica] = []
        for change in filter(self._ends_own_replica, changes):
            key = change.topic_id, change.partition
            if key in replicas and self._held_epochs.get(key) != change.partition_epoch:
                self._held_epochs[key] = change.partition_epoch
                replicas[key].hold_writes()
                held.append(replicas[key])
        if held:
            await wait_until_replicated(held)
            for replica in held:
                asyncio.get_running_loop().call_later(HELD_S, self._resume, replica, replica.leader_epoch)

    def _ends_own_replica(self, change: InSyncReplicasChange) -> bool:
        """Whether the controller will end a move that removes this broker's replica, once it has this change."""
        image = self._node.image
        state = image.partition(change.topic_id, change.partition)
        if state is None or self._node.broker_id not in state.removing_replicas:
            return False
        in_sync = [broker_id for broker_id, _ in change.in_sync_replicas]
        minimum = min_in_sync_replicas(image.topics[change.topic_id].configs, self._reconciler.topic_defaults)
        return final_placement(state, in_sync, minimum) is not None

    def _resume(self, replica: Replica, leader_epoch: int) -> None:
        # A broker that stops holds the writes of all its leaders itself, and for good.
        if replica.leader_epoch == leader_epoch and not self._is_stopping():
            replica.resume_writes()
