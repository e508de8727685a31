"""Runs in which nothing fails but the links of one node, which reject again and again (L3).

The first rejection is long enough for an early fence. Each later one is shorter than every timeout, so it can move a
leadership or the controller only if the nodes still believe that node's sign of death.
"""

from typing import TYPE_CHECKING, Final

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.faults.nemesis import Nemesis

if TYPE_CHECKING:
    from tests.simulation.harness.faults import refusals
    from tests.simulation.harness.machines.cluster import SimulatedCluster

FIRST_S: Final = 0.6
LATER_S: Final = 0.15
PAUSE_S: Final = (0.5, 1.0)


class FlappingLinks(Nemesis):
    """The victim is the controller or the leader of a partition, and its links reject in one direction or in both."""

    def __init__(self, cluster: "SimulatedCluster", *, without: frozenset[str] = frozenset()) -> None:
        super().__init__(cluster, without=without)
        self._directed = 0.0
        self._links: list[refusals.Link] = []
        self._victim = self._fences_count = 0
        self._before = (0, 0)
        """The number of elections of partition leaders, and the quorum's term, before the first rejection."""

    def begin(self) -> None:
        self.is_over = False
        self._later(1.0, self._begin_flapping)

    def _begin_flapping(self) -> None:
        cluster = self.cluster
        victim = self.rng.choice([cluster.metadata.leader_id, *(state.leader for state in cluster.states())])
        assert victim is not None
        self._links = [(other, victim) for other in cluster.node_ids if other != victim]
        if self.rng.random() < 0.5:
            self._links += [(target, source) for source, target in self._links]
        self._before = cluster.watch.elections, cluster.metadata.term
        self._victim, cluster.metadata.on_commit = victim, self._on_commit
        self._flap(FIRST_S)

    def _on_commit(self, index: int, command: bytes) -> None:
        watch = self.cluster.watch
        was_fenced = watch.image.brokers[self._victim].fenced
        watch.committed(index, command)
        self._fences_count += watch.image.brokers[self._victim].fenced and not was_fenced

    def _flap(self, for_s: float) -> None:
        self._number += 1
        self._commit(str(self._number), "rejecting link", lambda: self._reject(self._links, for_s))
        self._later(for_s + self._times.uniform(*PAUSE_S), lambda: self._flap(LATER_S))

    def stop(self) -> None:
        super().stop()
        cluster = self.cluster
        elections, terms = cluster.watch.elections - self._before[0], cluster.metadata.term - self._before[1]
        # Each leadership may go once, and return once to its preferred leader.
        # A controller that is the victim takes the others for dead, and may move it once more before it is replaced.
        if elections > (2 + terms) * cluster.partitions_count or terms > 1 or self._fences_count > 1:
            changes = f"{self._fences_count} fences, {elections} elections and {terms} new controllers"
            raise ViolationError("L3", f"{self._number} rejections of {self._links} caused {changes}")
