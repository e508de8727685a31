"""Keeps a slow disk from delaying the whole cluster (L4).

While some broker reports a slow disk, all brokers report the times of their syncs, and the answers to their heartbeats
carry all these times. This part then has two duties. On the slow broker, it gives up the leadership of the quorum. On
the other brokers, it makes the leaders take the slow broker out of their in-sync replicas. `unfit_handover.py` calls
both, and hands the slow broker's partitions over.

The slow broker goes on fetching, so it stays close behind and joins again as soon as it is well or is needed. Each
broker judges its own disks, and the controller does not, because the slow broker may be the controller and must then
resign.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from broker.disks.log_directories import LogDirectories
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.quorum_membership import hand_quorum_over
from broker.replication.replica import Replica
from metadata.broker_reports import ClusterTroubles, DiskSpeed
from metadata.deciding.disk_speeds import NO_SLOW_DISKS, DiskSpeeds
from metadata.image import Partition
from wire.errors import RefusedError

RESIGNS_EVERY_MS: Final = 10_000
"""The shortest time between two resignations of a slow leader of the quorum.

The faster voters may be unable to win an election, and then a slow controller is better than none.
"""
REMEMBERED_MS: Final = 5_000
"""How long the reported sync times of a broker stay valid after the controller last passed them on.

A new controller knows nothing about a disk until that broker's next heartbeat, and the slow broker must not rejoin the
in-sync replicas meanwhile.
"""


class SlowDisks:
    """Keeps the speeds of the cluster's disks, and acts on a slow disk of this broker or of another.

    `consider` makes a leader request the change of its in-sync replicas that is due.
    """

    def __init__(self, node: NodeContext, directories: LogDirectories, consider: Callable[[Replica], None]) -> None:
        self.speeds = NO_SLOW_DISKS
        self._node = node
        self._directories = directories
        self._consider = consider
        self._reports: dict[int, tuple[float, list[DiskSpeed]]] = {}
        """For each broker, the time at which the controller last reported its disks, and the speeds of those disks."""
        self._resigns_at_ms = self._compares_until_ms = 0.0

    def on_troubles(self, troubles: ClusterTroubles) -> None:
        """Learn the speeds of the cluster's disks from a heartbeat's answer."""
        if not (troubles.disk_speeds or self._reports or self._directories.are_compared):
            return
        now_ms = self._node.clock.monotonic_ms()
        named = dict[int, tuple[float, list[DiskSpeed]]]()
        for disk in troubles.disk_speeds or ():
            named.setdefault(disk.broker_id, (now_ms, []))[1].append(disk)
        recent = {by: report for by, report in self._reports.items() if now_ms - report[0] < REMEMBERED_MS}
        self._reports = recent | named
        self.speeds = DiskSpeeds(disk for _, disks in self._reports.values() for disk in disks)
        if self.speeds:
            self._compares_until_ms = now_ms + REMEMBERED_MS
        # Brokers keep reporting for a while after the last slow disk has recovered, so that every leader learns of the
        # recovery at once.
        self._directories.are_compared = now_ms < self._compares_until_ms

    async def give_quorum_up(self) -> None:
        """Resign as the quorum's leader if a majority of the voters is connected and has much faster disks."""
        node = self._node
        now_ms = self._node.clock.monotonic_ms()
        if not node.quorum.is_leader or now_ms < self._resigns_at_ms:
            return
        voters = node.quorum.status().voter_ids
        connected = node.quorum.connected_ids.intersection(voters)
        if 2 * sum(self.speeds.must_yield(node.broker_id, to=voter) for voter in connected) > len(voters):
            self._resigns_at_ms = now_ms + RESIGNS_EVERY_MS
            logger().warning("disk slow: resigning as the quorum's leader")
            with suppress(RefusedError):  # too many commands wait for the journal; the next attempt follows
                await hand_quorum_over(node.quorum)

    def review(self, replica: Replica, state: Partition) -> None:
        """Make this leader reconsider its in-sync replicas if one of its partition's replicas has a slow disk."""
        if not self.speeds.slow_ids.isdisjoint(state.replicas):
            self._consider(replica)
