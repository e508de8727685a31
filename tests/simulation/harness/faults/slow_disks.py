"""Runs in which disks are slow for long enough that their nodes give up what they have (L4).

First a disk becomes slow in a cluster without other faults, and in some runs a second one too. Then all the usual
faults strike while those disks stay slow, so that a replica that was left out is needed again.
"""

from random import Random
from typing import TYPE_CHECKING, Final

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.course import ReplicationCourse
from tests.simulation.harness.faults.nemesis import Nemesis

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

SYNCS_S: Final = ((0.7, 0.9), (1.4, 1.6), (0.6, 2.5))
SECOND_DISK_SHARE: Final = 0.4
LEFT_WITHIN_S: Final = 20.0
STAYS_S: Final = 3.0


class SlowDiskCourse(ReplicationCourse):
    def __init__(self, cluster: "SimulatedCluster", nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        # With the short time of the other runs, a slow follower would leave because it lags.
        cluster.settings += ("replica.lag.time.max.ms=10000",)

    async def _before_faults(self) -> None:
        cluster, rng = self._cluster, Random(f"{self._cluster.seed} slow disks")
        await cluster.until(cluster.is_fully_replicated, "all replicas in sync", LEFT_WITHIN_S)
        slow_ids = {*rng.sample(cluster.states()[0].replicas, 2 if rng.random() < SECOND_DISK_SHARE else 1)}
        sync_s = rng.choice(SYNCS_S)
        for node_id in sorted(slow_ids):
            cluster.machines[node_id].sync_s = sync_s
            self._nemesis.note(f"slow {node_id}", "lasting slow disk", f"node {node_id}")

        def has_left() -> bool:
            """Whether no slow replica leads, and the slow ones are in sync exactly where two fast ones are lacking."""
            for state in cluster.states():
                fast = {*state.replicas} - slow_ids
                wanted = fast if len(fast) >= 2 else {*state.replicas}
                if len(state.in_sync_replicas) < 2:
                    raise ViolationError("L4", f"slow disks have left a single replica in sync: {state}")
                if state.leader not in fast or {*state.in_sync_replicas} != wanted:
                    return False
            return True

        await cluster.until(has_left, f"slow nodes {sorted(slow_ids)} left out", LEFT_WITHIN_S, promise="L4")
        cluster.haste, states = 1.0, cluster.states()
        await cluster.run_for(STAYS_S)
        if cluster.states() != states:
            raise ViolationError("L4", f"the disks are as slow as before, and {states} became {cluster.states()}")
