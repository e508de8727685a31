"""Runs in which only wall clocks are wrong (S20), so that every decision by wall clock becomes visible.

Retention keeps a day. First a leader's clock falls a month behind: the leader must refuse no record, and hand over
once. Then the clocks of a minority jump by up to a month in either direction, and all clocks jump back together. None
of this may delete a record.
"""

from typing import TYPE_CHECKING, Final

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.course import ReplicationCourse
from tests.simulation.harness.faults.nemesis import Nemesis
from wire.errors import ErrorCode

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

MINUTE_MS: Final = 60_000
DAY_MS: Final = 24 * 60 * MINUTE_MS
JUMPS_MS: Final = (0, 3_000, 10_000, 60 * MINUTE_MS, 120 * MINUTE_MS, 30 * DAY_MS)
TOGETHER_BACK_MS: Final = (0, 0, 120 * MINUTE_MS, 120 * MINUTE_MS, 30 * DAY_MS)
NEARLY_FULL_BYTES: Final = 79 << 20
TOGETHER_SHARE: Final = 0.3
HANDED_OVER_WITHIN_S: Final = 5.0
STAYS_S: Final = 6.0
"""Longer than the interval at which the controller elects preferred leaders."""


class ClockCourse(ReplicationCourse):
    async def _before_faults(self) -> None:
        cluster = self._cluster
        await cluster.until(cluster.is_fully_replicated, "all replicas in sync", 20)
        if any(machine.clock.wall_error_ms for machine in cluster.machines.values()):
            return  # a second wrong clock could make a majority
        victim = cluster.states()[0].leader
        cluster.machines[victim].clock.wall_error_ms = -30 * DAY_MS
        self._nemesis.note(f"behind {victim}", "clock behind", f"node {victim}")

        def has_left() -> bool:
            return all(state.leader != victim for state in cluster.states())

        await cluster.until(has_left, f"node {victim} replaced as a leader", HANDED_OVER_WITHIN_S, promise="S20")
        if refused_count := self.outcomes()[ErrorCode.INVALID_TIMESTAMP.name]:
            raise ViolationError("S20", f"node {victim} has refused {refused_count} sends with right timestamps")
        states = cluster.states()
        await cluster.run_for(STAYS_S)
        if cluster.states() != states:
            raise ViolationError("S20", f"the clock is as wrong as before, and {states} became {cluster.states()}")
        cluster.machines[victim].clock.wall_error_ms = 0
        cluster.watch.wrong_clock_ids.add(victim)


class OnlyClocks(Nemesis):
    """Sets the clock of one machine of a fixed minority wrong, forwards or back, or sets all clocks back together."""

    rejecting_share = partial_partitions_share = 0.0

    def __init__(self, cluster: "SimulatedCluster", *, without: frozenset[str] = frozenset()) -> None:
        super().__init__(cluster, without=without)
        self._faults = {"clock": self._jump}
        self._directed = 0.0
        self._minority = self.rng.sample(cluster.node_ids, (len(cluster.node_ids) - 1) // 2)
        # Retention begins with the oldest segments, so it matters most by which clock the first files are dated.
        cluster.machines[self._minority[0]].clock.wall_error_ms = self.rng.choice([0, -30 * DAY_MS])
        cluster.watch.wrong_clock_ids.add(self._minority[0])
        cluster.retention_ms = DAY_MS

    def begin(self) -> None:
        super().begin()
        self.cluster.watch.only_clocks_jump = True
        # A node with a wrong clock soon leads nothing, and a follower applies retention only on such a disk (S34).
        for node_id in self._minority:
            self.cluster.machines[node_id].disk.free = NEARLY_FULL_BYTES

    def _jump(self) -> str:
        node_ids = self.cluster.node_ids
        if self.rng.random() < TOGETHER_SHARE:
            error_ms = -self.rng.choice(TOGETHER_BACK_MS)
            self.cluster.watch.majority_errors_ms.add(error_ms)
            for node_id in node_ids:
                self.cluster.machines[node_id].clock.wall_error_ms = error_ms
            return f"all nodes to {error_ms} ms"
        machine = self.cluster.machines[self.rng.choice(self._minority)]
        machine.clock.wall_error_ms = self.rng.choice(JUMPS_MS) * self.rng.choice([1, -1])
        self.cluster.watch.wrong_clock_ids.add(machine.address)
        return f"node {machine.address} to {machine.clock.wall_error_ms} ms"
