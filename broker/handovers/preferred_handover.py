"""Hands a partition to its preferred leader after the cluster has moved the partition's replicas by itself.

The leader starts this, and not the controller, so that it can first answer the writes in progress. That way the growth
of a cluster fails no write. An election can lose a race with another change of its partition, such as the new
`min.insync.replicas` at the end of a growth, so it is tried a few times. If the leader restarts or all attempts fail,
the controller's periodic election of preferred leaders does the work later.
"""

import asyncio
from typing import Final
from uuid import UUID

from broker.event_log import logger
from broker.handovers.leadership_handover import LeadershipHandover
from broker.node_context import NodeContext
from broker.reconciler import Reconciler
from broker.replication.replica import Replica
from metadata.delta import Delta
from metadata.image import Image

GATHER_S: Final = 0.2
"""How long the handover waits for further moves to end, so that one election serves many partitions."""
ATTEMPTS_MAX: Final = 5


class PreferredHandover:
    """The task that hands this broker's partitions to their preferred leaders when their automatic moves end."""

    def __init__(self, node: NodeContext, handover: LeadershipHandover, reconciler: Reconciler) -> None:
        self._handover = handover
        self._reconciler = reconciler
        self._node = node
        self._moving: set[tuple[UUID, int]] = set()
        self._attempts_left: dict[tuple[UUID, int], int] = {}
        """The number of attempts left for each partition whose move has ended and that may still need a handover."""
        self._is_due = asyncio.Event()

    def on_image_change(self, image: Image, delta: Delta) -> None:
        for topic_id, indexes in delta.changed_partitions.items():
            self._moving.update(
                (topic_id, index) for index in indexes & set(image.topics[topic_id].automatic_moves or ())
            )
        if ended := {key for key in self._moving if not _is_moving(image, *key)}:
            self._moving -= ended
            self._attempts_left |= dict.fromkeys(ended, ATTEMPTS_MAX)
            self._is_due.set()

    async def run(self) -> None:
        """Hand partitions over until cancelled."""
        while True:
            await self._is_due.wait()
            await asyncio.sleep(GATHER_S)
            self._is_due.clear()
            if successors := self._successors():
                moved = await self._handover.transfer(successors)
                logger().info("leaderships handed to their preferred brokers", partitions=moved)
            if self._attempts_left:
                self._is_due.set()

    def _successors(self) -> dict[int | None, list[Replica]]:
        """Count one attempt, and return the replicas to hand over, grouped by their preferred leader.

        Partitions that need no further attempt are forgotten.
        """
        image = self._node.image
        due, self._attempts_left = self._attempts_left, {}
        successors: dict[int | None, list[Replica]] = {}
        for key, attempts_left in sorted(due.items()):
            replica = self._reconciler.replicas.get(key)
            state = image.partition(*key)
            if state is None or state.leader != self._node.broker_id or state.leader == state.replicas[0]:
                continue
            if attempts_left > 1:
                self._attempts_left[key] = attempts_left - 1
            if replica is not None and replica.is_leader and state.replicas[0] in state.in_sync_replicas:
                successors.setdefault(state.replicas[0], []).append(replica)
        return successors


def _is_moving(image: Image, topic_id: UUID, partition: int) -> bool:
    state = image.partition(topic_id, partition)
    return state is not None and state.is_reassigning
