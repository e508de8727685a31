"""Keyed records from Java's producer, at a steady rate or as fast as a server takes them."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.peers.kafka_servers import JARS
from scripts.bench.peers.pump import fail

JAVA_SOURCE: Final = Path(__file__).with_name("KeyedWrites.java")


class Run(NamedTuple):
    records: float
    per_s: float
    p50_ms: float
    p99_ms: float
    longest_ms: float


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
        """Write to the server with this Kafka port: `per_s` records a second, or with None as many as it takes.

        With `acks="default"`, nothing is configured.
        """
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
