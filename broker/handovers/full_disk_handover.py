"""Hands the partitions on this broker's full disks to in-sync replicas that have space (S19).

The broker acts only when the controller's answer to a heartbeat names the full disk, because from then on the
controller does not give the partitions back. A partition stays if all its in-sync replicas are full. A broker with one
full log directory counts as full, because other brokers do not know in which of its directories a partition lies.
"""

import asyncio
from typing import Final

from broker.disks.disk_space import reported_path
from broker.event_log import logger
from broker.handovers.leadership_handover import LeadershipHandover
from broker.node_context import NodeContext
from broker.reconciler import Reconciler
from broker.replication.replica import Replica
from metadata.broker_reports import ClusterTroubles, FullDisk, full_disks_of
from metadata.topic_names import INTERNAL_TOPICS

PAUSE_S: Final = 1.0


class FullDiskHandover:
    """The task that moves leaderships away from this broker while one of its disks is full."""

    def __init__(self, node: NodeContext, handover: LeadershipHandover, reconciler: Reconciler) -> None:
        self._node = node
        self._handover = handover
        self._reconciler = reconciler
        self._disks: tuple[FullDisk, ...] = ()
        self._is_due = asyncio.Event()

    def on_troubles(self, troubles: ClusterTroubles) -> None:
        """Learn which disks are full from a heartbeat's answer, and wake `run` if one of them is on this broker."""
        self._disks = full_disks_of(troubles)
        if any(disk.broker_id == self._node.broker_id for disk in self._disks):
            self._is_due.set()

    async def run(self) -> None:
        """Hand partitions over until cancelled."""
        while True:
            await self._is_due.wait()
            self._is_due.clear()
            if successors := self._successors():
                moved = await self._handover.transfer(successors)
                logger().warning("disk full: leaderships handed over", partitions=moved)
            await asyncio.sleep(PAUSE_S)

    def _successors(self) -> dict[int | None, list[Replica]]:
        """Return the partitions that this broker leads on a full disk, grouped by the replica that should lead next."""
        image = self._node.image
        own = {disk.path: disk for disk in self._disks if disk.broker_id == self._node.broker_id}
        in_service = {broker.broker_id for broker in image.brokers.values() if broker.in_service}
        with_space = in_service - {disk.broker_id for disk in self._disks}
        with_reserve = in_service - {disk.broker_id for disk in self._disks if disk.refuses_coordinators}
        successors: dict[int | None, list[Replica]] = {}
        for replica in self._reconciler.replicas.values():
            disk = own.get(reported_path(replica.log.disk.path)) if replica.is_leader else None
            state = None if disk is None else image.partition(*replica.key)
            if disk is None or state is None:
                continue
            in_sync = [broker_id for broker_id in state.replicas if broker_id in state.in_sync_replicas]
            able = [broker_id for broker_id in in_sync if broker_id in with_space]
            # Coordinators may write into a disk's reserve. So an internal topic also moves to a full broker, if that
            # broker has some of its reserve left and this disk has not.
            if not able and disk.refuses_coordinators and replica.topic in INTERNAL_TOPICS:
                able = [broker_id for broker_id in in_sync if broker_id in with_reserve]
            if able:
                successors.setdefault(able[0], []).append(replica)
        return successors
