"""All applications of a run, which work on the same two topics and know nothing of what the operator does."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from broker.groups.host import OFFSETS_TOPIC
from broker.transactions.host import TRANSACTIONS_TOPIC
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.everything.ledger import TIERED
from tests.simulation.everything.readers import ClassicReader, ConsumerReader, GroupReader, Historian, Jobs
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.clients.clients import Client
from tests.simulation.operator.clients import IdempotentProducer
from tests.simulation.queues.workers import HttpWorker, Member
from tests.simulation.transactions.application import Application
from tests.simulation.transactions.history import Attempt
from tests.simulation.transactions.producer import TransactionalProducer
from tests.simulation.transactions.topics import data_partitions, key_of
from wire.errors import RefusedError
from wire.messages import ApiKey
from wire.messages.find_coordinator import GROUP, TRANSACTION, FindCoordinatorRequest

PRODUCERS: Final = 2
GROUPS: Final = (ConsumerReader, ClassicReader)
BURST: Final = 3
REST_S: Final = 0.5
PAUSES_S: Final = (0.0, 0.5, 1.5)
"""Within a transaction, and between two."""


class Unhurried(Client):
    """Every request costs processor time, and the steps of the operator need many seconds with few requests."""

    async def rest(self, seconds: float = 0.0) -> None:
        await asyncio.sleep(self.rng.uniform(0.5, 1.5) * REST_S)  # sleeps: virtual time


class KafkaWorker(Unhurried, Member):
    pass


class RouteWorker(Unhurried, HttpWorker):
    pass


class Producer(Unhurried, IdempotentProducer):
    def _targets(self) -> list[Key]:
        return [key_of(partition) for partition in data_partitions(self.cluster)]


class Pipeline(Application):
    """Transactions whose producer is started again whenever it gives up, as a supervisor would do."""

    def __init__(self, cluster: WholeCluster, outcomes: Counter[str]) -> None:
        super().__init__(cluster, cluster.ledger.history, cluster.seed // 4, outcomes)
        self._started: list[TransactionalProducer] = []

    def start(self, transactional_id: str | None = None) -> None:
        super().start(transactional_id)
        self._started.append(self._current)

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """End all instances, and start a new one after the block."""
        transactional_id, self._current = self._current.instance.transactional_id, None
        while self._started:
            self._started.pop().die()
        yield
        self.start(transactional_id)

    async def _work(self, producer: TransactionalProducer) -> None:
        try:
            await super()._work(producer)
        except RefusedError:
            await asyncio.sleep(max(PAUSES_S))  # sleeps: virtual time
            if producer is self._current:
                self.start(producer.instance.transactional_id)

    async def _transact(self, producer: TransactionalProducer, partitions: list) -> bool:
        return bool(partitions) and await super()._transact(producer, partitions)

    def _check_offset(self, attempt: Attempt, *, is_stable: bool) -> None:
        """Without effect: the offsets of transactions are judged in runs of their own."""

    async def _pause(self) -> None:
        await asyncio.sleep(self._rng.choice(PAUSES_S))  # sleeps: virtual time


class Clients:
    def __init__(self, cluster: WholeCluster) -> None:
        ledger = cluster.ledger
        self.outcomes = Counter[str]()
        self.members: list[GroupReader] = []
        self._cluster = cluster
        self._numbers = ledger.history.client_numbers
        values, jobs = ledger.new_values(), Jobs(ledger)
        self.producers = [Producer(cluster, next(self._numbers), values) for _ in range(PRODUCERS)]
        self.prober = Producer(cluster, next(self._numbers), values)
        self.workers = [kind(cluster, next(self._numbers), jobs) for kind in (KafkaWorker, RouteWorker)]
        self.historian = Historian(cluster, next(self._numbers))
        self.historian.has_rack = False  # it needs the partitions' ends, and those of a follower may be stale
        self._browser = Historian(cluster, next(self._numbers))
        self.pipeline = Pipeline(cluster, self.outcomes)

    def start(self) -> None:
        self.prober.run(self._find_coordinators(), "coordinators")
        for producer in self.producers:
            producer.outcomes = self.outcomes
            producer.run(producer.send(), "producer")
        for worker in self.workers:
            worker.run(worker.work(), "worker")
        self._browser.run(self._browser.browse(), "historian")
        self.pipeline.start()
        self.start_groups()

    async def _find_coordinators(self) -> None:
        """The other clients take their coordinators from the image, but only this request creates their topics."""
        cluster, client = self._cluster, self.prober
        while True:
            for key_type, name in ((GROUP, OFFSETS_TOPIC), (TRANSACTION, TRANSACTIONS_TOPIC)):
                if cluster.watch.image.topic(TIERED) and not cluster.watch.image.topic(name):
                    request = FindCoordinatorRequest("any", key_type)
                    with suppress(OSError):
                        await client.ask(client.rng.choice(cluster.node_ids), ApiKey.FIND_COORDINATOR, 3, request)
            await client.rest()

    async def write_to_all(self, count: int) -> None:
        """Return when each partition has acknowledged this many records."""
        await self.prober.write_to(self.prober._targets() * count)

    def stop(self) -> None:
        self._cluster.sends_are_over = self.pipeline.is_calm = True
        self.stop_groups()

    def start_groups(self) -> None:
        if not self.members:
            self.members = [kind(self._cluster, next(self._numbers)) for kind in GROUPS]
            for member in self.members:
                member.start()

    def stop_groups(self) -> None:
        for member in self.members:
            member.stop(leaves=True)
        self.members = []
