"""How much a returning broker slows down the others.

librdkafka's idempotent producer sends single 1 KiB records at a steady rate to all partitions, with RF 3 and acks=all.
A stopped broker misses many other writes, then starts. The time counts until every partition has three in-sync
replicas, and the steady producer's p99 is compared with that before.
"""

import os
import signal
import threading
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import Final, Self

import confluent_kafka

from kraft_log import KraftError
from kraft_log.api_types import ReplicaData
from scripts.bench.nodes import Cluster, Node, cluster
from scripts.bench.raw_http import create_topic
from scripts.bench.replication import kafka_port, quantile_ms
from scripts.bench.report import bound

TOPIC: Final = "orders"
PARTITIONS: Final = 6
RECORD_BYTES: Final = 1024
BULK_RECORD_BYTES: Final = 16 * 1024
REFILL_S_MAX: Final = 30.0
P99_MS_MAX: Final = 25.0
REFILL_TIMEOUT_S: Final = 120.0


class SteadyProducer:
    """Sends `per_s` records a second until it is stopped, and records when each was sent and acknowledged."""

    def __init__(self, bootstrap: str, *, per_s: float) -> None:
        self.acknowledged: dict[int, list[tuple[float, float]]] = defaultdict(list)
        self.failed = 0
        self._per_s = per_s
        self._stopping = threading.Event()
        self._producer = confluent_kafka.Producer({
            "bootstrap.servers": bootstrap, "enable.idempotence": True, "acks": "all", "linger.ms": 0,
            "delivery.timeout.ms": 120_000, "retry.backoff.ms": 50, "retry.backoff.max.ms": 100,
            "reconnect.backoff.ms": 50, "reconnect.backoff.max.ms": 200, "log_level": 0,
        })  # fmt: skip
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._thread.join()
        self._producer.flush(60)

    def latencies_s(self, *, since_s: float, until_s: float) -> list[float]:
        """The latencies of records sent in this interval."""
        sent = (pair for pairs in list(self.acknowledged.values()) for pair in list(pairs))
        return [acknowledged_s - sent_s for sent_s, acknowledged_s in sent if since_s <= sent_s < until_s]

    def _run(self) -> None:
        began_s = time.perf_counter()
        number = 0
        while not self._stopping.is_set():
            due_s = began_s + number / self._per_s
            while (left_s := due_s - time.perf_counter()) > 0:
                self._producer.poll(min(left_s, 0.01))
            self._send(number % PARTITIONS, due_s)
            number += 1

    def _send(self, partition: int, due_s: float) -> None:
        def delivered(error: confluent_kafka.KafkaError | None, _: confluent_kafka.Message) -> None:
            if error is None:
                self.acknowledged[partition].append((due_s, time.perf_counter()))
            else:
                self.failed += 1

        self._producer.produce(TOPIC, os.urandom(RECORD_BYTES), partition=partition, on_delivery=delivered)


def replicas(node: Node, partition: int) -> list[ReplicaData]:
    with node.connect() as connection:
        try:
            return connection.client.api.using(retry=False).list_replicas(TOPIC, partition)["data"]
        except KraftError:
            return []


def wait_in_sync(made: Cluster) -> float:
    """Seconds until every partition has all its replicas in sync."""
    began_s = time.perf_counter()
    while time.perf_counter() - began_s < REFILL_TIMEOUT_S:
        found = [replicas(made.nodes[0], partition) for partition in range(PARTITIONS)]
        if all(len(some) == 3 and all(replica["is_in_sync"] for replica in some) for some in found):
            return time.perf_counter() - began_s
        time.sleep(0.02)
    raise SystemExit(f"bench: not in sync within {REFILL_TIMEOUT_S} s")


def write_bulk(bootstrap: str, size_bytes: int) -> float:
    """Write large batches; returns the acknowledged MB/s."""
    producer = confluent_kafka.Producer({
        "bootstrap.servers": bootstrap, "acks": "all", "linger.ms": 5, "batch.size": 131_072,
        "queue.buffering.max.kbytes": 65_536, "log_level": 0,
    })  # fmt: skip
    began_s = time.perf_counter()
    value = os.urandom(BULK_RECORD_BYTES)
    for number in range(size_bytes // BULK_RECORD_BYTES):
        while True:
            try:
                producer.produce(TOPIC, value, partition=number % PARTITIONS)
                break
            except BufferError:
                producer.poll(0.05)
        producer.poll(0)
    producer.flush(120)
    return size_bytes / 1e6 / (time.perf_counter() - began_s)


def _refill(made: Cluster, producer: SteadyProducer, bootstrap: str, missed_bytes: int) -> dict[str, object]:
    seconds = 10.0
    time.sleep(seconds)
    now_s = time.perf_counter()
    before_ms = quantile_ms(producer.latencies_s(since_s=now_s - seconds, until_s=now_s - 0.5), 0.99)
    victim = made.nodes[1]
    made.signal(signal.SIGKILL, [victim])
    rate = write_bulk(bootstrap, missed_bytes)
    time.sleep(2)
    began_s = time.perf_counter()
    made.start()
    ready_s = time.perf_counter() - began_s
    wait_in_sync(made)
    ended_s = time.perf_counter()
    time.sleep(1)
    during_ms = quantile_ms(producer.latencies_s(since_s=began_s, until_s=ended_s), 0.99)
    return {
        "missed MB": missed_bytes / 1e6,
        "written MB/s": rate,
        "ready s": ready_s,
        "in sync s": ended_s - began_s,
        "bound": bound(ended_s - began_s, at_most=REFILL_S_MAX),
        "p99 before ms": before_ms,
        "p99 meanwhile ms": during_ms,
        "p99 bound": bound(during_ms, at_most=max(2 * before_ms, P99_MS_MAX)),
        "failed writes": producer.failed,
    }


def measure(missed_bytes: int, *, per_s: float, directory: str | None, settings: Sequence[str]) -> dict[str, object]:
    """Return the row of the results."""
    with cluster(3, directory=directory, settings=settings) as made:
        with made.nodes[0].connect() as connection:
            create_topic(connection, TOPIC, partitions=PARTITIONS, replication_factor=3)
        bootstrap = ",".join(f"127.0.0.1:{kafka_port(node.directory)}" for node in made.nodes)
        with SteadyProducer(bootstrap, per_s=per_s) as producer:
            time.sleep(3)
            return _refill(made, producer, bootstrap, missed_bytes)
