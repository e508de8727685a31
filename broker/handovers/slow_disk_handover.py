"""Keeps a slow disk from delaying the whole cluster (L4).

While some broker reports a slow disk, all brokers report the times of their syncs, and the answers to their heartbeats
have them all. Then this part has two duties. On the slow broker it gives up the leadership of the quorum and of the
partitions. On the other brokers it has the leaders take the slow one out of their in-sync replicas.

The slow broker goes on fetching, so it stays close, and joins again as soon as it is well or is needed. The verdict on
a disk lives in its own broker, not in the controller, because the slow broker may be the controller and must resign.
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
"""The faster voters may be unable to win an election. Then a slow controller is better than none."""
REMEMBERED_MS: Final = 5_000
"""A new controller knows no disk until its broker's next heartbeat. The slow broker must not join meanwhile."""


class SlowDiskHandover:
    """The handover of one broker. `consider` has a leader request the change of its in-sync replicas that is due."""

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
        """By broker: when the controller has last named its disks, and those disks."""
        self._full_ids: set[int] = set()
        self._resigns_at_ms = self._compares_until_ms = 0.0
        self._is_due = asyncio.Event()

    def on_troubles(self, troubles: ClusterTroubles) -> None:
        """Take the controller's summary from the answer to a heartbeat."""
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
        # The reports outlast the last slow disk, so that every leader learns at once that it is well.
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
        """Resign if enough faster voters are connected to commit without this node."""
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
        """Have this broker's leaders consider their slow followers, and return the partitions to hand over."""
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
