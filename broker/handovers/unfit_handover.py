"""Hands this broker's partitions to fitter replicas while it is unfit to lead them (S19, S20, L4, L7).

`metadata/deciding/fitness.py` has the rules. The broker applies them to the summary in the answers to its heartbeats,
because from then on the controller knows the impairment too, and does not give the partitions back. The leader acts,
and not the controller, so that it can first answer the writes under way.

Links and clocks can seem wrong for a moment, so these impairments must last. An overloaded broker is slow to answer
probes, although its port is open. So reports about its links count only while its own heartbeats go at their usual
pace.
"""

import asyncio
import math
from collections.abc import Collection, Mapping
from typing import Final

from broker.disks.disk_space import reported_path
from broker.event_log import logger
from broker.handovers.leadership_handover import LeadershipHandover
from broker.handovers.slow_disks import SlowDisks
from broker.node_context import NodeContext
from broker.replication.replica import Replica
from metadata.broker_reports import NO_TROUBLES, ClusterTroubles, UnreachedPort, full_disks_of
from metadata.deciding.elections import first_with_space
from metadata.deciding.fitness import Fitness, Impairment
from metadata.image import Partition
from metadata.topic_configs import min_in_sync_replicas
from metadata.topic_names import INTERNAL_TOPICS

PAUSE_S: Final = 1.0
LATE_MS: Final = 750
"""If the answer to a heartbeat comes this much later than the interval suggests, the node may be overloaded."""
LASTING_MS: Final = {Impairment.UNREACHED: 1_000, Impairment.BLOCKED_LINKS: 4_000}
"""For how long the reports must show an impairment of links before the broker acts on it.

Which broker is to blame for blocked links is known only when all brokers have probed them, which takes a few seconds.
"""
REST_MS: Final = 60_000
"""After a handover for its links or its clock, the broker must be fit for this long before it gets partitions back.

Otherwise a fault that comes and goes would move the leaderships each time.
"""
EVENTS: Final = {
    Impairment.FULL_DISK: "disk full: leaderships handed over",
    Impairment.UNREACHED: "not reached by followers: leaderships handed over",
    Impairment.BLOCKED_LINKS: "links to other brokers fail: leaderships handed over",
    Impairment.SLOW_DISK: "disk slow: leaderships handed over",
    Impairment.FAILING_DISK: "disk failing: leaderships handed over",
    Impairment.WRONG_CLOCK: "clock wrong: leaderships handed over",
}
"""The log's event for each reason of a handover, the most urgent reason first."""

Successors = dict[int | None, list[Replica]]


