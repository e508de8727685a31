"""HTTP clients and idempotent Kafka producers, which note the disk's moment of each acknowledgement."""

import random
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from confluent_kafka import Producer

from tests.faults.harness.cluster import OPERATION_S, Cluster
from tests.faults.recorded.device import FILLER

TOPIC = "orders"
PARTITIONS = 4
HTTP_WRITERS, KAFKA_WRITERS = 12, 4
RECORDS_PER_WRITER = 25
SIZES_BYTES = (800, 8_000, 16_000, 140_000)
"""The largest records bypass the redo log."""


class Acknowledged(NamedTuple):
    moment: int
    partition: int
    offset: int
    value: str


def write_records(cluster: Cluster, now: Callable[[], int], seed: int) -> list[Acknowledged]:
    ledger: list[Acknowledged] = []

    def values(writer: int) -> Iterator[str]:
        chance = random.Random(f"{seed} {writer}")
        for number in range(RECORDS_PER_WRITER):
            yield f"[{writer} {number}]" + FILLER * (chance.choice(SIZES_BYTES) // len(FILLER))
            time.sleep(chance.uniform(0, 0.02))  # sleeps: the writers must not fall into step with the syncs

    def over_http(writer: int) -> None:
        partition = writer % PARTITIONS
        with cluster.leader_of(TOPIC, partition).client() as client:
            for value in values(writer):
                sent, _ = client.send_batch(TOPIC, partition, (value,))
                ledger.extend(Acknowledged(now(), partition, offset, value) for offset in sent.offsets)

    def on_delivery(error, message) -> None:
        assert error is None, error
        ledger.append(Acknowledged(now(), message.partition(), message.offset(), message.value().decode()))

    def over_kafka(writer: int) -> None:
        producer = Producer({"bootstrap.servers": cluster.kafka_servers, "enable.idempotence": True, "linger.ms": 0})
        for value in values(writer):
            producer.produce(TOPIC, value, partition=writer % PARTITIONS, on_delivery=on_delivery)
            assert producer.flush(OPERATION_S) == 0

    writers = [over_kafka] * KAFKA_WRITERS + [over_http] * HTTP_WRITERS
    with ThreadPoolExecutor(len(writers)) as threads:
        for running in [threads.submit(write, number) for number, write in enumerate(writers)]:
            running.result()
    return ledger
