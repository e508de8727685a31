"""Judges which brokers are unfit to lead, and which replica should lead in their place (pure, S19, S20, L4, L7).

A broker may live and still be unable to do a leader's work. All such `Impairment`s are compared here, in one order. A
leader hands a partition only to a replica with a lesser impairment, and the controller elects no replica with a greater
one. So handovers for different reasons can't undo each other, or fight with the election of preferred leaders.

The judgement rests on the brokers' reports, so it is only advice. Every election that follows from it has the usual
checks, and chooses a replica that has all committed records (S3).
"""

from collections import Counter
from collections.abc import Collection, Iterable
from enum import IntEnum
from typing import NamedTuple
from uuid import UUID

from metadata.broker_reports import NAMED_MAX, ClusterTroubles, FullDisk, full_disks_of
from metadata.deciding.disk_speeds import DiskSpeeds
from metadata.image import Partition

Link = tuple[int, int]
"""A broker, and the broker whose replication port it does not reach."""


class Impairment(IntEnum):
    """Why a broker is unfit to lead a partition, from the least to the greatest impairment."""

    NONE = 0
    WRONG_CLOCK = 1
    """The broker works by the majority's time, but can't apply retention, and loses that time when it restarts."""
    FAILING_DISK = 2
    """The broker's disk keeps damaging records, so its readers often wait for a repair (S18)."""
    SLOW_DISK = 3
    """Writes wait for the broker's disk."""
    BLOCKED_LINKS = 4
    """The broker and some other leaders can't call each other, so transactions and queues that span them stop."""
    UNREACHED = 5
    """Too few followers can fetch from the broker, so its records are not replicated."""
    FULL_DISK = 6


class Handover(NamedTuple):
    successor: int
    reason: Impairment


