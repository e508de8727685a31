"""The clients of a cluster that an operator tampers with: they know nothing of it, and go on as they were."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from tests.simulation.harness.checkers.shadow import values_of
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.clients.clients import PRODUCE_TIMEOUT_S, PRODUCE_VERSION, Client
from tests.simulation.harness.clients.consumer import FETCH_VERSION
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS
from tests.simulation.operator.listings import Record
from tests.simulation.operator.watch import partitions_of
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.record_batch import build_batch, iterate_batches

if TYPE_CHECKING:
    from tests.simulation.operator.cluster import OperatedCluster

SEND_EVERY_S: Final = 0.12
RETRY_S: Final = 0.3
ATTEMPTS: Final = 8
BATCHES: Final = (1, 3, 5, 20)
"""How many batches a producer id is used for. A leader remembers five, so an id that is given twice meets its own."""
READ_BYTES: Final = 1 << 20


class PartitionClient(Client):
    cluster: "OperatedCluster"

    async def rest(self, seconds: float = RETRY_S) -> None:
        """As long while a condition is overdue, which may wait for this client's retries."""
        await super().rest(seconds * self.cluster.haste)

    def node_for(self, key: Key) -> int:
        """The partition's leader, or sometimes another node, which may lead in another history."""
        state = self.cluster.watch.image.partition(*key)
        if state is None or state.leader == -1 or self.rng.random() < 0.1:
            return self.rng.choice(self.cluster.node_ids)
        return state.leader


class IdempotentProducer(PartitionClient):
    """Sends a few batches to one partition, then takes a new producer id and another partition."""

    def __init__(self, cluster: "OperatedCluster", number: int, values: Iterator[int]) -> None:
        super().__init__(cluster, number)
        self.is_idle = False
        self._values = values

    async def send(self) -> None:
        while True:
            keys = self._targets()
            self.is_idle = self.cluster.sends_are_over or not keys
            if self.is_idle or (producer_id := await self._new_producer_id()) is None:
                await self.rest(RETRY_S)
                continue
            key = self.rng.choice(keys)
            for sequence in range(self.rng.choice(BATCHES)):
                if self.cluster.sends_are_over or not await self.write(key, producer_id, sequence):
                    break
                await self.rest(SEND_EVERY_S)

    def _targets(self) -> list[Key]:
        return [key for key, _ in partitions_of(self.cluster.watch.image)]

    async def write_to(self, keys: list[Key]) -> None:
        """Return when each of these partitions has acknowledged a record."""
        for key in keys:
            while (producer_id := await self._new_producer_id()) is None or not await self.write(key, producer_id, 0):
                await self.rest(RETRY_S)

    async def _new_producer_id(self) -> int | None:
        request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=60_000)
        try:
            answer = await self.ask(self.rng.choice(self.cluster.node_ids), ApiKey.INIT_PRODUCER_ID, 4, request)
        except OSError:
            return None
        if answer.error_code != ErrorCode.NONE:
            return None
        producer_id: int = answer.producer_id
        self.cluster.watch.check(self.cluster.ledger.check_producer_id, producer_id)
        return producer_id

    async def write(self, key: Key, producer_id: int, sequence: int) -> bool:
        """Send one record, again if it fails; returns whether it was acknowledged."""
        value = next(self._values)
        records = [(self.cluster.key_for(value), str(value).encode(), (), MACHINE_EPOCH_MS)]
        batch = build_batch(records, producer_id=producer_id, producer_epoch=0, base_sequence=sequence)
        data = TopicProduceData(
            topic_id=key[0], partition_data=[PartitionProduceData(index=key[1], records=bytes(batch))]
        )
        request = ProduceRequest(acks=-1, timeout_ms=int(PRODUCE_TIMEOUT_S * 1000), topic_data=[data])
        for _ in range(ATTEMPTS):
            try:
                answer = await self.ask(self.node_for(key), ApiKey.PRODUCE, PRODUCE_VERSION, request)
            except OSError:
                self.outcomes["unknown"] += 1
            else:
                result = answer.responses[0].partition_responses[0]
                if result.error_code == ErrorCode.NONE:
                    self.outcomes["ok"] += 1
                    self.cluster.ledger.acknowledge(Record(key, result.base_offset, value))
                    return True
                self.outcomes[ErrorCode(result.error_code).name] += 1
            await self.rest(RETRY_S)
        return False


class Reader(PartitionClient):
    async def read_all(self, keys: list[Key]) -> dict[Key, list[Record]]:
        """The committed records of these partitions."""
        return {key: await self._read(key) for key in keys}

    async def _read(self, key: Key) -> list[Record]:
        records: list[Record] = []
        while True:
            offset = records[-1].offset + 1 if records else 0
            if (data := await self._fetch(key, offset)) is None:
                await self.rest(RETRY_S)
            elif offset >= data.high_watermark:
                return records
            else:
                for batch in iterate_batches(data.records):
                    records += [Record(key, *one) for one in enumerate(values_of(batch), batch.base_offset)]

    async def _fetch(self, key: Key, offset: int) -> Any:
        wanted = FetchPartition(partition=key[1], fetch_offset=offset, partition_max_bytes=READ_BYTES)
        request = FetchRequest(
            max_wait_ms=0, min_bytes=0, max_bytes=READ_BYTES, topics=[FetchTopic(topic_id=key[0], partitions=[wanted])]
        )
        try:
            answer = await self.ask(self.node_for(key), ApiKey.FETCH, FETCH_VERSION, request)
        except OSError:
            return None
        data = answer.responses[0].partitions[0]
        return data if data.error_code == ErrorCode.NONE else None
