"""Lets a leader answer its writes before a move takes its replica away, so that the move fails none of them.

Such a move ends as soon as the leader reports the last new replica as in sync. The controller then elects another
leader and removes the old leader's replica. A removed replica does not learn what is committed, so the outcome of the
writes that still wait there would be unknown (S15). Therefore the leader first refuses new writes, which clients repeat
at the next leader. It sends its report when the in-sync replicas have all earlier writes. The wait for the replicas and
the refusal of writes both have a time limit.

A move that adds no replica ends without a report, so the writes under way at that moment may get an unknown outcome.
"""

import asyncio
from collections.abc import Sequence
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
"""How long a leader refuses writes after its report. If no successor is elected by then, it accepts them again."""

Key = tuple[UUID, int]


class LeavingLeaders:
    """Delays the report that would end a move away from this broker, until the leader's writes are replicated."""

    def __init__(self, node: NodeContext, reconciler: Reconciler) -> None:
        self._node = node
        self._reconciler = reconciler
        self._held_epochs: dict[Key, int] = {}
        """For each partition, the partition epoch in which its writes were last held.

        Writes are held only once in an epoch, because a report is repeated while no controller answers, and writes must
        go on meanwhile.
        """

    async def before_report(self, changes: Sequence[InSyncReplicasChange]) -> None:
        """Wait until these changes of the in-sync replicas can be requested without failing a write."""
        replicas = self._reconciler.replicas
        self._held_epochs = {key: epoch for key, epoch in self._held_epochs.items() if key in replicas}
        held = list[Replica]()
        holder = object()
        for change in filter(self._ends_own_replica, changes):
            key = change.topic_id, change.partition
            if key in replicas and self._held_epochs.get(key) != change.partition_epoch:
                self._held_epochs[key] = change.partition_epoch
                replicas[key].hold_writes(holder)
                held.append(replicas[key])
        if held:
            await wait_until_replicated(held)
            for replica in held:
                asyncio.get_running_loop().call_later(HELD_S, replica.resume_writes, holder)

    def _ends_own_replica(self, change: InSyncReplicasChange) -> bool:
        """Whether the controller will end a move that removes this broker's replica, once it has this change."""
        image = self._node.image
        state = image.partition(change.topic_id, change.partition)
        if state is None or self._node.broker_id not in state.removing_replicas:
            return False
        in_sync = [broker_id for broker_id, _ in change.in_sync_replicas]
        minimum = min_in_sync_replicas(image.topics[change.topic_id].configs, self._reconciler.topic_defaults)
        return final_placement(state, in_sync, minimum) is not None
