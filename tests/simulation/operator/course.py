"""The phases of a run in which the operator is the fault: ordinary days with backups, a mistake, and the way out."""

import itertools
from collections import Counter
from random import Random
from typing import TYPE_CHECKING, Any, Final

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.course import HEALED_WITHIN_S, Course
from tests.simulation.operator.advice import Advice
from tests.simulation.operator.clients import IdempotentProducer, Reader
from tests.simulation.operator.cluster import OperatedCluster
from tests.simulation.operator.mistakes import START_DELAYS_S, Mistakes
from tests.simulation.operator.watch import partitions_of

if TYPE_CHECKING:
    import asyncio

PRODUCERS: Final = 3
POLL_INTERVAL_S: Final = 0.5
"""How often the operator reads what the nodes say."""


class OperatorCourse(Course):
    _cluster: OperatedCluster
    _nemesis: Mistakes

    def __init__(self, cluster: OperatedCluster, nemesis: Mistakes) -> None:
        super().__init__(cluster, nemesis)
        values = itertools.count()
        self._rng = Random(f"{cluster.seed} course")
        self._producers = [IdempotentProducer(cluster, number, values) for number in range(PRODUCERS)]
        self._reader = Reader(cluster, PRODUCERS)
        self._advice = Advice(nemesis)

    def outcomes(self) -> Counter[str]:
        return sum((producer.outcomes for producer in self._producers), self._advice.followed)

    def check_set_aside(self) -> None:
        """Without effect: after a mistake records are set aside with good reason."""

    async def run(self) -> None:
        self._mend()
        await self._soon(self._cluster.is_whole, "all nodes ready")
        await self._nemesis.create_topic()
        for producer in self._producers:
            producer.run(producer.send(), "producer")
        await self._work()
        super().check_set_aside()
        await self._err()
        if self._rng.random() < 0.3:
            await self._work()
            await self._err()

    async def _work(self) -> None:
        operator, rng = self._nemesis, self._rng
        before, after = rng.randint(0, 1), rng.randint(1, 3)
        for step in [operator.create_topic, *[operator.work] * before, operator.back_up, *[operator.work] * after]:
            await step()
            self._mend()
            await self._soon(self._cluster.is_whole, "the cluster whole on an ordinary day")
            await self._cluster.run_for(rng.uniform(0.2, 0.8))

    async def _err(self) -> None:
        """Make a mistake, and follow the advice of the nodes: at once in some runs, else when all have started."""
        cluster, nemesis = self._cluster, self._nemesis
        is_hasty, has_faults = self._rng.random() < 0.5, self._rng.random() < 0.4
        await nemesis.err()
        if has_faults:
            nemesis.begin()
        until_s = cluster.loop.time() + max(START_DELAYS_S) + 2 * has_faults
        while cluster.loop.time() <= until_s:
            await cluster.run_for(POLL_INTERVAL_S)
            if is_hasty:
                self._advice.follow()
        nemesis.stop()
        began_s = self._mend()
        while not cluster.is_whole():
            if cluster.loop.time() > self._deadline_s:
                raise ViolationError("L1", f"not whole after {HEALED_WITHIN_S} s; nodes say {self._advice.reasons()}")
            self._advice.follow()
            await cluster.run_for(POLL_INTERVAL_S)
        self.healed_s = max(self.healed_s, cluster.loop.time() - began_s)
        await self._check_records()

    async def _check_records(self) -> None:
        """Write to every partition, and read all of them while no producer writes."""
        cluster, producer = self._cluster, self._producers[0]
        cluster.sends_are_over = True
        self._mend()
        await self._soon(lambda: all(one.is_idle for one in self._producers), "all sends answered")
        keys = [key for key, _ in partitions_of(cluster.watch.image)]
        await self._finish(producer.run(producer.write_to(keys), "last writes"), "a write to every partition")
        await self._soon(cluster.is_whole, "the cluster whole after the last writes")
        served = await self._finish(self._reader.run(self._reader.read_all(keys), "reader"), "all partitions read")
        cluster.ledger.check(served, cluster.watch.deleted_topics)
        for key, state in partitions_of(cluster.watch.image):
            for node_id in state.replicas:
                cluster.ledger.check_replica(node_id, key, served[key])
        cluster.sends_are_over = False

    async def _finish(self, task: "asyncio.Task[Any]", what: str) -> Any:
        await self._soon(task.done, what)
        return task.result()
