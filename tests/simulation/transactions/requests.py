"""The requests of a transactional producer in both ways of KIP-890: where each goes, and where its error code is."""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from broker.groups.host import OFFSETS_TOPIC
from broker.producer import Producer
from broker.transactions.host import TRANSACTIONS_TOPIC
from broker.transactions.transaction import TransactionPartition
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS
from tests.simulation.transactions.topics import LASTING_TOPIC, state_partition
from wire.messages import ApiKey
from wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from wire.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from wire.messages.end_txn import EndTxnRequest
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from wire.record_batch import build_batch

NO_PRODUCER: Final = Producer(-1, -1)
PRODUCE_TIMEOUT_MS: Final = 1_000


class Request(NamedTuple):
    """For the leader of a partition."""

    topic: str
    partition: int
    api_key: ApiKey
    version: int
    message: Any
    code_of: Callable[[Any], int]


class Requests(NamedTuple):
    """Those of one epoch. `raises_epochs`: the new way, in which EndTxn raises the epoch and writes add partitions."""

    transactional_id: str
    raises_epochs: bool
    producer: Producer = NO_PRODUCER
    key_for: Callable[[int], bytes | None] = lambda _value: None

    def init(self, timeout_ms: int) -> Request:
        message = InitProducerIdRequest(self.transactional_id, timeout_ms, *self.producer)
        return self._for_coordinator(ApiKey.INIT_PRODUCER_ID, 5, message)

    def add_partitions(self, partitions: Sequence[TransactionPartition]) -> Request:
        topics = [
            AddPartitionsToTxnTopic(name, [one.partition for one in partitions if one.topic == name])
            for name in sorted({one.topic for one in partitions})
        ]
        message = AddPartitionsToTxnRequest([], self.transactional_id, *self.producer, topics)
        return self._for_coordinator(ApiKey.ADD_PARTITIONS_TO_TXN, 3, message)._replace(code_of=_code_of_additions)

    def add_offsets(self) -> Request:
        message = AddOffsetsToTxnRequest(self.transactional_id, *self.producer, self.transactional_id)
        return self._for_coordinator(ApiKey.ADD_OFFSETS_TO_TXN, 4, message)

    def end(self, *, commits: bool) -> Request:
        message = EndTxnRequest(self.transactional_id, *self.producer, commits)
        return self._for_coordinator(ApiKey.END_TXN, 5 if self.raises_epochs else 4, message)

    def commit_offset(self, offset: int) -> Request:
        topics = [TxnOffsetCommitRequestTopic(LASTING_TOPIC, partitions=[TxnOffsetCommitRequestPartition(0, offset)])]
        message = TxnOffsetCommitRequest(self.transactional_id, self.transactional_id, *self.producer, topics=topics)
        version = 5 if self.raises_epochs else 4
        return Request(OFFSETS_TOPIC, 0, ApiKey.TXN_OFFSET_COMMIT, version, message, _code_of_offset)

    def produce(self, target: TransactionPartition, sequence: int, values: Sequence[int]) -> Request:
        """The versions of the old way have no topic ids."""
        batch = build_batch(
            [(self.key_for(value), str(value).encode(), (), MACHINE_EPOCH_MS) for value in values],
            producer_id=self.producer.producer_id,
            producer_epoch=self.producer.epoch,
            base_sequence=sequence,
            is_transactional=True,
        )
        data = [PartitionProduceData(index=target.partition, records=bytes(batch))]
        if self.raises_epochs:
            version, topic = 13, TopicProduceData(topic_id=target.topic_id, partition_data=data)
        else:
            version, topic = 11, TopicProduceData(name=target.topic, partition_data=data)
        message = ProduceRequest(
            transactional_id=self.transactional_id, acks=-1, timeout_ms=PRODUCE_TIMEOUT_MS, topic_data=[topic]
        )
        return Request(target.topic, target.partition, ApiKey.PRODUCE, version, message, _code_of_batch)

    def _for_coordinator(self, api_key: ApiKey, version: int, message: Any) -> Request:
        partition = state_partition(self.transactional_id)
        return Request(TRANSACTIONS_TOPIC, partition, api_key, version, message, lambda answer: answer.error_code)


def _code_of_additions(answer: Any) -> int:
    topics = answer.results_by_topic_v3_and_below
    return int(max(one.partition_error_code for topic in topics for one in topic.results_by_partition))


def _code_of_offset(answer: Any) -> int:
    return int(answer.topics[0].partitions[0].error_code)


def _code_of_batch(answer: Any) -> int:
    return int(answer.responses[0].partition_responses[0].error_code)
