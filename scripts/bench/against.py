"""What requests cost the nodes of this checkout, beside those of another one (`scripts.bench.kafka --against PATH`).

Both run at the same time and are sent the same requests, one after the other, in short rounds by turns: what neighbours
on the machine take away meanwhile falls on both. CPU is user and system time: of the loop (its process's first thread)
for one node, and of all threads of all nodes for three.
"""

import json
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

from scripts.bench.kafka_producer import PRODUCE_VERSION, KafkaConnection, Leaders, check, produce_request
from scripts.bench.nodes import Node, cluster
from scripts.bench.raw_http import Connection, create_topic, encode_request, expect
from scripts.bench.replication import kafka_port
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from wire.messages.produce import ProduceRequest
from wire.record_batch import build_batch

NEVER: Final = "9223372036854775807"
FETCH_VERSION: Final = 17
BATCHES: Final = {"1 record": (1, 100), "100 records": (100, 100), "100 KiB": (100, 1000)}
"""Records, and the bytes of each value."""

Ask = Callable[[], None]


def compare(path: Path, *, directory: str | None, rounds: int, requests: int) -> list[dict[str, object]]:
    """A row for each kind of request; a ratio below 1 says that this checkout takes less."""
    kraft = str(path.resolve() / ".venv/bin/kraft")
    return [
        row for nodes in (1, 3) for row in _compare(kraft, nodes, directory=directory, rounds=rounds, requests=requests)
    ]


def _compare(kraft: str, nodes: int, *, directory: str | None, rounds: int, requests: int) -> list[dict[str, object]]:
    with ExitStack() as stack:
        ours = stack.enter_context(cluster(nodes, directory=directory)).nodes
        theirs = stack.enter_context(cluster(nodes, directory=directory, kraft=kraft)).nodes
        kinds = _kinds if nodes == 1 else _replicated_kinds
        asks = list(zip(kinds(ours[0], stack), kinds(theirs[0], stack), strict=True))
        pairs: dict[str, list[tuple[float, float]]] = {name: [] for (name, _), _ in asks}
        for number in range(rounds + 1):
            for (name, our_ask), (_, their_ask) in asks:
                pair = _cpu_us(ours, our_ask, requests), _cpu_us(theirs, their_ask, requests)
                if number:  # the first pair warms up
                    pairs[name].append(pair)
    return [
        {
            "request": name,
            "cpu_us": round(statistics.median([our for our, _ in taken]), 1),
            "their_cpu_us": round(statistics.median([their for _, their in taken]), 1),
            "ratio": round(statistics.median([our / their for our, their in taken]), 3),
        }
        for name, taken in pairs.items()
    ]


def _cpu_us(nodes: Sequence[Node], ask: Ask, count: int) -> float:
    """Microseconds of CPU a request."""
    before_ns = _cpu_ns(nodes)
    for _ in range(count):
        ask()
    return (_cpu_ns(nodes) - before_ns) / count / 1000


def _cpu_ns(nodes: Sequence[Node]) -> int:
    threads = str(nodes[0].pid) if len(nodes) == 1 else "*"
    clocks = [clock for node in nodes for clock in Path(f"/proc/{node.pid}/task").glob(f"{threads}/schedstat")]
    return sum(int(clock.read_text().split()[0]) for clock in clocks)


def _replicated_kinds(node: Node, stack: ExitStack) -> Iterator[tuple[str, Ask]]:
    """A write to a quiet cluster: each is alone in its round of replication, and in its sync on each node."""
    with node.connect() as http:
        create_topic(http, "replicated", replication_factor=3, retention_ms="-1")
    leaders = Leaders(("127.0.0.1", kafka_port(node.directory)), "replicated")
    (leader,) = leaders.partitions
    batch = bytes(build_batch([(None, bytes(100), (), time.time_ns() // 1_000_000)]))
    request = produce_request(leaders.topic_id, [0], batch, -1)
    kafka = stack.enter_context(KafkaConnection(*leader))
    yield "three nodes: Kafka, 1 record, acks=all", partial(_ask_kafka, kafka, request)


def _kinds(node: Node, stack: ExitStack) -> Iterator[tuple[str, Ask]]:
    http = stack.enter_context(node.connect())
    create_topic(http, "unsynced", flush_messages=NEVER, retention_ms="-1")
    create_topic(http, "synced", retention_ms="-1")
    at = "127.0.0.1", kafka_port(node.directory)
    kafka = stack.enter_context(KafkaConnection(*at))
    now_ms = time.time_ns() // 1_000_000
    for acks, topic in ((1, "unsynced"), (-1, "synced")):
        topic_id = Leaders(at, topic).topic_id
        for name, (count, value_bytes) in BATCHES.items():
            records = [(b"key-%d" % index, bytes(value_bytes), (), now_ms) for index in range(count)]
            request = produce_request(topic_id, [0], bytes(build_batch(records)), acks)
            yield f"Kafka, {name}, acks={'all' if acks < 0 else acks}", partial(_ask_kafka, kafka, request)
    for name, max_bytes in (("1 batch", 1), ("1 MiB", 1 << 20)):
        wanted = FetchTopic("", topic_id, [FetchPartition(0, partition_max_bytes=max_bytes)])
        yield f"Kafka, fetch of {name}", partial(_fetch, kafka, FetchRequest(min_bytes=1, topics=[wanted]))
    path = "/v3/clusters/-/topics/unsynced/records"
    record = {"partition_id": 0, "key": {"type": "STRING", "data": "k"}, "value": {"type": "JSON", "data": {"a": "b"}}}
    entries = {"entries": [{"id": str(index), **record} for index in range(100)]}
    for name, to, document in (("1 record", path, record), ("100 records", f"{path}:batch", entries)):
        body = encode_request("POST", f"{to}?acks=1", json.dumps(document).encode())
        yield f"HTTP, {name}, acks=1", partial(_ask_http, http, body)


def _ask_kafka(connection: KafkaConnection, request: ProduceRequest) -> None:
    check(connection.ask(ApiKey.PRODUCE, PRODUCE_VERSION, request))


def _fetch(connection: KafkaConnection, request: FetchRequest) -> None:
    answer = connection.ask(ApiKey.FETCH, FETCH_VERSION, request)
    assert isinstance(answer, FetchResponse), answer
    assert answer.responses[0].partitions[0].records, answer


def _ask_http(connection: Connection, request: bytes) -> None:
    expect(connection.ask(request), 200, 207)
