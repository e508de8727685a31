"""Keyed writes to many partitions: their latency at a steady rate, and the highest rate.

Three nodes keep three replicas. Records have 1 KiB and random keys, and are written with `acks=all`, so nearly every
batch is tiny. Two kinds of client write them:

- librdkafka, with idempotence and `linger.ms=1`. It sends one partition in a request, and five requests at a time to a
  broker, so its rate depends on the time from one small append to its answer.
- A minimal client that puts all waiting partitions of a broker into one request, as the clients of Java and Go do.

A latency counts from the moment at which the record was due, so a client that falls behind can't hide it. With
`--against` the nodes of both checkouts take turns, and a ratio is the median of the pairs' ratios, this checkout's
figure to the other's. `cpu_us` is the time of the nodes for one record; `machine_us` adds the client and the kernel's
own threads, and all else that runs meanwhile.
"""

import os
import random
import selectors
import statistics
import time
from collections import Counter, deque
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path
from typing import Final, NamedTuple

from confluent_kafka import KafkaError, Message, Producer

from scripts.bench.kafka_producer import PRODUCE_VERSION, TIMEOUT_MS, KafkaConnection, Leaders, check
from scripts.bench.nodes import KRAFT, TICKS_PER_S, Node, cluster
from scripts.bench.raw_http import create_topic
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show
from wire.messages import ApiKey
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.record_batch import build_batch

VALUE: Final = random.Random(0).randbytes(1024)  # noqa: S311 - the same in every run
RECORDS_IN_FLIGHT_MAX: Final = 5_000
REQUESTS_IN_FLIGHT_MAX: Final = 5
LINGER_S: Final = 0.001
WARM_UP_S: Final = 1.0


class LibraryClient:
    """librdkafka. `latencies_s` gets the latency of each acknowledged record."""

    def __init__(self, port: int, topic: str) -> None:
        self.latencies_s: list[float] = []
        self._topic = topic
        self._keys = random.Random(0)  # noqa: S311 - the same in every run
        self._producer = Producer(
            {"bootstrap.servers": f"127.0.0.1:{port}", "enable.idempotence": True, "linger.ms": 1000 * LINGER_S}
        )

    def write(self, due_s: float) -> None:
        self._producer.produce(self._topic, VALUE, self._keys.randbytes(8), on_delivery=partial(self._on_answer, due_s))

    def _on_answer(self, due_s: float, error: KafkaError | None, _: Message) -> None:
        if error is not None:
            raise SystemExit(f"bench: a record was not written: {error}")
        self.latencies_s.append(time.perf_counter() - due_s)

    def poll(self, timeout_s: float) -> None:
        self._producer.poll(max(timeout_s, 0.001))  # the library counts whole milliseconds, and would not wait at all

    def close(self) -> None:
        self._producer.close()


class GatheringClient:
    """Sends all records that wait for a broker in one request, with a batch for each partition."""

    def __init__(self, port: int, topic: str) -> None:
        self.latencies_s: list[float] = []
        leaders = Leaders(("127.0.0.1", port), topic)
        self._topic_id = leaders.topic_id
        self._selector = selectors.DefaultSelector()
        self._partitions: list[tuple[int, KafkaConnection]] = []
        self._waiting: dict[KafkaConnection, list[tuple[int, float]]] = {}
        """For each broker, the partition and the due time of each record that is not sent yet."""
        self._sent: dict[KafkaConnection, deque[list[tuple[int, float]]]] = {}
        self._choice = random.Random(0).choice  # noqa: S311 - the same in every run
        for address, partitions in leaders.partitions.items():
            connection = KafkaConnection(*address)
            self._selector.register(connection.socket, selectors.EVENT_READ, connection)
            self._partitions += [(partition, connection) for partition in partitions]
            self._waiting[connection], self._sent[connection] = [], deque()

    def write(self, due_s: float) -> None:
        partition, connection = self._choice(self._partitions)
        self._waiting[connection].append((partition, due_s))

    def poll(self, timeout_s: float) -> None:
        for connection, records in self._waiting.items():
            has_lingered = bool(records) and time.perf_counter() - records[0][1] >= LINGER_S
            if has_lingered and len(self._sent[connection]) < REQUESTS_IN_FLIGHT_MAX:
                counts = Counter(partition for partition, _ in records)
                data = [PartitionProduceData(partition, _batch(count)) for partition, count in counts.items()]
                topics = [TopicProduceData(topic_id=self._topic_id, partition_data=data)]
                connection.send(ApiKey.PRODUCE, PRODUCE_VERSION, ProduceRequest(None, -1, TIMEOUT_MS, topics))
                self._sent[connection].append(records)
                self._waiting[connection] = []
        for key, _ in self._selector.select(min(timeout_s, LINGER_S)):
            for answer in key.data.receive():
                check(answer)
                now_s = time.perf_counter()
                self.latencies_s += [now_s - due_s for _, due_s in self._sent[key.data].popleft()]

    def close(self) -> None:
        self._selector.close()
        for connection in self._waiting:
            connection.socket.close()


