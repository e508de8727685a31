"""A producer that writes to topics right after their creation, several batches at a time.

If all nodes run and the followers are connected, `acks=all` takes milliseconds: it never waits for the end of a
follower's long poll (L1).
"""

import asyncio
from typing import TYPE_CHECKING, Any, Final

from metadata.image import Topic
from metadata.requests import CreateTopicRequest
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.clients.client_connection import error_of
from tests.simulation.harness.clients.clients import PRODUCE_VERSION, Client
from tests.simulation.harness.machines.process import FETCH_WAIT_MS
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.record_batch import build_batch

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

TOPICS: Final = 5
PARTITIONS: Final = 3
BATCHES: Final = 3
FIRST_VALUE: Final = 1 << 40
"""Above the values of all other producers."""
EXPECTED_WITHIN_S: Final = FETCH_WAIT_MS / 2000


class NewTopicsProducer(Client):
    """Creates and writes to one topic after another."""

    def __init__(self, cluster: "SimulatedCluster", number: int) -> None:
        super().__init__(cluster, number)
        self.is_done = False
        self._connected: set[tuple[int, int]] = set()
        """The connections between nodes when the topic was created."""

    async def send(self) -> None:
        for number in range(TOPICS):
            self._connected = self.cluster.network.connected()
            topic = await self._create(f"new-{number}")
            writes = [self._write(topic, partition) for partition in range(PARTITIONS)]
            await asyncio.gather(*writes)
            await self.rest(0.05)
        self.is_done = True

    async def _create(self, name: str) -> Topic:
        cluster = self.cluster
        request = CreateTopicRequest(
            name=name, partitions_count=PARTITIONS, replication_factor=3, configs=cluster.topic_configs
        )
        cluster.ask(self.rng.choice(cluster.node_ids), request)
        while (topic := cluster.watch.image.topic(name)) is None:  # noqa: ASYNC110 - see `sleeps`
            await asyncio.sleep(0.001)  # sleeps: virtual time
        return topic

    async def _write(self, topic: Topic, partition: int) -> None:
        """Send until everything is acknowledged; the leader may not know yet that it leads."""
        checkers = self.cluster.checkers(topic.topic_id, partition)
        for value in range(FIRST_VALUE, FIRST_VALUE + BATCHES):
            checkers.sent.add(value)
        left = list(range(FIRST_VALUE, FIRST_VALUE + BATCHES))
        while left:
            connection = await self.connected(topic.partitions[partition].leader)
            began_s = self.cluster.loop.time()
            asked = [
                connection.send(ApiKey.PRODUCE, PRODUCE_VERSION, _request(topic, partition, value)) for value in left
            ]
            answers = await self.answers(connection, asked)
            took_s = self.cluster.loop.time() - began_s
            if took_s > EXPECTED_WITHIN_S and self._followers_are_connected(topic, partition):
                raise ViolationError("L1", f"{topic.name}-{partition}, just made, takes {took_s:.3f} s for acks=all")
            left = [value for value, answer in zip(left, answers, strict=True) if not _is_acknowledged(answer)]
            await self.rest(0.005)

    def _followers_are_connected(self, topic: Topic, partition: int) -> bool:
        state = topic.partitions[partition]
        return {(follower, state.leader) for follower in {*state.replicas} - {state.leader}} <= self._connected


def _request(topic: Topic, partition: int, value: int) -> ProduceRequest:
    batch = bytes(build_batch([(None, str(value).encode(), (), MACHINE_EPOCH_MS)]))
    data = [TopicProduceData(topic_id=topic.topic_id, partition_data=[PartitionProduceData(partition, records=batch)])]
    return ProduceRequest(acks=-1, timeout_ms=1_000, topic_data=data)


def _is_acknowledged(answer: "asyncio.Future[Any] | None") -> bool:
    if answer is None or error_of(answer) is not None:
        return False
    return bool(answer.result().responses[0].partition_responses[0].error_code == ErrorCode.NONE)
