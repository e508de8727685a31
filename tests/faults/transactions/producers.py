"""Two transactional producers with the same steps, one for each way of KIP-890; a step that fails raises StepError.

Creating one is its InitProducerId. `close` drops it as a crash does, without ending its transaction.
"""

import contextlib
import functools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import confluent_kafka
from kio.schema.end_txn.v5.request import EndTxnRequest
from kio.schema.init_producer_id.v5.request import InitProducerIdRequest
from kio.schema.produce.v12.request import PartitionProduceData, ProduceRequest, TopicProduceData
from kio.schema.txn_offset_commit.v5.request import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)

from tests.faults.harness.checkers.record_batches import TRANSACTIONAL, Producer, Serializer, encode, without_key
from tests.faults.transactions.history import Progress, Write
from tests.faults.transactions.kafka_requests import (
    ANSWER_S,
    STEP_TIMEOUT_S,
    Coordinator,
    KafkaRequests,
    KeyType,
    Leader,
    StepError,
)

LIBRDKAFKA = {"reconnect.backoff.max.ms": 500, "retry.backoff.ms": 50, "log_level": 0, "log.queue": True}
"""The queue keeps the fatal errors of fenced producers off the terminal."""
OFFSETS_S = 6.0
COPIED_SHARE = 0.1


@dataclass(frozen=True, slots=True)
class ProducerContext:
    """What the producers of one thread share."""

    servers: str
    requests: KafkaRequests
    topic: str
    source: str
    chance: random.Random
    serialize: Serializer = without_key


class LibrdkafkaProducer:
    """Adds partitions by requests of their own, and keeps its epoch from one transaction to the next."""

    client = "librdkafka"

    def __init__(self, context: ProducerContext, transactional_id: str, timeout_s: int) -> None:
        self._context = context
        settings = {"transactional.id": transactional_id, "transaction.timeout.ms": timeout_s * 1000}
        self._producer = confluent_kafka.Producer({"bootstrap.servers": context.servers, **LIBRDKAFKA, **settings})
        with _as_step():
            self._producer.init_transactions(STEP_TIMEOUT_S)

    def begin(self) -> None:
        with _as_step():
            self._producer.begin_transaction()

    def write(self, writes: list[Write]) -> None:
        errors = []

        def on_delivery(write: Write, error: Any, message: Any) -> None:
            if error is None:
                write.offset = message.offset()
            else:
                errors.append(error.name())

        with _as_step():
            for one in writes:
                report = functools.partial(on_delivery, one)
                key, value = self._context.serialize(one.value)
                self._producer.produce(self._context.topic, value, key, partition=one.partition, on_delivery=report)
            if self._producer.flush(STEP_TIMEOUT_S) or errors:
                raise StepError(errors[0] if errors else "no delivery report")

    def send_offset(self, progress: Progress) -> None:
        """librdkafka 2.16 ignores the timeout, and may never return if the group's coordinator has left the cluster.

        So the call has a thread of its own (github.com/confluentinc/librdkafka/issues/5511).
        """
        offsets = [confluent_kafka.TopicPartition(self._context.source, 0, progress.end)]
        producer, group, sent = self._producer, _group_metadata(progress.group), Future[None]()

        def send() -> None:
            try:
                sent.set_result(producer.send_offsets_to_transaction(offsets, group, OFFSETS_S))
            except confluent_kafka.KafkaException as error:
                sent.set_exception(StepError(error.args[0].name()))

        threading.Thread(target=send, daemon=True).start()
        try:
            sent.result(OFFSETS_S + 1)
        except TimeoutError:
            raise StepError("no return from send_offsets_to_transaction") from None

    def end(self, *, commits: bool) -> None:
        with _as_step():
            (self._producer.commit_transaction if commits else self._producer.abort_transaction)(STEP_TIMEOUT_S)

    def close(self) -> None:
        del self._producer


