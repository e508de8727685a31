"""The phases of a run with transactions: topics and readers, the work, healing, and a last read of everything (T3)."""

import asyncio
from abc import abstractmethod
from collections import Counter
from collections.abc import Coroutine
from typing import Any, Final, TypeVar

from broker.groups.host import OFFSETS_TOPIC
from broker.transactions.host import TRANSACTIONS_TOPIC
from metadata.requests import CreateTopicRequest
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.course import HEALED_WITHIN_S, Course
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.transactions.application import TIMEOUTS_MS, Application
from tests.simulation.transactions.faults import moments_of_doubt, old_producers
from tests.simulation.transactions.history import Attempt, History
from tests.simulation.transactions.producer import TransactionalProducer
from tests.simulation.transactions.reader import CommittedReader
from tests.simulation.transactions.topics import LASTING_TOPIC, TOPIC_SETTINGS, data_partitions, key_of
from wire.messages import ApiKey
from wire.messages.find_coordinator import GROUP, TRANSACTION, FindCoordinatorRequest

FAULTS_S: Final = 4.0
APPLICATIONS: Final = 3

Result = TypeVar("Result")


class TransactionCourse(Course):
    """A subclass has the producers."""

    timeout_ms = max(TIMEOUTS_MS)
    """The longest one of the run's transactions."""

    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        cluster.settings += TOPIC_SETTINGS
        self._history = History(self.transactions)
        self._outcomes = Counter[str]()
        self._readers: list[CommittedReader] = []

    def outcomes(self) -> Counter[str]:
        return self._outcomes

    async def run(self) -> None:
        with moments_of_doubt(self._cluster):
            await self._begin()
            await self._work()
            await self._read_everything()

    @abstractmethod
    async def _work(self) -> None:
        """Run producers and faults, and heal the cluster."""

    async def _begin(self) -> None:
        cluster = self._cluster
        await cluster.begin()
        lasting = CreateTopicRequest(
            name=LASTING_TOPIC, partitions_count=1, replication_factor=3, configs=cluster.topic_configs
        )
        cluster.ask(1, lasting)
        client = Client(cluster, next(self._history.client_numbers))
        for key_type in (GROUP, TRANSACTION):
            await self._do(client, client.ask(1, ApiKey.FIND_COORDINATOR, 3, FindCoordinatorRequest("any", key_type)))
        names = (LASTING_TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC)
        await cluster.until(lambda: all(map(cluster.watch.image.topic, names)), "the topics created", 15)
        for one in data_partitions(cluster):
            self._readers.append(reader := CommittedReader(cluster, self._history))
            reader.run(reader.follow(one.topic, one.partition), "reader")

    async def _read_everything(self) -> None:
        cluster, reader = self._cluster, CommittedReader(self._cluster, self._history)
        reading = reader.run(reader.read_to_the_ends(), "last reader")
        left_s = self._deadline_s + self.timeout_ms / 1000 - cluster.loop.time()
        await cluster.until(reading.done, "all records and offsets stable", left_s, promise="T3")
        await cluster.until(cluster.is_settled, "every replica up to date", HEALED_WITHIN_S)
        for key in map(key_of, data_partitions(cluster)):
            self._history.check_all_seen(key, cluster.checkers(*key).deleted_to)
        for checkers in cluster.watch.partitions.values():
            checkers.healed()

    async def _do(self, client: Client, step: Coroutine[Any, Any, Result]) -> Result:
        """Run a step in the client's process, and wait for its end."""
        task: asyncio.Task[Result] = client.run(step, "step")
        await self._cluster.until(task.done, f"{step.__qualname__} ended", HEALED_WITHIN_S)
        return task.result()

    def _producer(self, transactional_id: str, *, raises_epochs: bool) -> TransactionalProducer:
        producer = TransactionalProducer(
            self._cluster, self._history, transactional_id, raises_epochs=raises_epochs, timeout_ms=self.timeout_ms
        )
        producer.outcomes = self._outcomes
        return producer

    async def _fill(self, producer: TransactionalProducer) -> Attempt:
        """Begin a transaction with a batch in every partition, and an offset."""
        attempt, partitions = producer.begin(), data_partitions(self._cluster)
        await producer.add(partitions)
        await asyncio.gather(*(producer.write(attempt, one) for one in partitions), producer.commit_offset(attempt))
        return attempt


class MixedFaultsCourse(TransactionCourse):
    """Applications work while they and the cluster fail; afterwards each must commit again (L1)."""

    async def run(self) -> None:
        self._cluster.settings += ("replica.fetch.wait.max.ms=500",)  # fewer idle fetches
        with old_producers(self._cluster.seed):
            await super().run()

    async def _work(self) -> None:
        cluster = self._cluster
        applications = [Application(cluster, self._history, number, self._outcomes) for number in range(APPLICATIONS)]
        for application in applications:
            application.start()
        self._nemesis.begin()
        await cluster.run_for(FAULTS_S)
        self._nemesis.stop()
        for application in applications:
            application.is_calm = True
        await self._heal_replicas()

        def all_have_committed() -> bool:
            return cluster.is_fully_replicated() and all(application.is_done for application in applications)

        await self._soon(all_have_committed, "a commit of every application")
