"""Idempotent producers that retry: one kind over HTTP, and librdkafka.

Each send ends as acknowledged with its offset, or unknown. A sequence error after only acknowledged sends is a defect
of the cluster, and is raised.
"""

import itertools
import random
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

import confluent_kafka

from tests.faults.harness.checkers.history import Outcome, Poll, Send
from tests.faults.harness.checkers.record_batches import Producer
from tests.faults.harness.clients.client import Client
from tests.faults.harness.clients.workload import PAUSE_S, Workload
from tests.faults.harness.cluster import Node, kafka_servers

RETRIED_UNKNOWN_S = 60.0
FLUSH_S = 65.0
MAX_SEQUENCE = 2**31 - 1


class ReplicatedWorkload(Workload):
    """Adds idempotent producers over HTTP and librdkafka clients to the plain ones."""

    def __init__(self, nodes: Sequence[Node], topic: str, partitions: int, chance: random.Random) -> None:
        super().__init__(nodes, topic, partitions, chance)
        self.in_flight = 0
        self.retried = 0
        self.without_offset = 0
        self.kafka_settings: dict[str, Any] = {"bootstrap.servers": kafka_servers(nodes)}
        """How librdkafka clients connect; when it is replaced, they finish their work and connect again."""

    def start_replicated(self, *, idempotent: int = 2, kafka: int = 1, consumers: int = 0) -> None:
        """Start these clients, in addition to those of `start`."""
        self._begin(self._produce_idempotently, idempotent)
        self._begin(self._produce_over_kafka, kafka)
        self._begin_reader(self._consume_over_kafka, consumers)

    # --- HTTP ---------------------------------------------------------------------------------------------------------

    def _produce_idempotently(self, name: str, chance: random.Random) -> None:
        """Use one producer id per partition, with one batch in flight, which is sent again until it is acknowledged."""
        clients = [node.client() for node in self._nodes]
        counter = itertools.count()
        producers: dict[int, Producer] = {}
        while not self._stopping.is_set():
            partition = chance.randrange(self._partitions)
            producer = producers.get(partition) or chance.choice(clients).new_producer()
            if producer is None:
                self._stopping.wait(PAUSE_S)
                continue
            values = tuple(f"{partition}/{name}/{next(counter)}" for _ in range(chance.randint(1, 20)))
            self.in_flight += 1
            self._send_off(partition, values)
            sent = self._until_acknowledged(clients, chance, partition, values, producer)
            self.in_flight -= 1
            self._note([sent])
            self._stopping.wait(self.think_s)
            next_sequence = (producer.base_sequence + len(values)) % (MAX_SEQUENCE + 1)
            producers[partition] = producer._replace(base_sequence=next_sequence)
            if sent.outcome is not Outcome.ACKNOWLEDGED:
                del producers[partition]
        for client in clients:
            client.close()

    def _until_acknowledged(
        self, clients: list[Client], chance: random.Random, partition: int, values: tuple[str, ...], producer: Producer
    ) -> Send:
        began_s = time.monotonic()
        was_in_doubt = False
        while True:
            client = chance.choice(clients)
            sent, answer = client.send_batch(self._topic, partition, values, producer=producer)
            if sent.outcome is Outcome.ACKNOWLEDGED:
                return Send(sent.partition, values, began_s, sent.ended_s, sent.outcome, sent.offsets)
            if answer is not None:
                # The node's clock was set back between the record's timestamp and its append: a retry gets another one.
                is_early = b"ahead of the broker's clock" in answer.body
                assert is_early or answer.status >= 500 or answer.status in {404, 429}, (producer, answer)
            was_in_doubt = was_in_doubt or sent.outcome is Outcome.UNKNOWN
            if time.monotonic() - began_s > RETRIED_UNKNOWN_S or self._stopping.is_set():
                outcome = Outcome.UNKNOWN if was_in_doubt else Outcome.REFUSED
                return Send(sent.partition, values, began_s, sent.ended_s, outcome)
            self.retried += 1
            self._stopping.wait(PAUSE_S)

    # --- Kafka's protocol ---------------------------------------------------------------------------------------------

    def _produce_over_kafka(self, name: str, chance: random.Random) -> None:
        """librdkafka with enable.idempotence; an error in a delivery report is an unknown outcome."""
        counter = itertools.count()
        while not self._stopping.is_set():
            settings = self.kafka_settings
            producer = confluent_kafka.Producer({
                **settings,
                "enable.idempotence": True,
                "acks": "all",
                "linger.ms": 5,
                "message.timeout.ms": 0,  # after a timeout it resends under a new epoch, which no broker can recognise
                "reconnect.backoff.max.ms": 500,
                "retry.backoff.ms": 50,
                "log_level": 0,
            })  # fmt: skip
            while settings is self.kafka_settings and not self._stopping.is_set():
                partition = chance.randrange(self._partitions)
                self._deliver(producer, partition, f"{partition}/{name}/{next(counter)}")
                self._stopping.wait(self.think_s / 10)
                producer.poll(0.01 if self.in_flight > 100 or chance.random() < 0.2 else 0)
            if producer.flush(FLUSH_S):
                producer.purge()  # their delivery reports then have an error
            assert producer.flush(FLUSH_S) == 0, "messages were neither delivered nor given up"

    def _deliver(self, producer: confluent_kafka.Producer, partition: int, value: str) -> None:
        began_s = time.monotonic()
        self.in_flight += 1
        self._send_off(partition, (value,))

        def delivered(error: confluent_kafka.KafkaError | None, message: confluent_kafka.Message) -> None:
            self.in_flight -= 1
            key = f"{self._topic}-{partition}"
            ended_s = time.monotonic()
            if error is None:
                offset = (
                    message.offset()
                )  # none where a batch sent again was too old for the broker to say where it lies
                offsets = () if offset is None or offset < 0 else (offset,)
                self.without_offset += not offsets
                self._note([Send(key, (value,), began_s, ended_s, Outcome.ACKNOWLEDGED, offsets)])
            else:
                self._add([Send(key, (value,), began_s, ended_s, Outcome.UNKNOWN)])

        producer.produce(self._topic, value=value.encode(), partition=partition, on_delivery=delivered)

    def _consume_over_kafka(self, name: str, _: random.Random) -> None:
        """librdkafka with all partitions assigned, from their beginning; records the offset that was expected."""
        due = self.positions[name] = dict.fromkeys(range(self._partitions), 0)
        while not self._has_read_all.is_set():
            settings = self.kafka_settings
            consumer = confluent_kafka.Consumer(
                {
                    **settings, "group.id": "assigned", "enable.auto.commit": False,
                    "auto.offset.reset": "error", "reconnect.backoff.max.ms": 500, "retry.backoff.ms": 50,
                    "log_level": 0,
                }
            )  # fmt: skip
            consumer.assign([confluent_kafka.TopicPartition(self._topic, at, offset) for at, offset in due.items()])
            while settings is self.kafka_settings and not self._has_read_all.is_set():
                self._consume_some(consumer, due, name)
            consumer.close()

    def _consume_some(self, consumer: confluent_kafka.Consumer, due: dict[int, int], name: str) -> None:
        began_s = time.monotonic()
        came: dict[int, list[tuple[int, str]]] = defaultdict(list)
        for message in consumer.consume(500, 0.1):
            if message.error() is None:
                came[message.partition()].append((message.offset(), message.value().decode()))
        ended_s = time.monotonic()
        for partition, records in came.items():
            end = records[-1][0] + 1
            key = f"{self._topic}-{partition}"
            self.history.append(Poll(key, began_s, ended_s, due[partition], tuple(records), end, name))
            due[partition] = end