@cache
def _batch(records_count: int) -> bytes:
    return bytes(build_batch([(bytes(8), VALUE, (), time.time_ns() // 1_000_000)] * records_count))


Client = LibraryClient | GatheringClient


class Row(NamedTuple):
    client: Callable[[int, str], Client]
    partitions: int
    per_s: int | None
    """None: as many records as the nodes take."""
    ratio_bound: float | None = None
    """To release 0.2.0: the most for the median latency, or the least for the highest rate."""


ROWS: Final = {
    "1": Row(LibraryClient, 1, 2_000),
    "100": Row(LibraryClient, 100, 2_000, ratio_bound=0.5),
    "1000": Row(LibraryClient, 1_000, 1_000, ratio_bound=0.33),
    "1-highest": Row(LibraryClient, 1, None),
    "100-highest": Row(LibraryClient, 100, None),
    "1000-highest": Row(LibraryClient, 1_000, None, ratio_bound=2),
    "1000-gathered": Row(GatheringClient, 1_000, 2_000),
    "1000-gathered-highest": Row(GatheringClient, 1_000, None),
}


class Figures(NamedTuple):
    """Of one run."""

    p50_ms: float
    p99_ms: float
    per_s: float
    cpu_us: float
    machine_us: float


def run(nodes: Sequence[Node], client: Client, *, per_s: int | None, seconds: float) -> Figures:
    """Write for so long, and wait for all answers."""
    latencies_s = client.latencies_s
    latencies_s.clear()
    cpu_s, machine_s = sum(node.cpu_seconds() for node in nodes), _machine_seconds()
    began_s, count = time.perf_counter(), 0
    while (now_s := time.perf_counter()) < began_s + seconds:
        due_s = now_s if per_s is None else began_s + count / per_s
        if due_s <= now_s and count - len(latencies_s) < RECORDS_IN_FLIGHT_MAX:
            client.write(due_s)
            count += 1
        else:
            client.poll(due_s - now_s if due_s > now_s else LINGER_S)
    while len(latencies_s) < count:
        client.poll(LINGER_S)
    took_s = time.perf_counter() - began_s
    latencies_s.sort()
    return Figures(
        p50_ms=1000 * latencies_s[count // 2],
        p99_ms=1000 * latencies_s[count * 99 // 100],
        per_s=count / took_s,
        cpu_us=1e6 * (sum(node.cpu_seconds() for node in nodes) - cpu_s) / count,
        machine_us=1e6 * (_machine_seconds() - machine_s) / count,
    )


def _machine_seconds() -> float:
    """Return how long all cores together have worked since the machine started."""
    user, nice, system, _, _, interrupts, soft = map(int, Path("/proc/stat").read_text(encoding="utf-8").split()[1:8])
    return (user + nice + system + interrupts + soft) / TICKS_PER_S


def create(nodes: Sequence[Node], partitions: int) -> None:
    """Create a topic and write to each partition, since the first append also creates files."""
    with nodes[0].connect() as connection:
        create_topic(connection, f"keyed-{partitions}", partitions, len(nodes))
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{kafka_port(nodes[0].directory)}"})
    for partition in range(partitions):
        producer.produce(f"keyed-{partitions}", VALUE, partition=partition)
    if producer.flush(60):
        raise SystemExit(f"bench: a topic of {partitions} partitions takes no records")
    producer.close()


def measure(clusters: Sequence[Sequence[Node]], row: Row, *, pairs: int, seconds: float) -> list[list[Figures]]:
    """Return the runs of each cluster. They take turns, and each is the first in every other pair."""
    runs: list[list[Figures]] = [[] for _ in clusters]
    with ExitStack() as stack:
        turns = []
        for nodes, figures in zip(clusters, runs, strict=True):
            client = row.client(kafka_port(nodes[0].directory), f"keyed-{row.partitions}")
            stack.callback(client.close)
            run(nodes, client, per_s=row.per_s, seconds=WARM_UP_S)
            turns.append((nodes, client, figures))
        for _ in range(pairs):
            for nodes, client, figures in turns:
                os.sync()  # else the pages that one run has left would be written during the next one
                figures.append(run(nodes, client, per_s=row.per_s, seconds=seconds))
            turns.reverse()
    return runs


def lines(name: str, runs: list[list[Figures]]) -> list[dict[str, object]]:
    """Return a line with the medians of each checkout, and for two checkouts a line with their ratios."""

    def line(side: str, figures: Sequence[Sequence[float]], verdict: str | None = None) -> dict[str, object]:
        medians = [round(statistics.median(column), 3) for column in zip(*figures, strict=True)]
        return {"row": name, "checkout": side, **dict(zip(Figures._fields, medians, strict=True)), "bound": verdict}

    if len(runs) == 1:
        return [line("this", runs[0])]
    row = ROWS[name]
    ratios = [Figures(*(a / b for a, b in zip(*pair, strict=True))) for pair in zip(*runs, strict=True)]
    judged = [ratio.p50_ms if row.per_s else ratio.per_s for ratio in ratios]
    verdict = f"pairs {min(judged):.2f} to {max(judged):.2f}"
    if row.ratio_bound is not None:
        limit = {"at_most" if row.per_s else "at_least": row.ratio_bound}
        verdict = f"{bound(statistics.median(judged), **limit)}, {verdict}"
    return [line("this", runs[0]), line("other", runs[1]), line("ratio", ratios, verdict)]


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--rows", help=f"some of {', '.join(ROWS)}, with commas (default: all)")
    options.add_argument("--against", metavar="PATH", type=Path, help="another checkout, with its own .venv")
    options.add_argument("--pairs", type=int, default=7, help="runs of each checkout in a row (default: 7)")
    options.add_argument("--seconds", type=float, default=5, help="of each run (default: 5)")
    chosen = options.parse_args()
    names = list(dict.fromkeys(chosen.rows.split(","))) if chosen.rows else list(ROWS)
    if unknown := [name for name in names if name not in ROWS]:
        options.error(f"there is no row {unknown[0]!r}: choose from {', '.join(ROWS)}")
    if chosen.against and not (chosen.against / ".venv/bin/kraft").is_file():
        options.error(f"{chosen.against} has no .venv/bin/kraft: run scripts/build there")
    if chosen.pairs < 1 or chosen.seconds <= 0:
        options.error("--pairs and --seconds must be above 0")
    commands = [KRAFT] if chosen.against is None else [KRAFT, str(chosen.against.resolve() / ".venv/bin/kraft")]
    with ExitStack() as stack:
        clusters = [
            stack.enter_context(cluster(3, directory=chosen.directory, kraft=kraft)).nodes for kraft in commands
        ]
        created: set[int] = set()
        for name in names:
            row = ROWS[name]
            if row.partitions not in created:
                created.add(row.partitions)
                for nodes in clusters:
                    create(nodes, row.partitions)
            runs = measure(clusters, row, pairs=chosen.pairs, seconds=chosen.seconds)
            show("keyed records of 1 KiB, three nodes, acks=all", lines(name, runs), as_json=chosen.json)


if __name__ == "__main__":
    main()
