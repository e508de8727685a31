"""Runs in which the nodes have memory for only a few idempotent producers, and short-lived producers keep coming (S13).

So the nodes shrink and forget producers and refuse new ones while all other faults happen. Ten minutes would outlast a
run, so a producer stays young for `YOUNG_S`, and the short-lived producers retry only within that time.
"""

from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from logstore import producer_expiry
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.clients.clients import Producer
from tests.simulation.harness.course import ReplicationCourse
from wire.errors import ErrorCode

if TYPE_CHECKING:
    import asyncio
    from collections import Counter

    from tests.simulation.harness.faults.nemesis import Nemesis
    from tests.simulation.harness.machines.cluster import SimulatedCluster

BUDGET_BYTES: Final = 4096
YOUNG_S: Final = 20.0
"""Longer than the faults last, because the long-lived producers retry until they get a response."""
RETRY_WITHIN_S: Final = 4.0
SHORT_LIVED_COUNT: Final = 3


class ShortLivedProducer(Producer):
    """Takes a new producer id for every few batches, and sends each batch again, as after a lost response."""

    async def send_twice(self) -> None:
        while not self.cluster.sends_are_over:
            self._producer_id = -1
            if (topic_id := await self._learned()) is None:
                continue
            await self._init_producer_id()
            if self._producer_id == -1:
                continue
            sends = [self._batch(topic_id) for _ in range(self.rng.choice((1, 3)))]
            retry_deadline_s = self.cluster.loop.time() + YOUNG_S / 2
            first = await self._try(sends)
            await self.rest(self.rng.choice((0.1, 0.1, RETRY_WITHIN_S / 2)))
            again = await self._try(sends) if self.cluster.loop.time() < retry_deadline_s else first
            for one, (code, offset), (second_code, second_offset) in zip(sends, first, again, strict=True):
                self.outcomes["new producer refused"] += code == ErrorCode.NOT_ENOUGH_REPLICAS
                if code == second_code == ErrorCode.NONE and offset != second_offset:
                    raise ViolationError("S13", f"{one.values} are written at {offset} and at {second_offset}")


class FewProducersCourse(ReplicationCourse):
    def __init__(self, cluster: "SimulatedCluster", nemesis: "Nemesis") -> None:
        super().__init__(cluster, nemesis)
        cluster.settings += (f"log.dir.producer.memory.bytes={BUDGET_BYTES}",)
        self._short_lived = [
            ShortLivedProducer(
                cluster, next(self._numbers), index % cluster.partitions_count, self._values, idempotent=True
            )
            for index in range(SHORT_LIVED_COUNT)
        ]
        self._tasks: list[asyncio.Task[None]] = []
        self._forgetting_count = 0

    def outcomes(self) -> "Counter[str]":
        outcomes = sum((producer.outcomes for producer in self._short_lived), super().outcomes())
        outcomes["nodes that forgot producers"] = self._forgetting_count
        return outcomes

    async def run(self) -> None:
        with patch.object(producer_expiry, "YOUNG_MS", int(YOUNG_S * 1000)):
            await super().run()

    async def _before_faults(self) -> None:
        """Fill the memory, and wait until the first producers have become idle."""
        self._tasks = [producer.run(producer.send_twice(), "short-lived producer") for producer in self._short_lived]
        await self._cluster.run_for(YOUNG_S + 3)
        nodes = [process.node for process in self._cluster.processes.values() if process.node is not None]
        self._forgetting_count = sum(
            any(state.forgotten_producer_idle_ms is not None for state in node.directory_states()) for node in nodes
        )

    async def _heal(self) -> None:
        """Stop the short-lived producers, which could otherwise take every slot that becomes free."""
        for task in self._tasks:
            task.cancel()
        await super()._heal()

    async def _write_to_new_topics(self) -> None:
        """Other kinds of runs do that, and the next phase too. Both expect that no new producer is refused."""

    async def _block_one_link(self) -> None:
        pass
