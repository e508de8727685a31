"""Runs in which the usual faults strike nodes that are far apart, on links of a limited rate."""

from itertools import combinations
from random import Random
from typing import Final

from tests.simulation.harness.course import ReplicationCourse

ROUND_TRIPS_S: Final = (0.002, 0.03, 0.03, 0.15)
RATES_BYTES_PER_S: Final = (100e3, 2.5e6, 125e6)


class DistanceCourse(ReplicationCourse):
    """The links are slow until the cluster heals, because the time limits after that are for near nodes."""

    async def _before_faults(self) -> None:
        cluster = self._cluster
        rng = Random(f"{cluster.seed} distances")
        for pair in combinations(cluster.node_ids, 2):
            cluster.network.slow_down(
                *pair, round_trip_s=rng.choice(ROUND_TRIPS_S), bytes_per_s=rng.choice(RATES_BYTES_PER_S)
            )
