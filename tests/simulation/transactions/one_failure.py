"""Runs with the default timeouts and a single failure: how long does a last stable offset stand still?

The failure comes at a transaction's moment of doubt, and lasts beyond the bound. Clients ask again after half a second,
so the figure is the cluster's, plus up to a second of their pauses.
"""

import asyncio
import errno
from collections.abc import Callable, Collection
from itertools import pairwise
from typing import Final

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.transactions.course import TransactionCourse
from tests.simulation.transactions.producer import TransactionalProducer
from tests.simulation.transactions.topics import TOPIC_SETTINGS

STANDSTILL_S_MAX: Final = 10.0
LASTS_S: Final = 14.0
ANSWER_TIMEOUT_S: Final = 0.5
PAUSE_S: Final = 0.4
FAILURES: Final = ("kill", "reboot", "power cut", "pause", "isolate", "disk error", "reset connections", "cut link")


class OneFailure(Nemesis):
    """Consecutive seeds go through `FAILURES`."""

    def begin(self) -> None:
        self.is_over = False
        self._moment = self.rng.choice(["decides", "marks", "verifies"]), self.rng.randint(3, 6)

    def _at_point(self, point: str, node_ids: Collection[int]) -> None:
        self._points[point] += 1
        if not self.is_over and (point, self._points[point]) == self._moment:
            victim = self.rng.choice([*node_ids, self.rng.choice(self.cluster.node_ids)])
            kind = FAILURES[self.cluster.seed % len(FAILURES)]
            self._later(self.rng.uniform(0, 0.002), lambda: self._commit("1", kind, self._failures(victim)[kind]))

    def _failures(self, node_id: int) -> dict[str, Callable[[], str | None]]:
        return {
            "kill": lambda: self._kill_one(node_id, 2 * LASTS_S),
            "reboot": lambda: self._kill_one(node_id, 1.0),
            "power cut": lambda: self._fail_power_of(node_id, 2 * LASTS_S),
            "pause": lambda: self._pause_one(node_id, 2 * LASTS_S),
            "isolate": lambda: self._isolate_one(node_id, 2 * LASTS_S),
            "disk error": lambda: self._fail_sync(node_id),
            "reset connections": self._reset_connections,
            "cut link": lambda: self._block_a_link_of(node_id),
        }

    def _fail_sync(self, node_id: int) -> str:
        self.cluster.machines[node_id].disk.fail("fdatasync", errno.EIO, path=".log")
        self.cluster.watch.failing_syncs.add(node_id)
        return f"node {node_id}"

    def _block_a_link_of(self, node_id: int) -> str:
        other = self.rng.choice([one for one in self.cluster.node_ids if one != node_id])
        self._block(node_id, other, 2 * LASTS_S)
        self._block(other, node_id, 2 * LASTS_S)
        return f"{node_id} and {other}, controller {self.cluster.metadata.leader_id}"


class OneFailureCourse(TransactionCourse):
    """A producer of each way commits to all partitions; no transaction may be refused."""

    timeout_ms = 60_000

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        cluster.settings = TOPIC_SETTINGS

    async def _work(self) -> None:
        cluster = self._cluster
        producers = [self._producer(f"id-{way}", raises_epochs=bool(way)) for way in range(2)]
        for client in (*producers, *self._readers):
            client.answer_timeout_s = ANSWER_TIMEOUT_S
        tasks = [producer.run(self._commit_steadily(producer), "transactions") for producer in producers]
        self._nemesis.begin()
        await cluster.until(lambda: self._nemesis.names, "the failure", LASTS_S)
        failed_s = cluster.loop.time()
        await cluster.run_for(LASTS_S)
        self._measure(failed_s)
        self._nemesis.stop()
        cluster.sends_are_over = True
        await self._heal_replicas()
        await self._soon(lambda: all(task.done() for task in tasks), "the last transactions committed")

    async def _commit_steadily(self, producer: TransactionalProducer) -> None:
        await producer.init()
        while not self._cluster.sends_are_over:
            await producer.end(await self._fill(producer), commits=True)
            if producer.needs_new_epoch:
                await producer.init()
            await asyncio.sleep(PAUSE_S)  # sleeps: virtual time

    def _measure(self, failed_s: float) -> None:
        (failure,) = self._nemesis.fault_counts
        self.standstills_s[failure] = longest_s = max(
            later_s - max(earlier_s, failed_s)
            for reader in self._readers
            for earlier_s, later_s in pairwise([0.0, *reader.advances_s, self._cluster.loop.time()])
        )
        if longest_s > STANDSTILL_S_MAX:
            raise ViolationError("T3", f"after one failure ({failure}) a reader got no further for {longest_s:.1f} s")
