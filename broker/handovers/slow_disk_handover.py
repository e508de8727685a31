"""Keeps a slow disk from delaying the whole cluster (L4).

While some broker reports a slow disk, all brokers report the times of their syncs, and the answers to their heartbeats
carry all these times. This part then has two duties. On the slow broker, it gives up the leadership of the quorum and
of the partitions. On the other brokers, it makes the leaders take the slow broker out of their in-sync replicas.

The slow broker goes on fetching, so it stays close behind and joins again as soon as it is well or is needed. Each
broker judges its own disks, and the controller does not, because the slow broker may be the controller and must then
resign.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from broker.disks.log_directories import LogDirectories
from broker.event_log import logger
from broker.handovers.leadership_handover import LeadershipHandover
from broker.node_context import NodeContext
from broker.quorum_membership import hand_quorum_over
from broker.replication.replica import Replica
from metadata.broker_reports import ClusterTroubles, DiskSpeed, full_disks_of
from metadata.deciding.disk_speeds import NO_SLOW_DISKS, DiskSpeeds
from wire.errors import RefusedError

PAUSE_S: Final = 1.0
RESIGNS_EVERY_MS: Final = 10_000
"""The shortest time between two resignations of a slow leader of the quorum.

The faster voters may be unable to win an election, and then a slow controller is better than none.
"""
REMEMBERED_MS: Final = 5_000
"""How long the reported sync times of a broker stay valid after the controller last passed them on.

A new controller knows nothing about a disk until that broker's next heartbeat, and the slow broker must not rejoin the
in-sync replicas meanwhile.
"""


class SlowDiskHandover:
    """The task that acts on slow disks, on this broker or on another.

    `consider` makes a leader request the change of its in-sync replicas that is due.
    """

    def __init__(
        self,
        node: NodeContext,
        handover: LeadershipHandover,
        directories: LogDirectories,
        consider: Callable[[Replica], None],
    ) -> None:
        self.speeds = NO_SLOW_DISKS
        self._node = node
        self._handover = handover
        self._directories = directories
        self._consider = consider
        self._reports: dict[int, tuple[float, list[DiskSpeed]]] = {}
        """For each broker, the time at which the controller last reported its disks, and the speeds of those disks."""
        self._full_ids: set[int] = set()
        self._resigns_at_ms = self._compares_until_ms = 0.0
        self._is_due = asyncio.Event()

    def on_troubles(self, troubles: ClusterTroubles) -> None:
        """Learn the speeds of the cluster's disks from a heartbeat's answer, and wake `run` if a disk is slow."""
        if not (troubles.disk_speeds or self._reports or self._directories.are_compared):
            return
        now_ms, named = self._node.clock.monotonic_ms(), dict[int, tuple[float, list[DiskSpeed]]]()
        for disk in troubles.disk_speeds or ():
            named.setdefault(disk.broker_id, (now_ms, []))[1].append(disk)
        recent = {by: report for by, report in self._reports.items() if now_ms - report[0] < REMEMBERED_MS}
        self._reports = recent | named
        self.speeds = DiskSpeeds(disk for _, disks in self._reports.values() for disk in disks)
        if self.speeds:
            self._compares_until_ms = now_ms + REMEMBERED_MS
            self._is_due.set()
        # Brokers keep reporting for a while after the last slow disk has recovered, so that every leader learns of the
        # recovery at once.
        self._directories.are_compared = now_ms < self._compares_until_ms
        self._full_ids = {disk.broker_id for disk in full_disks_of(troubles)}

    async def run(self) -> None:
        """Act on slow disks until cancelled."""
        while True:
            await self._is_due.wait()
            self._is_due.clear()
            await self._give_quorum_up()  # first, since the elections of leaders would wait for the slow journal
            if successors := self._review_partitions():
                moved = await self._handover.transfer(successors)
                logger().warning("disk slow: leaderships handed over", partitions=moved)
            await asyncio.sleep(PAUSE_S)

    async def _give_quorum_up(self) -> None:
        """Resign as the quorum's leader if a majority of the voters is connected and has much faster disks."""
        node, now_ms = self._node, self._node.clock.monotonic_ms()
        if not node.quorum.is_leader or now_ms < self._resigns_at_ms:
            return
        voters = node.quorum.status().voter_ids
        connected = node.quorum.connected_ids.intersection(voters)
        if 2 * sum(self.speeds.must_yield(node.broker_id, to=voter) for voter in connected) > len(voters):
            self._resigns_at_ms = now_ms + RESIGNS_EVERY_MS
            logger().warning("disk slow: resigning as the quorum's leader")
            with suppress(RefusedError):  # too many commands wait for the journal; the next attempt follows
                await hand_quorum_over(node.quorum)

    def _review_partitions(self) -> dict[int | None, list[Replica]]:
        """Return the led partitions to hand over because this broker is slow, grouped by their faster successor.

        The leader of any other partition with a slow replica is made to reconsider its in-sync replicas.
        """
        node, image, speeds = self._node, self._node.image, self.speeds
        faster_ids = {
            broker.broker_id
            for broker in image.brokers.values()
            if broker.in_service and speeds.must_yield(node.broker_id, to=broker.broker_id)
        } - self._full_ids
        successors: dict[int | None, list[Replica]] = {}
        for replica in node.replicas():
            state = image.partition(*replica.key) if replica.is_leader else None
            if state is None:
                continue
            if able := [broker_id for broker_id in state.in_sync_replicas if broker_id in faster_ids]:
                successors.setdefault(able[0], []).append(replica)
            elif not speeds.slow_ids.isdisjoint(state.replicas):
                self._consider(replica)
        return successors
