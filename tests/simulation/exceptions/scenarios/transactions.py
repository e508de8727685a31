"""Transactions with both of Kafka's protocols, and atomic batches over HTTP."""

from typing import Final

from tests.simulation.exceptions.clients import (
    CLUSTER,
    GROUPS,
    TOPIC,
    TRANSACTIONS,
    HttpClient,
    KafkaClient,
    committed_offsets,
    text,
)
from tests.simulation.exceptions.scenarios.scenario import Scenario
from wire.messages import ApiKey
from wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from wire.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from wire.messages.describe_transactions import DescribeTransactionsRequest
from wire.messages.end_txn import EndTxnRequest
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)

TIMEOUT_MS: Final = 20_000


class Transactions(Scenario):
    """Commits, aborts and commits a transaction with a record and offsets, by the protocol of KIP-890."""

    sizes = (1, 3)
    is_classic = False

    async def act(self) -> None:
        world = self.world
        name = self.name
        coordinator = KafkaClient(world, TRANSACTIONS)
        groups = KafkaClient(world, GROUPS)
        leader = KafkaClient(world)
        version = 3 if self.is_classic else 5
        producer = await coordinator.ask(ApiKey.INIT_PRODUCER_ID, 4, InitProducerIdRequest(name, TIMEOUT_MS))
        committed = -1
        for number, commits in enumerate((True, False, True)):
            ids = (producer.producer_id, producer.producer_epoch)
            world.step = "produce again" if number else "produce"
            if self.is_classic:
                partitions = AddPartitionsToTxnRequest([], name, *ids, [AddPartitionsToTxnTopic(TOPIC, [0])])
                await coordinator.ask(ApiKey.ADD_PARTITIONS_TO_TXN, 3, partitions)
                await coordinator.ask(ApiKey.ADD_OFFSETS_TO_TXN, 3, AddOffsetsToTxnRequest(name, *ids, name))
            await leader.write(
                f"{name}{number}",
                version=11 if self.is_classic else 12,
                transactional_id=name,
                producer_id=producer.producer_id,
                producer_epoch=producer.producer_epoch,
                base_sequence=number if self.is_classic else 0,
                is_transactional=True,
            )
            world.step = "offsets"
            offsets = [TxnOffsetCommitRequestPartition(partition, 10 + number) for partition in (0, 1)]
            topics = [TxnOffsetCommitRequestTopic(TOPIC, partitions=offsets)]
            await groups.ask(ApiKey.TXN_OFFSET_COMMIT, version, TxnOffsetCommitRequest(name, name, *ids, topics=topics))
            world.step = "commit" if commits else "abort"
            ended = await coordinator.ask(ApiKey.END_TXN, version, EndTxnRequest(name, *ids, commits))
            producer = producer if self.is_classic else ended
            (self.exactly_once if commits else self.never).append(f"{name}{number}")
            committed = 10 + number if commits else committed
            self.expect(await committed_offsets(world, name), [committed, committed])

    async def state(self) -> object:
        request = DescribeTransactionsRequest([self.name])
        response = await KafkaClient(self.world, TRANSACTIONS).ask(ApiKey.DESCRIBE_TRANSACTIONS, 0, request)
        (known,) = response.transaction_states
        # The last transaction may still be completing, which changes no more than the word before "Commit".
        decision = known.transaction_state.removeprefix("Prepare").removeprefix("Complete")
        offsets = await committed_offsets(self.world, self.name)
        return await super().state(), offsets, known.producer_id, known.producer_epoch, decision


class ClassicTransactions(Transactions):
    """The transactions of `Transactions`, by the protocol before KIP-890."""

    is_classic = True


class Atomic(Scenario):
    """Two atomic batches of a named writer, and one without a writer."""

    sizes = (1, 3)

    async def act(self) -> None:
        client = HttpClient(self.world)
        path = f"{CLUSTER}/records:batch"
        for sequence in (1, 2):
            self.world.step = f"batch {sequence}"
            entries = [_entry(f"{self.name}{sequence}", partition) for partition in (0, 1)]
            body = {"atomic": True, "writer": self.name, "sequence": sequence, "entries": entries}
            await client.ask("POST", path, body)
            self.exactly_once.append(f"{self.name}{sequence}")
        self.world.step = "no writer"
        await client.ask("POST", path, {"atomic": True, "entries": [_entry(self.name, 0)]})
        self.at_least_once.append(self.name)


def _entry(value: str, partition: int) -> dict:
    return {"topic_name": TOPIC, "partition_id": partition, "value": text(value)}


ALL: Final = (Transactions, ClassicTransactions, Atomic)
