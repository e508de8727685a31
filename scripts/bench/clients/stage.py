"""The cluster on which a row runs, with the records, topics and clocks that both sides of the row share."""

import gc
import os
import resource
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from confluent_kafka import Producer

from kraft_log import Client
from scripts.bench.lines import Cost
from scripts.bench.nodes import KRAFT, Cluster, cluster
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import TIMEOUT_S, fail
from scripts.bench.peers.secure_loads import login_settings
from scripts.bench.replication import kafka_port

WRITING: Final = {"enable.idempotence": "true", "acks": "all", "partitioner": "murmur2_random"}
QUIET_CORES_MAX: Final = 0.1
"""A server that uses less of a core than this has finished the work that the last run has left it."""

Pair = tuple[bytes | None, bytes]
"""The key and the value of a record."""
Headers = Mapping[str, bytes]


class Sides(NamedTuple):
    """The two ways to do a row's work. Each does the work once, inside `Stage.timed`."""

    kraft: Callable[[], object]
    peer: Callable[[], object]


def pairs_of(count: int, size_bytes: int = 100, *, has_keys: bool = True) -> list[Pair]:
    """Return records with JSON values of about this size. Every key is new, so that no cache of keys helps."""
    padding = os.urandom(size_bytes).hex().encode()[: size_bytes - 54]
    value = b'{"id":"user-%d","city":"city-%d","cents":%d,"pad":"%b"}'
    return [(b"user-%d" % n if has_keys else None, value % (n, n % 997, n % 1000, padding)) for n in range(count)]


def unique_name() -> str:
    return f"t{uuid.uuid4().hex}"


def check_count(found: int, expected: int) -> None:
    if found != expected:
        fail(f"a side has counted {found:,} instead of {expected:,}")


def produce_all(producer: Producer, topic: str, pairs: Sequence[Pair], headers: Headers | None = None) -> None:
    """Write the records with confluent-kafka, and wait until they are acknowledged."""
    listed: Any = headers and list(headers.items())
    for key, value in pairs:
        while True:
            try:
                if listed:
                    producer.produce(topic, value, key, headers=listed)
                else:  # the keyword alone would cost the peer time
                    producer.produce(topic, value, key)
                break
            except BufferError:
                producer.poll(0.005)
    check_count(producer.flush(TIMEOUT_S), 0)


class Stage:
    """A running cluster, and a client of it."""

    def __init__(self, made: Cluster, *, is_secure: bool) -> None:
        first = made.nodes[0]
        self.directory = made.directory
        self.address = f"127.0.0.1:{first.port}"
        self.kafka_address = f"127.0.0.1:{kafka_port(first.directory)}"
        self.kafka_settings: dict[str, Any] = {"bootstrap.servers": self.kafka_address}
        self.client = Client(self.address)
        self.costs: list[Cost] = []
        """The cost of each block that was timed."""
        self.of_row = ExitStack()
        """What ends with the current row, so that it does not burden the next one."""
        self._pids = [node.pid for node in made.nodes]
        if is_secure:
            self._log_in(first.port, kafka_port(first.directory))

    def _log_in(self, http_port: int, port: int) -> None:
        authority = self.directory / "security/ca.pem"
        password = (self.directory / "security/admin-password").read_text(encoding="utf-8").strip()
        server = Server(name="Kraft", version="", pids=self._pids, port=port, authority=authority)
        self.kafka_settings = login_settings(server, "admin", password)
        self.client = Client(f"https://localhost:{http_port}", user="admin", password=password, ca_file=authority)

    @contextmanager
    def timed(self, pids: Sequence[int] | None = None) -> Iterator[None]:
        """Add the block's cost to `costs`. `pids` are the servers, by default the nodes."""
        servers = _with_children(pids or self._pids)
        gc.collect()
        gc.freeze()  # the input belongs to the bench, so neither side pays for collecting it
        for _ in range(20):
            before = _clocks(servers)
            time.sleep(0.1)
            if _clocks(servers).node_cpu_s - before.node_cpu_s < 0.1 * QUIET_CORES_MAX * len(servers):
                break
        before = _clocks(servers)
        yield
        self.costs.append(Cost(*(now - was for now, was in zip(_clocks(servers), before, strict=True))))
        gc.unfreeze()

    @contextmanager
    def timed_write(self, topic: str, count: int) -> Iterator[None]:
        """Time the block, and check that it has written this many records."""
        before = self._offsets_count(topic)
        with self.timed():
            yield
        check_count(self._offsets_count(topic) - before, count)

    def _offsets_count(self, topic: str) -> int:
        return sum(entry["high_watermark"] or 0 for entry in self.client.api.list_partitions(topic)["data"])

    def topic(self, partitions: int, pairs: Sequence[Pair] = (), headers: Headers | None = None) -> str:
        """Create a topic for this row, with these records in the batches of librdkafka."""
        name = unique_name()
        self.client.create_topic(name, partitions=partitions)
        self.of_row.callback(self.client.delete_topic, name)
        if pairs:
            produce_all(self.producer(), name, pairs, headers)
        return name

    def producer(self, **settings: str) -> Producer:
        return Producer({**self.kafka_settings, "log_level": 0, **WRITING, **settings})

    def file(self, name: str, lines: Sequence[bytes]) -> Path:
        path = self.directory / name
        path.write_bytes(b"\n".join(lines) + b"\n")
        return path

    def run(self, command: Sequence[str], stdin: Path = Path(os.devnull)) -> Path:
        """Run a command, and return the file with its output."""
        printed = self.directory / "printed"
        with stdin.open("rb") as source, printed.open("wb") as target:
            ended = subprocess.run(command, stdin=source, stdout=target, stderr=subprocess.PIPE, check=False)
        if ended.returncode:
            fail(f"{' '.join(command)} has failed: {ended.stderr.decode(errors='replace')[-2000:]}")
        return printed

    def kraft(self, *words: str) -> list[str]:
        return [KRAFT, "-b", self.address, *words]

    def kcat(self, settings: Mapping[str, str], *words: str) -> list[str]:
        options = [word for name, text in settings.items() for word in ("-X", f"{name}={text}")]
        return ["kcat", "-q", "-b", self.kafka_address, *options, *words]


def _with_children(pids: Sequence[int]) -> list[int]:
    """Add the processes that the servers have started, such as the one in which a node applies schemas."""
    lists = [path for pid in pids for path in Path(f"/proc/{pid}/task").glob("*/children")]
    return [*pids, *(int(child) for path in lists for child in path.read_text(encoding="ascii").split())]


def _clocks(pids: Sequence[int]) -> Cost:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    own_s = time.process_time() + children.ru_utime + children.ru_stime
    servers_s = sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)  # as in `Node.cpu_seconds`
    return Cost(time.perf_counter(), own_s, servers_s)


@contextmanager
def staged(nodes: int, *, is_secure: bool, directory: str | None) -> Iterator[Stage]:
    """Start a cluster whose groups do not wait for further members."""
    options = ["--secure", "--host", "localhost"] if is_secure else []
    with cluster(nodes, directory=directory, settings=["group.initial.rebalance.delay.ms=0"], options=options) as made:
        stage = Stage(made, is_secure=is_secure)
        with stage.client:
            yield stage
