"""Runs in which a queue has a rate limit and is paused once, while its workers and the cluster fail (Q8, Q1 to Q5)."""

import asyncio
import random
from bisect import bisect_left
from typing import Any, Final

from broker.groups.host import OFFSETS_TOPIC
from metadata import group_configs as keys
from metadata.requests import AlterGroupConfigsRequest, ConfigChange
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.course import HEALED_WITHIN_S
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.queues.course import QueueCourse
from tests.simulation.queues.ledger import NEVER_S, Delivery, Ledger
from tests.simulation.queues.workers import GROUP
from tests.simulation.transactions.topics import data_partitions, key_of

RATES_PER_S: Final = (3, 5, 10)
BACKLOG_S: Final = 4
POLL_INTERVAL_S: Final = 0.05
FAILOVER_S: Final = 1.0
"""How long after a change of the coordinator the permits of the former coordinator may still be used."""


class ThrottledLedger(Ledger):
    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.paused_since_s = NEVER_S
        """Since when all nodes know of the pause, while nobody has asked to end it."""
        self.deliveries: list[Delivery] = []

    def on_delivery(self, delivery: Delivery, value: int) -> None:
        super().on_delivery(delivery, value)
        self.deliveries.append(delivery)
        if delivery.asked_s > self.paused_since_s:
            raise ViolationError("Q8", f"{delivery} came from a queue that is paused since {self.paused_since_s}")

    def check_rate(self, rate_per_s: int, failovers_s: list[float]) -> None:
        """Check every period from a request to a response. The jobs of requests within it were locked within it."""
        for start_s in {one.asked_s for one in self.deliveries}:
            for count, one in enumerate((one for one in self.deliveries if one.asked_s >= start_s), 1):
                failovers = bisect_left(failovers_s, one.received_s) - bisect_left(failovers_s, start_s - FAILOVER_S)
                if count > rate_per_s * (one.received_s - start_s + 1 + failovers):
                    raise ViolationError(
                        "Q8",
                        f"{count} deliveries from {start_s} to {one.received_s}, with a limit of {rate_per_s}/s and "
                        f"{failovers} failovers",
                    )


class ThrottledCourse(QueueCourse):
    ledger_type = ThrottledLedger
    _ledger: ThrottledLedger

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        self._rng = random.Random(cluster.seed)
        self._rate_per_s = self._rng.choice(RATES_PER_S)
        self._settings |= {keys.SHARE_RATE_LIMIT: f"{self._rate_per_s}/s"}
        self._failovers_s: list[float] = []
        self._has_resumed = False

    async def run(self) -> None:
        await super().run()
        await self._check_rate_is_reached()
        self._ledger.check_rate(self._rate_per_s, self._failovers_s)

    async def _check_rate_is_reached(self) -> None:
        """Write a backlog to a single partition of the healed cluster. Half of the workers stay there."""
        await self._cluster.until(lambda: self._has_resumed, "the queue resumed", HEALED_WITHIN_S)
        producer, deliveries = self._producer("backlog", raises_epochs=False), self._ledger.deliveries
        target, count = self._rng.choice(data_partitions(self._cluster)), BACKLOG_S * self._rate_per_s

        for worker in self._workers[:3]:
            worker.only_source = target

        async def write() -> None:
            await producer.init()
            attempt = producer.begin()
            await producer.add([target])
            for _ in range(count):
                await producer.write(attempt, target)
            await producer.end(attempt, commits=True)

        wanted_count = len(deliveries) + count
        await self._do(producer, write())
        what = f"{count} deliveries at {self._rate_per_s}/s"
        await self._cluster.until(lambda: len(deliveries) >= wanted_count, what, BACKLOG_S + 0.5, promise="Q8")

    def _time_to_finish_s(self) -> float:
        sent_count = sum(len(self._cluster.checkers(*key_of(one)).sent) for one in data_partitions(self._cluster))
        return HEALED_WITHIN_S + sent_count / self._rate_per_s

    def _start_workers(self) -> None:
        super()._start_workers()
        operator = Client(self._cluster, next(self._history.client_numbers))
        operator.run(self._pause_once(), "operator")
        operator.run(self._note_failovers(), "watch of the coordinator")

    async def _note_failovers(self) -> None:
        epoch = 0
        while True:
            former, epoch = epoch, self._cluster.watch.image.topic(OFFSETS_TOPIC).partitions[0].leader_epoch
            self._failovers_s += [self._cluster.loop.time() - POLL_INTERVAL_S] * (epoch - former)
            await asyncio.sleep(POLL_INTERVAL_S)  # sleeps: virtual time

    async def _pause_once(self) -> None:
        await asyncio.sleep(self._rng.uniform(0, 3))  # sleeps: virtual time
        await self._set_paused(is_paused=True)
        self._ledger.paused_since_s = self._cluster.loop.time()
        await asyncio.sleep(self._rng.uniform(0.5, 3))  # sleeps: virtual time
        self._ledger.paused_since_s = NEVER_S
        self._ledger.counts["pauses"] += 1
        while True:  # a request for the pause may still be on its way
            await self._set_paused(is_paused=False)
            self._has_resumed = True
            await asyncio.sleep(1)  # sleeps: virtual time

    async def _set_paused(self, *, is_paused: bool) -> None:
        """Ask until all nodes that serve clients have the setting."""
        cluster, change = self._cluster, ConfigChange(name=keys.SHARE_PAUSED, value=str(is_paused).lower())
        while True:
            nodes = {key: process.node for key, process in sorted(cluster.processes.items()) if process.is_ready}
            if nodes and all(keys.is_paused(one.image.group_configs.get(GROUP)) == is_paused for one in nodes.values()):
                return
            if nodes:
                cluster.ask(self._rng.choice([*nodes]), AlterGroupConfigsRequest(group_id=GROUP, changes=(change,)))
            await asyncio.sleep(4 * POLL_INTERVAL_S)  # sleeps: virtual time
