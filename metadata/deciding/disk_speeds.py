"""Compare a slow disk with the disks of the other replicas (pure, L4).

A broker finds out by itself that its disk is slow (`broker/disks/sync_times.py`). That alone moves nothing, because the
other disks may be no better. The controller, the leaders and the slow broker therefore all ask this comparison, which
is advice: every election and every change of in-sync replicas that follows from it has the usual checks (S2, S9).

A broker counts with its slowest log directory. Other brokers do not know in which directory a partition is, and the
syncs that a node's loop does itself delay all partitions of the node.
"""

from collections.abc import Iterable
from typing import Final

from metadata.broker_reports import DiskSpeed

LEAVES_AT_FACTOR: Final = 10
STAYS_OUT_AT_FACTOR: Final = 5
"""Lower than the factor for leaving, so that a broker near that limit does not leave and join again and again."""
IN_SYNC_REPLICAS_MIN: Final = 2
"""A slow disk is better than none: it stays in sync rather than leave the records on a single disk."""


class DiskSpeeds:
    """The latest reports of the brokers. It is empty, and false, while no disk is slow."""

    def __init__(self, disks: Iterable[DiskSpeed] = ()) -> None:
        self.disks = tuple(sorted(disks, key=lambda disk: (disk.broker_id, disk.sync_ms)))
        self._slowest = {disk.broker_id: disk for disk in self.disks}
        self.slow_ids = frozenset(disk.broker_id for disk in self.disks if disk.is_slow)
        """The brokers with a disk that is slow, or was and has not been well for long enough."""
        self._still_slow_ids = frozenset(disk.broker_id for disk in self.disks if disk.is_slow and not disk.well_in_ms)

    def __bool__(self) -> bool:
        return bool(self.slow_ids)

    def must_yield(self, broker_id: int, *, to: int) -> bool:
        """Whether the broker must give a leadership or its place in sync up, as far as the broker `to` is concerned."""
        return broker_id in self._still_slow_ids and self._is_slower(broker_id, to, LEAVES_AT_FACTOR)

    def must_wait(self, broker_id: int, *, behind: int) -> bool:
        """Whether the broker must not get back what it has given up to the broker `behind`."""
        return broker_id in self.slow_ids and self._is_slower(broker_id, behind, STAYS_OUT_AT_FACTOR)

    def passed_over(self) -> frozenset[int]:
        """The brokers that elections avoid, because some other broker is much faster."""
        return frozenset(
            slow_id for slow_id in self.slow_ids if any(self.must_wait(slow_id, behind=peer) for peer in self._slowest)
        )

    def keeps_out(self, broker_id: int, others: Iterable[int], *, is_in_sync: bool, min_in_sync_replicas: int) -> bool:
        """Whether a follower must leave the in-sync replicas, or stay out of them. `others` are those that stay.

        Only the much faster ones of the others count towards the minimum. So two slow replicas of three both stay:
        writes would wait for the one that is left anyway.
        """
        faster_count = sum(
            self.must_yield(broker_id, to=other) if is_in_sync else self.must_wait(broker_id, behind=other)
            for other in others
        )
        return faster_count >= max(IN_SYNC_REPLICAS_MIN, min_in_sync_replicas)

    def _is_slower(self, broker_id: int, other_id: int, factor: int) -> bool:
        """A broker that has reported no time is not taken for fast."""
        slow, other = self._slowest[broker_id], self._slowest.get(other_id)
        return slow.may_yield and other is not None and slow.sync_ms >= factor * other.sync_ms


NO_SLOW_DISKS: Final = DiskSpeeds()
