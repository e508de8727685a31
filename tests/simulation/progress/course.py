"""Runs with the default timeouts and one lasting fault of the network, in which every client must go on (L6).

Consecutive seeds go through `NETWORK_FAULTS`. Every client reaches every node, and most begin at the fault's victim.
"""

import asyncio
import itertools
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from broker.transactions.transaction import TransactionPartition
from tests.broker.replication.model_checkers import ViolationError
from tests.progress_checks.http_clients import HttpClients, Topics
from tests.progress_checks.standstills import PROGRESS_WITHIN_S, Standstills
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.course import Course
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.faults.partial_partitions import (
    PORTS,
    BlockedLinks,
    BlockedPort,
    OnlyQuorum,
    PartialPartition,
)
from tests.simulation.harness.machines.process import http_port_of
from tests.simulation.progress.kafka_clients import FETCH_WAIT_MS, KafkaClient

SETTINGS: Final = (
    "offsets.topic.num.partitions=3",
    "transaction.state.log.num.partitions=3",
    "log.remote.storage.enable=false",
    "log.segment.bytes=1048576",
)
LASTS_S: Final = PROGRESS_WITHIN_S + 2
LONG_WAIT_MS: Final = 25_000
STARTS_WITHIN_S: Final = 30.0
AT_VICTIM: Final = 0.7
"""The share of clients that begin at the victim."""

ISOLATED: Final = "node cut off"
BESIDE: Final = "link beside the controller"
TO_CONTROLLER: Final = "link to the controller"
BLOCKED_PORTS: Final = {
    f"{port} port {'inbound' if is_inbound else 'outbound'}": (port, is_inbound)
    for port in PORTS
    for is_inbound in (True, False)
}
ONLY_QUORUM: Final = "all ports but the peer port"
NETWORK_FAULTS: Final = (ISOLATED, BESIDE, TO_CONTROLLER, *BLOCKED_PORTS, ONLY_QUORUM)


