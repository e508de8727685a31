"""The node that the benchmark `aged` measures, with a small writer beside the measured work."""

import mmap
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from kraft_log import Client
from scripts.bench.bounds import probe
from scripts.bench.kafka_producer import PRODUCE_VERSION, KafkaConnection, Leaders, check, produce_request
from scripts.bench.nodes import Cluster, Node
from scripts.bench.raw_http import expect, partition_records
from scripts.bench.replication import kafka_port
from wire.messages import ApiKey

WAIT_S_MAX: Final = 300
WRITER_TOPIC: Final = "writer"
WRITER_PAUSE_S: Final = 0.05
IDLE_S: Final = 3
IDLE_SHARE_MAX: Final = 0.15


class Cost(NamedTuple):
    """What some work has cost the node."""

    cpu_ms: float
    """The CPU time of all threads, without what the idle node and the writer need in the same time."""
    iteration_ms: float
    """The CPU time of the longest iteration of the event loop."""
    writer_ms: float
    """The median latency of the writer."""


class OldNode:
    """A cluster of one node, which runs with the probe of `bounds` after `restart`."""

    def __init__(self, made: Cluster) -> None:
        self._made = made
        (self.node.directory / "probe").write_bytes(bytes(probe.FIGURES_BYTES))
        with (self.node.directory / "probe").open("r+b") as file:
            self._figures = memoryview(mmap.mmap(file.fileno(), 0)).cast("d")
        self._directory = self.node.directory
        self._idle_share = 0.0
        self.client = Client(f"127.0.0.1:{self.node.port}", timeout_s=WAIT_S_MAX)
        self.create(WRITER_TOPIC)

    @property
    def node(self) -> Node:
        return self._made.nodes[0]

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Stop the node for the block, and then start it with the probe."""
        self._made.stop()
        yield
        self._made.start_node_alone(script=Path(probe.__file__))

    def folder(self, topic: str) -> Path:
        """Return the folder of the topic's first partition."""
        (found,) = self._directory.glob(f"data/{topic}-0.*")
        return found

    def create(self, topic: str, partitions: int = 1, **configs: object) -> None:
        settings = {name.replace("_", "."): str(value) for name, value in configs.items()}
        self.client.create_topic(topic, partitions=partitions, configs={"remote.storage.enable": "false"} | settings)

    def configure(self, topic: str, name: str, value: object) -> None:
        self.client.api.update_topic_config(topic, name, {"value": str(value)})

    def write(self, topic: str, batches: Sequence[bytes | bytearray]) -> None:
        """Write each batch to all partitions of the topic."""
        address = ("127.0.0.1", kafka_port(self._directory))
        leaders = Leaders(address, topic)
        (partitions,) = leaders.partitions.values()
        with KafkaConnection(*address) as connection:
            for batch in batches:
                request = produce_request(leaders.topic_id, partitions, bytes(batch), -1)
                check(connection.ask(ApiKey.PRODUCE, PRODUCE_VERSION, request))

    def cleanings(self, topic: str) -> int:
        """Return how often the cleaner has finished a partition of the topic."""
        lines = (self._directory / "kraft.log").read_text(encoding="utf-8").splitlines()
        return sum('"log compacted"' in line and f'"{topic}-' in line for line in lines)

    def measure_idle(self) -> None:
        """Wait until earlier work has ended, and find the share of a core that the node needs without any."""

        def busy_share() -> float:
            return self.measure(lambda: time.sleep(1)).cpu_ms / 1000

        self._idle_share = 0.0
        wait_for(lambda: busy_share() < IDLE_SHARE_MAX, "the node to become idle")
        self._idle_share = min(busy_share() for _ in range(IDLE_S))

    def measure(self, work: Callable[[], object]) -> Cost:
        is_over = threading.Event()
        with ThreadPoolExecutor(1) as thread:
            writing = thread.submit(self._keep_writing, is_over)
            self._figures[probe.ITERATION] = 0.0
            began_s = time.monotonic()
            began_cpu_s = self.node.cpu_seconds()
            try:
                work()
            finally:
                cpu_s = self.node.cpu_seconds() - began_cpu_s
                seconds = time.monotonic() - began_s
                is_over.set()
            writer_ms = statistics.median(writing.result())
        return Cost(1000 * (cpu_s - self._idle_share * seconds), 1000 * self._figures[probe.ITERATION], writer_ms)

    def _keep_writing(self, is_over: threading.Event) -> list[float]:
        latencies_ms: list[float] = []
        with self.node.connect() as connection:
            while not latencies_ms or not is_over.wait(WRITER_PAUSE_S):
                began_s = time.perf_counter()
                expect(
                    connection.post(partition_records(WRITER_TOPIC, 0), {"value": {"type": "STRING", "data": "x"}}), 200
                )
                latencies_ms.append(1000 * (time.perf_counter() - began_s))
        return latencies_ms


def wait_for(is_done: Callable[[], object], what: str, *, pause_s: float = 0.02) -> None:
    deadline_s = time.monotonic() + WAIT_S_MAX
    while not is_done():
        if time.monotonic() > deadline_s:
            sys.exit(f"bench: waited {WAIT_S_MAX} s for {what}")
        time.sleep(pause_s)