class Fitness:
    """The impairments of the brokers `in_service`, according to the controller's summary of their reports.

    `speeds` replaces the summary's sync times, for a caller that remembers them for longer. `unheard_ids` are the
    brokers in service whose report is missing.
    """

    def __init__(
        self,
        troubles: ClusterTroubles,
        in_service: Iterable[int],
        speeds: DiskSpeeds | None = None,
        *,
        unheard_ids: Iterable[int] = (),
    ) -> None:
        self._in_service = in_service = frozenset(in_service)
        self._speeds = DiskSpeeds(troubles.disk_speeds or ()) if speeds is None else speeds
        full_disks = full_disks_of(troubles)
        self.full_ids = frozenset(disk.broker_id for disk in full_disks)
        self._nearly_full_ids = frozenset(troubles.nearly_full or ())
        # The controller says whose reports it has only while a disk is full.
        reporting = frozenset(troubles.reporting or in_service)
        self._ids_with_space = reporting - self.full_ids - self._nearly_full_ids
        self._ids_with_reserve = reporting - {disk.broker_id for disk in full_disks if disk.refuses_coordinators}
        self._wrong_clock_ids = {clock.broker_id for clock in troubles.wrong_clocks or () if clock.ahead_ms is not None}
        links = ((port.broker_id, port.owner_id) for port in troubles.unreached_ports or ())
        self._links = {link for link in links if in_service.issuperset(link)}
        self._spared = {
            (port.broker_id, port.owner_id) for port in troubles.unreached_ports or () if port.spares_fetches
        }
        self.unreached_ids = frozenset(owner_id for _, owner_id in self._links)
        """The brokers whose replication port some other broker does not reach."""
        self.blocked_ids = _blame(self._links, len(in_service))
        """The brokers with the impairment `BLOCKED_LINKS`. If there are any, all others reach each other."""
        self._failing_ids = {damage.broker_id for damage in troubles.damage or () if damage.failing_paths}
        self._gaps = {damage.broker_id: frozenset(damage.partitions) for damage in troubles.damage or ()}
        self._unlisted_ids = {
            *unheard_ids,
            *(broker_id for broker_id, keys in self._gaps.items() if len(keys) >= NAMED_MAX),
        }

    def gap_ids(self, topic_id: UUID, partition: int) -> set[int]:
        """Return the brokers whose replica of the partition has a gap, or may have one (S18)."""
        return self._unlisted_ids.union(
            broker_id for broker_id, keys in self._gaps.items() if (topic_id, partition) in keys
        )

    @property
    def passed_over(self) -> set[int]:
        """The brokers that are elected only if no other broker can lead."""
        badly_linked = self.blocked_ids or self.unreached_ids
        return {*self.full_ids, *badly_linked, *self._speeds.passed_over(), *self._wrong_clock_ids, *self._failing_ids}

    @property
    def left_out_of_balance(self) -> set[int]:
        """The brokers that don't get their preferred partitions back, because they might soon hand them over again."""
        return {*self.passed_over, *self.unreached_ids, *self._nearly_full_ids}

    def is_unreached(self, broker_id: int, partition: Partition, needed_count: int) -> bool:
        """Whether failing links would leave the broker with too few followers, if it led the partition.

        `needed_count` is how many in-sync replicas a write with acks=all needs. Even if that is 1, a leader should have
        one follower. Dead followers report no link, so they alone never make a leader unreached.
        """
        if broker_id not in self.unreached_ids:
            return False
        links = self._links - self._spared
        failing = {replica for replica in partition.replicas if (replica, broker_id) in links}
        followers = self._in_service.intersection(partition.replicas) - failing - self.full_ids - {broker_id}
        return bool(failing) and 1 + len(followers) < max(2, needed_count)

    def objection(self, successor: int, partition: Partition, needed_count: int) -> Impairment:
        """Return the impairment of `successor` if it exceeds that of the partition's leader, and else `NONE`."""
        impairment = self._impairment(successor, partition, needed_count, beside=partition.leader)
        is_greater = impairment > self._impairment(partition.leader, partition, needed_count, beside=successor)
        return impairment if is_greater else Impairment.NONE

    def candidates(self, partition: Partition, needed_count: int) -> list[int]:
        """Return the replicas in service that may take the partition over from its living leader, in-sync ones first.

        An unreached leader may already have removed its followers from the in-sync replicas. They are then eligible,
        and have all committed records, because the high watermark has not moved since (S3).
        """
        electable = partition.in_sync_replicas
        if self.is_unreached(partition.leader, partition, needed_count):
            electable += partition.eligible_leader_replicas
        return [replica for replica in electable if replica != partition.leader and replica in self._in_service]

    def handover(
        self,
        partition: Partition,
        needed_count: int,
        *,
        full_disk: FullDisk | None = None,
        is_disk_failing: bool = False,
        gap_ids: Collection[int] = (),
        is_coordinated: bool = False,
        unconfirmed: Collection[Impairment] = (),
    ) -> Handover | None:
        """Return to which replica the leader should hand the partition and why, or None if it should keep it.

        `full_disk` is the disk of the leader's replica, if that is full. A broker with one full log directory counts as
        full to others, because they do not know in which directory a partition lies. `is_coordinated` says that the
        partition belongs to a coordinator, which may write into a disk's reserve. `unconfirmed` are impairments of
        links or the clock on which the leader must not act yet. `is_disk_failing` concerns the disk of the leader's
        replica too. A replica among `gap_ids` is no better than one on such a disk.
        """
        leader = partition.leader
        candidates = self.candidates(partition, needed_count)
        own = max(self._links_and_clock(leader, partition, needed_count).difference(unconfirmed))
        if is_disk_failing:
            own = max(own, Impairment.FAILING_DISK)
        if full_disk is not None:
            own = Impairment.FULL_DISK
        impairments = {
            candidate: self._impairment(candidate, partition, needed_count, beside=leader) for candidate in candidates
        }
        impairments |= {
            candidate: max(impairments[candidate], Impairment.FAILING_DISK)
            for candidate in candidates
            if candidate in gap_ids
        }
        if Impairment.UNREACHED in unconfirmed:
            candidates = [candidate for candidate in candidates if candidate in partition.in_sync_replicas]
        for successor in sorted(candidates, key=impairments.__getitem__):
            reason = max(own, Impairment.SLOW_DISK) if self._speeds.must_yield(leader, to=successor) else own
            if self._is_better(successor, impairments[successor], reason, needed_count):
                return Handover(successor, reason)
        if is_coordinated and full_disk is not None and full_disk.refuses_coordinators:
            for successor in candidates:
                if successor in self._ids_with_reserve and not self.is_unreached(successor, partition, needed_count):
                    return Handover(successor, Impairment.FULL_DISK)
        return None

    def _is_better(self, successor: int, impairment: Impairment, reason: Impairment, needed_count: int) -> bool:
        """Whether clients gain if `successor`, which has `impairment`, replaces a leader that leaves for `reason`."""
        if impairment >= min(reason, Impairment.UNREACHED):
            return False
        if reason is Impairment.FULL_DISK:
            return successor in self._ids_with_space
        # If writes go on without followers, a second copy is not worth a leader that can't call the coordinators.
        return impairment is not Impairment.BLOCKED_LINKS or needed_count > 1

    def _impairment(self, broker_id: int, partition: Partition, needed_count: int, *, beside: int) -> Impairment:
        """Return the broker's greatest impairment. A disk is slow only compared with that of the broker `beside`."""
        impairments = self._links_and_clock(broker_id, partition, needed_count)
        if broker_id in self._failing_ids:
            impairments.add(Impairment.FAILING_DISK)
        if broker_id in self.full_ids:
            impairments.add(Impairment.FULL_DISK)
        if self._speeds.must_wait(broker_id, behind=beside):
            impairments.add(Impairment.SLOW_DISK)
        return max(impairments)

    def _links_and_clock(self, broker_id: int, partition: Partition, needed_count: int) -> set[Impairment]:
        """Return the impairments of the broker's links and clock, and `NONE`."""
        applies = {
            Impairment.NONE: True,
            Impairment.WRONG_CLOCK: broker_id in self._wrong_clock_ids,
            Impairment.BLOCKED_LINKS: broker_id in self.blocked_ids,
            Impairment.UNREACHED: self.is_unreached(broker_id, partition, needed_count),
        }
        return {impairment for impairment, is_so in applies.items() if is_so}


def _blame(links: Collection[Link], brokers_count: int) -> frozenset[int]:
    """Return a minority of the brokers such that each failing link has an end among them, or none if that fails.

    The broker with the most failing links is blamed first. Among equals it is the broker that is not reached, and then
    the broker with the highest id, so that all nodes blame the same brokers for as long as the links fail.
    """
    blamed: set[int] = set()
    while left := [link for link in links if blamed.isdisjoint(link)]:
        ends = Counter(end for link in left for end in link)
        owners = Counter(owner for _, owner in left)
        blamed.add(max((count, owners[end], end) for end, count in ends.items())[-1])
    return frozenset(blamed if 2 * len(blamed) < brokers_count else ())