@contextlib.contextmanager
def _as_step() -> Iterator[None]:
    try:
        yield
    except confluent_kafka.KafkaException as error:
        raise StepError(error.args[0].name()) from None
    except SystemError as error:  # how the binding reports a fatal error that arrives during `flush`
        if not isinstance(error.__cause__, confluent_kafka.KafkaException):
            raise
        raise StepError(error.__cause__.args[0].name()) from None


@functools.cache
def _group_metadata(group: str) -> object:
    with contextlib.closing(confluent_kafka.Consumer({"group.id": group, "log_level": 0})) as consumer:
        return consumer.consumer_group_metadata()


class RawProducer:
    """Has its partitions added by Produce 12 and TxnOffsetCommit 5, and gets a new epoch from each EndTxn 5.

    It sends some requests twice, as after a lost answer, and some again in the next transaction, as if delayed.
    """

    client = "raw"

    def __init__(self, context: ProducerContext, transactional_id: str, timeout_s: int) -> None:
        self._context = context
        self._id = transactional_id
        self._coordinator = Coordinator(KeyType.TRANSACTION, transactional_id)
        self._sent: list[Callable[[], Any]] = []
        request = InitProducerIdRequest(transactional_id=self._id, transaction_timeout=timedelta(seconds=timeout_s))
        self._take_epoch(context.requests.ask(self._coordinator, request))

    def begin(self) -> None:
        """The first write begins the transaction."""

    def write(self, writes: list[Write]) -> None:
        for partition in dict.fromkeys(write.partition for write in writes):
            self._produce(partition, [write for write in writes if write.partition == partition])

    def send_offset(self, progress: Progress) -> None:
        offset = TxnOffsetCommitRequestPartition(
            partition_index=0, committed_offset=progress.end, committed_metadata=""
        )
        topics = (TxnOffsetCommitRequestTopic(name=self._context.source, partitions=(offset,)),)
        request = TxnOffsetCommitRequest(**self._identity, group_id=progress.group, topics=topics)
        self._ask(Coordinator(KeyType.GROUP, progress.group), request, lambda answer: answer.topics[0].partitions[0])

    def end(self, *, commits: bool) -> None:
        while self._delayed:
            with contextlib.suppress(StepError):
                self._delayed.pop()()
        self._take_epoch(self._ask(self._coordinator, EndTxnRequest(**self._identity, committed=commits)))

    def close(self) -> None:
        self._context.requests.close()

    @property
    def _identity(self) -> dict[str, Any]:
        producer_id, epoch, _ = self._producer
        return {"transactional_id": self._id, "producer_id": producer_id, "producer_epoch": epoch}

    def _take_epoch(self, answer: Any) -> None:
        self._producer = Producer(answer.producer_id, answer.producer_epoch)
        self._sequences = Counter[int]()
        self._delayed = [send for send in self._sent if self._context.chance.random() < COPIED_SHARE]
        self._sent = []

    def _produce(self, partition: int, writes: list[Write]) -> None:
        topic, producer = self._context.topic, self._producer._replace(base_sequence=self._sequences[partition])
        values = tuple(write.value for write in writes)
        now_ms, serialize = int(time.time() * 1000), self._context.serialize
        batch = encode(values, timestamp_ms=now_ms, producer=producer, attributes=TRANSACTIONAL, serialize=serialize)
        data = TopicProduceData(name=topic, partition_data=(PartitionProduceData(index=partition, records=batch),))
        timeout = timedelta(seconds=ANSWER_S - 1)
        request = ProduceRequest(transactional_id=self._id, acks=-1, timeout=timeout, topic_data=(data,))
        answer = self._ask(Leader(topic, partition), request, lambda whole: whole.responses[0].partition_responses[0])
        self._sequences[partition] += len(writes)
        for offset, write in enumerate(writes, answer.base_offset):
            write.offset = offset

    def _ask(self, *arguments: Any) -> Any:
        send = functools.partial(self._context.requests.ask, *arguments)
        self._sent.append(send)
        if self._context.chance.random() < COPIED_SHARE:
            send()
        return send()