class LastingPartition(Nemesis):
    """Two consecutive seeds have the same fault: the first drops packets, and the second rejects connections."""

    cluster: WholeCluster

    def draw(self) -> PartialPartition:
        cluster, rng, self.log = self.cluster, self.rng, self.cluster.log
        self.kind, rejects = NETWORK_FAULTS[cluster.seed // 2 % len(NETWORK_FAULTS)], bool(cluster.seed % 2)
        node_id, controller_id = rng.choice(cluster.node_ids), cluster.controller_id
        assert controller_id is not None
        if self.kind in BLOCKED_PORTS:
            return BlockedPort(node_id, *BLOCKED_PORTS[self.kind], rejects)
        if self.kind == ONLY_QUORUM:
            return OnlyQuorum(node_id, rejects)
        if self.kind == ISOLATED:
            return BlockedLinks(node_id, tuple(other for other in cluster.node_ids if other != node_id), rejects)
        node_id, other_id = rng.sample([other for other in cluster.node_ids if other != controller_id], 2)
        return BlockedLinks(node_id, (other_id if self.kind == BESIDE else controller_id,), rejects)

    def strike(self, fault: PartialPartition) -> None:
        def begin() -> str:
            fault.begin(self.cluster)
            return f"{fault}, controller {self.cluster.controller_id}"

        self._commit("1", self.kind, begin)


class ProgressCourse(Course):
    _cluster: WholeCluster
    _nemesis: LastingPartition

    def __init__(self, cluster: WholeCluster, nemesis: LastingPartition) -> None:
        super().__init__(cluster, nemesis)
        cluster.settings = SETTINGS
        self._topics = Topics("events", "payments", len(cluster.node_ids))
        self._standstills = Standstills(cluster.loop.time)
        self._numbers = itertools.count()
        self._clients: list[Client] = []
        self._tasks: list[asyncio.Task[None]] = []
        self._victim_id = 0

    def outcomes(self) -> Counter[str]:
        return sum((client.outcomes for client in self._clients), Counter[str]())

    async def run(self) -> None:
        cluster, standstills = self._cluster, self._standstills
        await self._form()
        fault = self._nemesis.draw()
        self._victim_id = fault.node_id
        try:
            self._start_clients()
            await cluster.until(lambda: not standstills.without_step(0), "a step of every client", STARTS_WITHIN_S)
            await cluster.run_for(cluster.rng.uniform(0.5, 3))
            standstills.begin()
            self._nemesis.strike(fault)
            await cluster.run_for(LASTS_S)
            self._check("during the cut")
            mended_s = self._mend()
            await self._soon(lambda: not standstills.without_step(mended_s + 1) or standstills.overdue(), "progress")
            self._check("after the cut")
        finally:
            await self._end_all()

    async def _end_all(self) -> None:
        """End the clients and their requests, which would otherwise run their `finally` after the loop has closed."""
        self._cluster.heal()
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks, timeout=STARTS_WITHIN_S)
        await asyncio.sleep(1)  # sleeps: the nodes notice within this time that their clients are gone

    def _check(self, when: str) -> None:
        longest_s = self._standstills.longest_s()
        self.standstills_s[self._nemesis.kind] = max(longest_s.values())
        self._cluster.say(f"longest standstills: { {name: round(seconds, 1) for name, seconds in longest_s.items()} }")
        if overdue := self._standstills.overdue():
            stalls = ", ".join(f"{client} ({longest_s[client]:.1f} s)" for client in overdue)
            raise ViolationError("L6", f"no progress {when} ({self._nemesis.kind}): {stalls}")

    async def _form(self) -> None:
        cluster, topics = self._cluster, self._topics
        cluster.heal()
        await cluster.until(cluster.is_ready, "a new cluster ready", STARTS_WITHIN_S)
        for name in topics.plain, topics.transactional:
            finished = await cluster.kraft("topic", "create", name, "-r", "3", "-p", str(topics.partitions_count))
            assert not finished.exit_code, finished
        await cluster.run_for(0.1)

    def _node_order(self) -> list[int]:
        """The order in which one more client tries the nodes."""
        rng, node_ids = self._cluster.rng, self._cluster.node_ids
        first_id = self._victim_id if rng.random() < AT_VICTIM else rng.choice(node_ids)
        return sorted(rng.sample(node_ids, len(node_ids)), key=lambda node_id: node_id != first_id)

    def _start_clients(self) -> None:
        cluster, suffix = self._cluster, str(self._cluster.rng.randrange(1000))

        def servers() -> list[str]:
            return [f"http://127.0.0.1:{http_port_of(node_id)}" for node_id in self._node_order()]

        self._clients.append(client := Client(cluster, next(self._numbers)))
        for program in HttpClients(self._topics, self._standstills, servers, suffix).programs():
            self._tasks.append(client.run(program, "HTTP client"))
        for target in self._partitions(self._topics.plain):
            name, wait_ms = f"of partition {target.partition}", cluster.rng.choice((FETCH_WAIT_MS, LONG_WAIT_MS))
            self._start(f"producer {name}", KafkaClient.produce, target)
            self._start(f"consumer {name}", KafkaClient.consume, target, wait_ms=wait_ms)
            self._start(f"worker {name}", KafkaClient.work, f"workers-{suffix}", target, wait_ms=wait_ms)
        targets = self._partitions(self._topics.transactional)
        for way in "old", "new":
            self._start(f"{way} transactions", KafkaClient.transact, f"{way}-{suffix}", targets, is_new=way == "new")
        for manner in "steady", "restless":
            self._start(f"{manner} member", KafkaClient.take_part, f"members-{suffix}", is_restless=manner != "steady")

    def _start(self, name: str, program: Callable[..., Any], *arguments: Any, **options: Any) -> None:
        self._clients.append(client := KafkaClient(self._cluster, next(self._numbers), self._node_order()[0]))
        step = self._standstills.watch(f"Kafka {name}")
        self._tasks.append(client.run(program(client, *arguments, step, **options), name))

    def _partitions(self, name: str) -> list[TransactionPartition]:
        topic = self._cluster.watch.image.topic(name)
        assert topic is not None
        return [TransactionPartition(name, index, topic.topic_id) for index in range(len(topic.partitions))]
