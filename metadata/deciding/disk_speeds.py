"""Compares a slow disk with the disks of the other replicas (pure, L4).

A broker finds out by itself that its disk is slow (`broker/disks/sync_times.py`). That alone moves nothing, because the
other disks may be no better. So the controller, the leaders and the slow broker all use this comparison. It is only
advice: the elections and changes of in-sync replicas that follow from it have the usual checks (S2, S9).

A broker is judged by its slowest log directory. Other brokers do not know in which directory a partition is, and the
syncs that a node's loop does itself delay all partitions of the node.
"""

from collections.abc import Iterable
from typing import Final

from metadata.broker_reports import DiskSpeed

LEAVES_AT_FACTOR: Final = 10
"""A slow broker gives way to a broker whose syncs are at least this many times as fast."""
STAYS_OUT_AT_FACTOR: Final = 5
"""A slow broker that has given way stays out while the other broker is at least this many times as fast.

This is lower than `LEAVES_AT_FACTOR`, so that a broker near that limit does not leave and join again and again.
"""
IN_SYNC_REPLICAS_MIN: Final = 2
"""How many faster replicas must remain if a slow replica leaves, because a slow copy is better than no second copy."""


class DiskSpeeds:
    """The sync times that the brokers have last reported. The object is false while no disk is slow."""

    def __init__(self, disks: Iterable[DiskSpeed] = ()) -> None:
        self.disks = tuple(sorted(disks, key=lambda disk: (disk.broker_id, disk.sync_ms)))
        self._slowest = {disk.broker_id: disk for disk in self.disks}
        self.slow_ids = frozenset(disk.broker_id for disk in self.disks if disk.is_slow)
        """The brokers with a disk that is slow, or that was slow and has not yet been fast for long enough."""
        self._still_slow_ids = frozenset(disk.broker_id for disk in self.disks if disk.is_slow and not disk.well_in_ms)

    def __bool__(self) -> bool:
        return bool(self.slow_ids)

    def must_yield(self, broker_id: int, *, to: int) -> bool:
        """Whether the broker's disk is slow now, and so much slower than that of broker `to` that it must give way.

        To give way is to give up a leadership, or to leave the in-sync replicas.
        """
        return broker_id in self._still_slow_ids and self._is_slower(broker_id, to, LEAVES_AT_FACTOR)

    def must_wait(self, broker_id: int, *, behind: int) -> bool:
        """Whether the broker's disk is still too slow, compared with that of `behind`, to get back what it gave up."""
        return broker_id in self.slow_ids and self._is_slower(broker_id, behind, STAYS_OUT_AT_FACTOR)

    def passed_over(self) -> frozenset[int]:
        """Return the slow brokers that elections avoid, because some other broker is much faster."""
        return frozenset(
            slow_id for slow_id in self.slow_ids if any(self.must_wait(slow_id, behind=peer) for peer in self._slowest)
        )

    def keeps_out(self, broker_id: int, others: Iterable[int], *, is_in_sync: bool, min_in_sync_replicas: int) -> bool:
        """Whether a follower's slow disk makes it leave the in-sync replicas, or keeps it from joining them.

        `others` are the in-sync replicas that stay. Enough of them must be much faster than the follower. So if two of
        three replicas are slow, both stay in sync, because writes would wait for the remaining slow replica anyway.
        """
        faster_count = sum(
            self.must_yield(broker_id, to=other) if is_in_sync else self.must_wait(broker_id, behind=other)
            for other in others
        )
        return faster_count >= max(IN_SYNC_REPLICAS_MIN, min_in_sync_replicas)

    def _is_slower(self, broker_id: int, other_id: int, factor: int) -> bool:
        """Whether the broker may give way, and its syncs take at least `factor` times as long as those of `other_id`.

        The answer is False if `other_id` has reported no time.
        """
        slow = self._slowest[broker_id]
        other = self._slowest.get(other_id)
        return slow.may_yield and other is not None and slow.sync_ms >= factor * other.sync_ms


NO_SLOW_DISKS: Final = DiskSpeeds()
