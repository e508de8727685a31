"""Keyed records of 1 KiB for many partitions, from librdkafka and from Java's producer, with the same settings.

The load is that of `scripts.bench.partitions`, which says how the two kinds of client differ.
"""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from scripts.bench.partitions import clients
from scripts.bench.peers.kafka_loads import create_topic
from scripts.bench.peers.kafka_servers import JARS
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import fail

JAVA_SOURCE: Final = Path(__file__).with_name("KeyedWrites.java")
KEPT_BYTES: Final = 1 << 29
"""About so much of a topic stays on each node's disk."""
SEGMENT_BYTES_MIN: Final = 1 << 24
SET_UP_S_MAX: Final = 240
"""Three JVMs that share two cores may need minutes for the files of a thousand partitions."""


class Run(NamedTuple):
    records: float
    per_s: float
    p50_ms: float
    p99_ms: float
    longest_ms: float


@contextmanager
def keyed_topic(server: Server, partitions_count: int) -> Iterator[str]:
    """A topic with a record in each partition, since the first append also creates files. It is deleted at the end."""
    segment_bytes = max(KEPT_BYTES // partitions_count, SEGMENT_BYTES_MIN)
    limits = {"segment_bytes": segment_bytes, "retention_bytes": segment_bytes}
    topic = create_topic(server, f"keyed-{time.time_ns()}", partitions=partitions_count, replicas=3, **limits)
    settings = {"bootstrap.servers": f"127.0.0.1:{server.port}"}
    producer = Producer(settings)
    for partition in range(partitions_count):
        producer.produce(topic, clients.VALUE, partition=partition)
    if producer.flush(SET_UP_S_MAX):
        fail(f"a topic of {partitions_count} partitions of {server.name} takes no records")
    producer.close()
    _wait_until_in_sync(server, topic)
    yield topic
    admin = AdminClient({**settings})
    admin.delete_topics([topic])[topic].result(timeout=SET_UP_S_MAX)


def _wait_until_in_sync(server: Server, topic: str) -> None:
    """A replica that has dropped out while its files were created would spare the server a third of the work."""
    admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{server.port}"})
    deadline_s = time.monotonic() + SET_UP_S_MAX
    while time.monotonic() < deadline_s:
        states = admin.list_topics(topic, timeout=SET_UP_S_MAX).topics[topic].partitions.values()
        if states and all(len(state.isrs) == len(state.replicas) for state in states):
            return
        time.sleep(0.5)
    fail(f"the replicas of topic {topic} of {server.name} are not all in sync")


def write_by_library(client: clients.LibraryClient, *, per_s: int | None, seconds: float) -> Run:
    """`per_s`: None for as many records as the servers take."""
    figures = clients.run([], client, per_s=per_s, seconds=seconds)
    return Run(len(client.latencies_s), figures.per_s, figures.p50_ms, figures.p99_ms, 1000 * max(client.latencies_s))


class JavaClient:
    """The JVM of `KeyedWrites.java`, which writes to any server."""

    def __init__(self, process: "subprocess.Popen[str]") -> None:
        self._process = process

    def write(
        self,
        port: int,
        topic: str,
        *,
        per_s: int | None,
        seconds: float,
        value_bytes: int = 1024,
        acks: str = "all",
        producers: int = 1,
    ) -> Run:
        """As `write_by_library`, to the server with this Kafka port. With `acks="default"`, nothing is configured."""
        assert self._process.stdout is not None
        print(port, topic, per_s or 0, seconds, value_bytes, acks, producers, file=self._process.stdin, flush=True)
        line = self._process.stdout.readline()
        try:
            records, took_s, p50_ms, p99_ms, longest_ms = map(float, line.split())
        except ValueError:
            fail(f"Java's producer for port {port}: {line.strip() or 'it has ended; it needs a JDK, not only a JRE'}")
        return Run(records, records / took_s, p50_ms, p99_ms, longest_ms)

    def close_producers(self) -> None:
        """End the producers of a row. Once its topic is deleted, they would ask for that again and again."""
        if self._process.poll() is None:
            print(file=self._process.stdin, flush=True)


@contextmanager
def java_client() -> Iterator[JavaClient]:
    """Start the client from the jars of Kafka's server. Java compiles its source at the start."""
    options = ["-Xmx512M", "-XX:+UseSerialGC", "-Dlog4j2.level=OFF", "-cp", f"{JARS}/*"]
    command = [os.environ.get("JAVA", "java"), *options, str(JAVA_SOURCE)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield JavaClient(process)
        finally:
            process.kill()
