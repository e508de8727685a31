"""What requests cost the nodes of this checkout, beside those of another one (`scripts.bench.kafka --against PATH`).

Both run at the same time and are sent the same requests, one after the other, in short alternating rounds: what
neighbours on the machine take away meanwhile falls on both. CPU is user and system time: of the loop (its process's
first thread) for one node, and of all threads of all nodes for three.
"""

import itertools
import json
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple
from uuid import UUID

from scripts.bench.kafka_producer import PRODUCE_VERSION, KafkaConnection, Leaders, check, produce_request
from scripts.bench.nodes import Node, cluster
from scripts.bench.raw_http import Connection, create_topic, encode_request, expect
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound
from scripts.bench.waiting_fetches import librdkafka_consumers, raw_consumers
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from wire.messages.produce import ProduceRequest
from wire.record_batch import build_batch

NEVER: Final = "9223372036854775807"
FETCH_VERSION: Final = 17
BATCHES: Final = {"1 record": (1, 100), "100 records": (100, 100), "100 KiB": (100, 1000)}
"""Records, and the bytes of each value."""

Ask = Callable[[], None]


class Load(NamedTuple):
    title: str
    ask: Ask
    calls: int = 100
    """How often a round calls `ask`."""
    requests: int = 1
    """The requests of one call, among which its CPU time is divided."""
    ratio_max: float | None = None
    """The bound, if the other checkout is release 0.5.0 and both are compiled."""


Loads = Callable[[Node, ExitStack], Iterator[Load]]


def compare(path: Path, names: Sequence[str], *, directory: str | None, rounds: int) -> list[dict[str, object]]:
    """Return a row for each load in the `ROWS` of these names. A ratio below 1 says that this checkout takes less."""
    kraft = str(path.resolve() / ".venv/bin/kraft")
    rows: list[dict[str, object]] = []
    for count in (1, 3):
        if chosen := [ROWS[name][1] for name in names if ROWS[name][0] == count]:
            with (
                cluster(count, directory=directory) as ours,
                cluster(count, directory=directory, kraft=kraft) as theirs,
            ):
                rows += [row for loads in chosen for row in _compare(ours.nodes, theirs.nodes, loads, rounds)]
    return rows


def _compare(ours: Sequence[Node], theirs: Sequence[Node], loads: Loads, rounds: int) -> list[dict[str, object]]:
    with ExitStack() as stack:
        both = list(zip(loads(ours[0], stack), loads(theirs[0], stack), strict=True))
        pairs: list[list[tuple[float, float]]] = [[] for _ in both]
        for _ in range(rounds + 1):
            for taken, (our_load, their_load) in zip(pairs, both, strict=True):
                taken.append((_cpu_us(ours, our_load), _cpu_us(theirs, their_load)))
    return [_row(load, taken[1:]) for taken, (load, _) in zip(pairs, both, strict=True)]  # the first pair warms up


def _row(load: Load, pairs: Sequence[tuple[float, float]]) -> dict[str, object]:
    ratio = statistics.median([our / their for our, their in pairs])
    return {
        "request": load.title,
        "cpu_us": round(statistics.median([our for our, _ in pairs]), 1),
        "their_cpu_us": round(statistics.median([their for _, their in pairs]), 1),
        "ratio": round(ratio, 3),
        "bound": None if load.ratio_max is None else bound(ratio, at_most=load.ratio_max),
    }


def _cpu_us(nodes: Sequence[Node], load: Load) -> float:
    """Microseconds of CPU a request."""
    before_ns = _cpu_ns(nodes)
    for _ in range(load.calls):
        load.ask()
    return (_cpu_ns(nodes) - before_ns) / (load.calls * load.requests) / 1000


def _cpu_ns(nodes: Sequence[Node]) -> int:
    threads = str(nodes[0].pid) if len(nodes) == 1 else "*"
    clocks = [clock for node in nodes for clock in Path(f"/proc/{node.pid}/task").glob(f"{threads}/schedstat")]
    return sum(int(clock.read_text().split()[0]) for clock in clocks)