class UnfitHandover:
    """The task that moves leaderships away from this broker while it has an impairment."""

    def __init__(self, node: NodeContext, handover: LeadershipHandover, slow_disks: SlowDisks) -> None:
        self._node = node
        self._handover = handover
        self._slow_disks = slow_disks
        self._troubles = NO_TROUBLES
        self._answered_ms = self._rests_until_ms = -math.inf
        self._shown_since_ms: dict[Impairment, float] = {}
        """For each impairment of this broker's links, since when all answers have shown it and have come in time."""
        self._is_due = asyncio.Event()

    def is_resting(self) -> bool:
        """Whether the controller should not give this broker its preferred partitions back yet (`REST_MS`)."""
        return self._answered_ms < self._rests_until_ms

    @property
    def has_blocked_links(self) -> bool:
        """Whether this broker must give up all its leaderships, because its links to other brokers fail."""
        return self._has_lasted(Impairment.BLOCKED_LINKS)

    def on_troubles(self, troubles: ClusterTroubles) -> None:
        """Learn the brokers' impairments from a heartbeat's answer, and wake `run` if there may be something to do."""
        node = self._node
        now_ms = self._node.clock.monotonic_ms()
        is_in_time = now_ms - self._answered_ms <= node.config.broker_heartbeat_interval_ms + LATE_MS
        before = self._shown_since_ms if is_in_time else {}
        self._troubles = troubles
        self._answered_ms = now_ms
        self._shown_since_ms = {}
        if troubles.unreached_ports:
            fitness = self._fitness(troubles)
            shown = {Impairment.UNREACHED: fitness.unreached_ids, Impairment.BLOCKED_LINKS: fitness.blocked_ids}
            self._shown_since_ms = {
                impairment: before.get(impairment, now_ms)
                for impairment in shown
                if node.broker_id in shown[impairment]
            }
        is_troubled = bool(self._shown_since_ms) or node.clock_check.is_surely_wrong
        if is_troubled and now_ms < self._rests_until_ms:
            self._rests_until_ms = now_ms + REST_MS
        is_full = troubles.full_disks and any(disk.broker_id == node.broker_id for disk in troubles.full_disks)
        if is_troubled or is_full or self._slow_disks.speeds or (troubles.damage and self._failing_paths()):
            self._is_due.set()

    def _failing_paths(self) -> set[str]:
        own = (report for report in self._troubles.damage or () if report.broker_id == self._node.broker_id)
        return {path for report in own for path in report.failing_paths}

    async def leave_gap(self, replica: Replica, successor_ids: Collection[int]) -> None:
        """Hand a partition with a gap that can't be repaired in place to the fittest of these replicas (S18)."""
        fitness = self._fitness(self._troubles)
        if able := [broker_id for broker_id in successor_ids if broker_id not in fitness.gap_ids(*replica.key)]:
            moved = await self._handover.transfer({first_with_space(able, fitness.passed_over): [replica]})
            logger().warning("log damaged: leadership handed over", log=replica.name, partitions=moved)

    async def run(self) -> None:
        """Hand partitions over until cancelled."""
        while True:
            await self._is_due.wait()
            self._is_due.clear()
            await self._slow_disks.give_quorum_up()  # first, since the elections would wait for the slow journal
            plan = self._plan()
            for reason in EVENTS:
                if reason in plan:
                    await self._hand_over(plan[reason], reason)
            # A review visits all replicas, so it is repeated sooner only while an impairment is about to count.
            if plan or all(map(self._has_lasted, self._shown_since_ms)):
                await asyncio.sleep(PAUSE_S)

    async def _hand_over(self, successors: Successors, reason: Impairment) -> None:
        if reason in LASTING_MS or reason is Impairment.WRONG_CLOCK:
            self._rests_until_ms = self._node.clock.monotonic_ms() + REST_MS
        moved = await self._handover.transfer(successors, awaits_followers=reason is not Impairment.UNREACHED)
        logger().warning(EVENTS[reason], partitions=moved)

    def _plan(self) -> dict[Impairment, Successors]:
        """Return the partitions to hand over now, by reason and successor.

        The leaders that stay are made to go on without their slow and blocked followers.
        """
        node = self._node
        image = self._node.image
        fitness = self._fitness(self._troubles)
        own_disks = {disk.path: disk for disk in full_disks_of(self._troubles) if disk.broker_id == node.broker_id}
        unconfirmed = self._unconfirmed()
        failing_paths = self._failing_paths()
        ports = (self._troubles.unreached_ports or ()) if Impairment.UNREACHED not in unconfirmed else ()
        own_ports = {
            port.broker_id: port for port in ports if port.owner_id == node.broker_id and not port.spares_fetches
        }
        plan: dict[Impairment, Successors] = {}
        for replica in node.replicas():
            state = image.partition(*replica.key) if replica.is_leader else None
            if state is None or state.leader != node.broker_id:
                continue
            minimum = min_in_sync_replicas(image.topics[replica.key[0]].configs, node.topic_defaults)
            handover = fitness.handover(
                state,
                state.in_sync_replicas_needed(minimum),
                full_disk=own_disks.get(reported_path(replica.log.disk.path)),
                is_disk_failing=reported_path(replica.log.disk.path) in failing_paths,
                gap_ids=fitness.gap_ids(*replica.key),
                is_coordinated=replica.topic in INTERNAL_TOPICS,
                unconfirmed=unconfirmed,
            )
            if handover is not None:
                plan.setdefault(handover.reason, {}).setdefault(handover.successor, []).append(replica)
                continue
            self._slow_disks.review(replica, state)
            if own_ports:
                _leave_blocked_followers(replica, state, own_ports, state.in_sync_replicas_needed(minimum))
        return plan

    def _unconfirmed(self) -> list[Impairment]:
        """Return the impairments of links and the clock that this broker does not have, or has not had for long."""
        unconfirmed = [impairment for impairment in LASTING_MS if not self._has_lasted(impairment)]
        if not self._node.clock_check.is_surely_wrong:
            unconfirmed.append(Impairment.WRONG_CLOCK)
        return unconfirmed

    def _has_lasted(self, impairment: Impairment) -> bool:
        return self._answered_ms - self._shown_since_ms.get(impairment, math.inf) >= LASTING_MS[impairment]

    def _fitness(self, troubles: ClusterTroubles) -> Fitness:
        in_service = (broker.broker_id for broker in self._node.image.brokers.values() if broker.in_service)
        return Fitness(troubles, in_service, self._slow_disks.speeds)


def _leave_blocked_followers(
    replica: Replica, state: Partition, ports: Mapping[int, UnreachedPort], needed_count: int
) -> None:
    """Make a leader take the followers for disconnected that report its port. `ports` has each follower's report.

    A follower that has never connected in this leader epoch, or whose answers vanish, would otherwise hold up the
    writes until it counts as lagging. A follower that still gets small records stays for as long as it has all records
    and the partition needs it.
    """
    are_needed = len(set(state.in_sync_replicas) - ports.keys()) < needed_count
    for follower in replica.follower_states():
        if follower.is_in_sync and (port := ports.get(follower.broker_id)) is not None:
            keeps_up = port.loses_large_packets and follower.log_end_offset == replica.log.log_end_offset
            if not (are_needed and keeps_up):
                replica.on_follower_blocked(follower.broker_id)
