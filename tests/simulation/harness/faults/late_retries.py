"""Runs in which batches are retried after they were deleted, while replicas begin empty logs and then lead (S13)."""

from typing import TYPE_CHECKING, Final

from tests.simulation.harness.clients.clients import Producer
from tests.simulation.harness.course import ReplicationCourse
from tests.simulation.harness.faults.nemesis import Nemesis

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

FAULTS: Final = ("kill", "kill leader", "power cut", "death in a write", "lost disk", "move")
TRIM_EVERY_S: Final = 0.4
RETRY_EVERY_S: Final = 0.5


class RepeatingProducer(Producer):
    """Sends its only batch again and again, as if every response were lost."""

    async def repeat(self) -> None:
        while (topic_id := await self._learned()) is None:
            pass
        while self._producer_id == -1:
            await self._init_producer_id()
        sends = [self._batch(topic_id)]
        while not self.cluster.sends_are_over:
            await self._learned()
            await self._try(sends)
            await self.rest(RETRY_EVERY_S)


class LateRetriesCourse(ReplicationCourse):
    """The checkers of the partitions find a value that is written twice."""

    async def _before_faults(self) -> None:
        cluster = self._cluster
        for partition in range(cluster.partitions_count):
            producer = RepeatingProducer(cluster, next(self._numbers), partition, self._values, idempotent=True)
            producer.run(producer.repeat(), "repeating producer")


class TrimmingNemesis(Nemesis):
    """Trims all the time, and otherwise has only the faults that leave a replica behind or change the leader."""

    def __init__(self, cluster: "SimulatedCluster", *, without: frozenset[str] = frozenset()) -> None:
        super().__init__(cluster, without=without)
        self._faults = {name: self._faults[name] for name in FAULTS}

    def begin(self) -> None:
        super().begin()
        self._trim_repeatedly(1)

    def _trim_repeatedly(self, number: int) -> None:
        self._commit(f"trim-{number}", "delete records", self._delete_records)
        self._later(TRIM_EVERY_S, lambda: self._trim_repeatedly(number + 1))