def _replicated_kinds(node: Node, stack: ExitStack) -> Iterator[Load]:
    """A write to a quiet cluster: each is alone in its round of replication, and in its sync on each node."""
    with node.connect() as http:
        create_topic(http, "replicated", replication_factor=3, retention_ms="-1")
    leaders = Leaders(("127.0.0.1", kafka_port(node.directory)), "replicated")
    (leader,) = leaders.partitions
    batch = bytes(build_batch([(None, bytes(100), (), time.time_ns() // 1_000_000)]))
    request = produce_request(leaders.topic_id, [0], batch, -1)
    kafka = stack.enter_context(KafkaConnection(*leader))
    yield Load("three nodes: Kafka, 1 record, acks=all", partial(_ask_kafka, kafka, request))


def _kinds(node: Node, stack: ExitStack) -> Iterator[Load]:
    http = stack.enter_context(node.connect())
    create_topic(http, "unsynced", flush_messages=NEVER, retention_ms="-1")
    create_topic(http, "synced", retention_ms="-1")
    create_topic(http, "idempotent", retention_ms="-1")
    at = "127.0.0.1", kafka_port(node.directory)
    kafka = stack.enter_context(KafkaConnection(*at))
    now_ms = time.time_ns() // 1_000_000
    for acks, topic in ((1, "unsynced"), (-1, "synced")):
        topic_id = Leaders(at, topic).topic_id
        for name, (count, value_bytes) in BATCHES.items():
            records = [(b"key-%d" % index, bytes(value_bytes), (), now_ms) for index in range(count)]
            request = produce_request(topic_id, [0], bytes(build_batch(records)), acks)
            yield Load(f"Kafka, {name}, acks={'all' if acks < 0 else acks}", partial(_ask_kafka, kafka, request))
    yield Load("Kafka, 1 record, idempotent, acks=all", _idempotent_producer(kafka, Leaders(at, "idempotent").topic_id))
    for name, max_bytes in (("1 batch", 1), ("1 MiB", 1 << 20)):
        wanted = FetchTopic("", topic_id, [FetchPartition(0, partition_max_bytes=max_bytes)])
        yield Load(f"Kafka, fetch of {name}", partial(_fetch, kafka, FetchRequest(min_bytes=1, topics=[wanted])))
    path = "/v3/clusters/-/topics/unsynced/records"
    record = {"partition_id": 0, "key": {"type": "STRING", "data": "k"}, "value": {"type": "JSON", "data": {"a": "b"}}}
    entries = {"entries": [{"id": str(index), **record} for index in range(100)]}
    for name, to, document in (("1 record", path, record), ("100 records", f"{path}:batch", entries)):
        body = encode_request("POST", f"{to}?acks=1", json.dumps(document).encode())
        yield Load(f"HTTP, {name}, acks=1", partial(_ask_http, http, body))


def _ask_kafka(connection: KafkaConnection, request: ProduceRequest) -> None:
    check(connection.ask(ApiKey.PRODUCE, PRODUCE_VERSION, request))


def _idempotent_producer(connection: KafkaConnection, topic_id: UUID) -> Ask:
    sequences = itertools.count()

    def ask() -> None:
        record = (None, bytes(100), (), time.time_ns() // 1_000_000)
        batch = build_batch([record], producer_id=0, producer_epoch=0, base_sequence=next(sequences))
        _ask_kafka(connection, produce_request(topic_id, [0], bytes(batch), -1))

    return ask


def _fetch(connection: KafkaConnection, request: FetchRequest) -> None:
    answer = connection.ask(ApiKey.FETCH, FETCH_VERSION, request)
    assert isinstance(answer, FetchResponse), answer
    assert answer.responses[0].partitions[0].records, answer


def _ask_http(connection: Connection, request: bytes) -> None:
    expect(connection.ask(request), 200, 207)


def _many_readers(node: Node, stack: ExitStack) -> Iterator[Load]:
    ask = raw_consumers(node, stack, consumers=200, partitions=1, version=FETCH_VERSION)
    yield Load("waiting fetch: 200 readers of one partition", ask, calls=3, requests=200, ratio_max=0.7)


def _without_session(node: Node, stack: ExitStack) -> Iterator[Load]:
    ask = raw_consumers(node, stack, consumers=50, partitions=8, version=16)
    yield Load("waiting fetch: version 16, 8 partitions, no session", ask, calls=8, requests=50, ratio_max=0.65)


def _in_session(node: Node, stack: ExitStack) -> Iterator[Load]:
    ask = raw_consumers(node, stack, consumers=50, partitions=8, version=FETCH_VERSION, with_session=True)
    yield Load("waiting fetch: a session of 8 partitions", ask, calls=8, requests=50, ratio_max=0.85)


def _librdkafka(node: Node, stack: ExitStack) -> Iterator[Load]:
    ask = librdkafka_consumers(node, stack, consumers=8, partitions=8)
    yield Load("a record for 8 librdkafka consumers, 100 a second", ask, calls=24, ratio_max=0.85)


ROWS: Final[dict[str, tuple[int, Loads]]] = {
    "requests": (1, _kinds),
    "200-readers": (1, _many_readers),
    "no-session": (1, _without_session),
    "session": (1, _in_session),
    "librdkafka": (1, _librdkafka),
    "three-nodes": (3, _replicated_kinds),
}
"""The choices of `--rows`, each with its number of nodes and its loads."""
