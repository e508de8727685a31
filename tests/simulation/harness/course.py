"""The phases of one run: clients and faults, healing, then conditions that must hold within a time limit (L1).

The other promises are checked at every event (`watch.py`).
"""

import itertools
import re
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from logstore.set_aside import SET_ASIDE
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.memory_checker import MemoryChecker
from tests.simulation.harness.clients.bound_producer import NEXT_LEADER_WITHIN_S, BoundProducer
from tests.simulation.harness.clients.clients import Producer
from tests.simulation.harness.clients.consumer import Consumer
from tests.simulation.harness.clients.new_topics import NewTopicsProducer
from tests.simulation.harness.clients.slow_readers import SlowReaders
from tests.simulation.harness.machines.machine import DISK

if TYPE_CHECKING:
    from tests.simulation.harness.faults.nemesis import Nemesis
    from tests.simulation.harness.machines.cluster import SimulatedCluster

FAULTS_S: Final = 12.0
HEALED_WITHIN_S: Final = 30.0
SETTLED_S: Final = 2.0
_FROM_REDO_LOG: Final = re.compile(rf"{DISK}/{SET_ASIDE}/[^/-]+-redo(-\d+)?/")
"""A partition's further runs of one minute go into the folders `TIME-redo-2`, `TIME-redo-3` and so on."""


class Course(ABC):
    """What clients do in one kind of run."""

    def __init__(self, cluster: "SimulatedCluster", nemesis: "Nemesis") -> None:
        self.healed_s = 0.0
        """The time until all replicas were in sync again."""
        self.transactions = Counter[str]()
        self.standstills_s: dict[str, float] = {}
        """By the single failure of a run: the longest time in which a last stable offset did not move."""
        self._cluster = cluster
        self._nemesis = nemesis
        self._deadline_s = 0.0

    @abstractmethod
    async def run(self) -> None:
        """Run all phases; raises the first violation or other error."""

    @abstractmethod
    def outcomes(self) -> Counter[str]:
        """The answers that producers got; `ok` counts acknowledged sends."""

    def check_set_aside(self) -> None:
        """S21: whatever machines do, no node sets anything aside for good, except after a doubtful election.

        A failed read may also keep a replay from putting the records of the redo log into their segment (S27).
        """
        for node_id, machine in self._cluster.machines.items():
            paths = [path for path in machine.disk.paths() if path.startswith(f"{DISK}/{SET_ASIDE}/")]
            if node_id in self._cluster.watch.unreadable:
                paths = [path for path in paths if not _FROM_REDO_LOG.match(path)]
            if any(path.split("/")[-2] not in self._cluster.watch.doubted_folders for path in paths):
                raise ViolationError("S21", f"no operator has erred, and node {node_id} has set aside {paths}")

    async def _heal_replicas(self) -> None:
        began_s = self._mend()
        await self._soon(self._cluster.is_fully_replicated, "all replicas in sync")
        self.healed_s = self._cluster.loop.time() - began_s

    def _mend(self) -> float:
        self._cluster.heal()
        now_s = self._cluster.loop.time()
        self._deadline_s = now_s + HEALED_WITHIN_S
        return now_s

    async def _soon(self, condition: Callable[[], bool], what: str) -> None:
        """Wait for a condition, at most `HEALED_WITHIN_S` after healing."""
        await self._cluster.until(condition, what, self._deadline_s - self._cluster.loop.time())


class ReplicationCourse(Course):
    """Busy producers without transactions, and readers of all speeds."""

    def __init__(self, cluster: "SimulatedCluster", nemesis: "Nemesis") -> None:
        super().__init__(cluster, nemesis)
        self._values = itertools.count()
        self._numbers = itertools.count()
        partitions = cluster.partitions_count
        self.producers = [
            Producer(cluster, number, number % partitions, self._values, idempotent=number >= partitions)
            for number in itertools.islice(self._numbers, 3 * partitions)
        ]
        self._consumer = Consumer(cluster, next(self._numbers))
        self._slow_readers = SlowReaders(cluster, next(self._numbers))
        self._memory = MemoryChecker(cluster)

    def outcomes(self) -> Counter[str]:
        return sum((producer.outcomes for producer in self.producers), Counter[str]())

    async def run(self) -> None:
        await self._use_it_while_all_fails()
        await self._heal()
        await self._write_to_new_topics()
        if not self._cluster.watch.only_clocks_jump:
            await self._block_one_link()
        for checkers in self._cluster.watch.partitions.values():
            checkers.healed()

    async def _use_it_while_all_fails(self) -> None:
        await self._cluster.begin()
        for producer in self.producers:
            producer.run(producer.send(), "producer")
        self._consumer.run(self._consumer.read(), "consumer")
        self._slow_readers.run(self._slow_readers.read(), "slow readers")
        self._memory.begin()
        await self._before_faults()
        self._nemesis.begin()
        await self._cluster.run_for(FAULTS_S)
        self._nemesis.stop()

    async def _before_faults(self) -> None:
        """A kind of run may add a phase in which the clients work and the nemesis does not."""

    async def _heal(self) -> None:
        """Wait until all replicas are in sync, all memory is released, and everything is written and read."""
        cluster = self._cluster
        await self._heal_replicas()
        self._slow_readers.catch_up()  # other clients wait while a few of them fill a node's memory
        await self._soon(self._memory.all_is_given_back, "the memory of all answers given back")
        cluster.answers_are_due = True
        before = [producer.outcomes["ok"] for producer in self.producers]

        def all_write() -> bool:
            return all(producer.outcomes["ok"] > count for producer, count in zip(self.producers, before, strict=True))

        await self._soon(all_write, "a write of every producer acknowledged")
        cluster.sends_are_over = True
        await cluster.run_for(SETTLED_S)
        await self._soon(cluster.is_settled, "every replica up to date")
        await self._soon(self._consumer.has_read_all, "everything read that was committed")

    async def _write_to_new_topics(self) -> None:
        producer = NewTopicsProducer(self._cluster, next(self._numbers))
        producer.run(producer.send(), "new topics")
        await self._soon(lambda: producer.is_done, "topics made and written to")

    async def _block_one_link(self) -> None:
        """Block a leader's link to the controller: a client that knows only this node must find the next leader."""
        cluster = self._cluster
        partition = self._nemesis.block_one_link()
        if partition is None:
            return
        leader = cluster.states()[partition].leader
        producer = BoundProducer(cluster, next(self._numbers), partition, self._values, node_id=leader)
        producer.run(producer.send(), "bound producer")
        what = f"a client that knows node {leader} only, cut off from the controller, led to the next leader"
        await cluster.until(lambda: producer.has_found_next_leader, what, NEXT_LEADER_WITHIN_S)
        self._mend()
        await self._soon(cluster.is_settled, "every replica up to date after a link was cut")
