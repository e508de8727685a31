"""Ordered queues: what does `share.order=key` cost, and does a new leader stall while it reads the keys?"""

import asyncio
import itertools
import os
import random
import signal
import statistics
import threading
import time
from collections.abc import Iterator
from typing import Any, Final

from confluent_kafka import Producer
from confluent_kafka.admin._config import ConfigResource

import kraft_log
from scripts.bench.metrics import LIVENESS
from scripts.bench.nodes import Node, cluster
from scripts.bench.peers.processes import Server
from scripts.bench.peers.queue_loads import HELD, VALUE_BYTES, HttpQueue, ShareQueue
from scripts.bench.queues import jobs_a_cpu_second
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show

KEYS: Final = 10_000
PARTITIONS: Final = 100
LINES: Final = 20
"""How many keys each partition of the new leader has."""
WAIT_S: Final = 120
Row = tuple[str, float, str | None]


def produce(port: int, topic: str, records: Iterator[tuple[int, int]], batch_records: int) -> None:
    """Write a job for each pair of partition and key."""
    producer = Producer(
        {"bootstrap.servers": f"127.0.0.1:{port}", "batch.num.messages": batch_records, "linger.ms": 50}
    )
    value = os.urandom(VALUE_BYTES // 2).hex().encode()
    for count, (partition, key) in enumerate(records, 1):
        producer.produce(topic, value, b"customer-%d" % key, partition=partition)
        if not count % 50_000:
            producer.flush(WAIT_S)
    assert not producer.flush(WAIT_S)


def keyed(kind: type[ShareQueue], server: Server, keys: Iterator[int], order: str) -> ShareQueue:
    class Keyed(kind):  # type: ignore[misc,valid-type] # the same change of both kinds of workers
        def _add(self, count: int) -> None:
            produce(server.port, self.name, ((0, key) for key in itertools.islice(keys, count)), HELD)

    queue = Keyed(server, f"jobs-{random.getrandbits(32)}")
    queue.configure(ConfigResource.Type.GROUP, queue.name, "share.order", order)
    return queue


def cost_rows(node: Node, rounds: int) -> Iterator[Row]:
    server = Server(name="Kraft", version="", pids=[node.pid], port=kafka_port(node.directory), other_port=node.port)
    draw = random.Random(0)  # noqa: S311 - the same keys in each run
    key_orders = {"in rotation": itertools.cycle(range(KEYS)), "at random": iter(lambda: draw.randrange(KEYS), None)}
    for workers, kind in ("HTTP", HttpQueue), ("Kafka", ShareQueue):
        plain = keyed(kind, server, key_orders["in rotation"], "none")
        for how, keys in key_orders.items():
            ordered = keyed(kind, server, keys, "key")
            pairs = [[jobs_a_cpu_second(node, one, 1) for one in (plain, ordered)] for _ in range(rounds + 1)][1:]
            ratio = statistics.median(second / first for first, second in pairs)
            what = f"{workers} workers, {KEYS:,} keys {how}"
            yield f"{what}: jobs a CPU second", statistics.median(second for _, second in pairs), None
            yield f"{what}: times an unordered queue's", ratio, None
    hot = keyed(HttpQueue, server, itertools.repeat(0), "key")
    hot.fill()
    done = hot.work(seconds=rounds)
    yield "HTTP workers, one hot key: jobs a second", done.amount / done.seconds, None


def longest_stall_ms(node: Node, done: threading.Event) -> float:
    """Return the longest time for which the node has left a small request without a response."""
    longest_s = 0.0
    with node.connect() as connection:
        while not done.wait(0.002):
            began_s = time.perf_counter()
            connection.ask(LIVENESS)
            longest_s = max(longest_s, time.perf_counter() - began_s)
    return 1000 * longest_s


def work_until_blocked(kraft: kraft_log.Client, blocked_count: int) -> None:
    """Acquire jobs and delay them for an hour, until so many other jobs wait for their keys."""
    deadline_s = time.monotonic() + WAIT_S
    while True:
        assert time.monotonic() < deadline_s, "the partitions do not fill up"
        jobs = kraft.api.acquire_share_group_records("full", {"topics": ["full"], "max_records": 500, "timeout": 200})
        if receipts := [job["receipt"] for job in jobs["records"]]:
            kraft.api.acknowledge_share_group_records("full", {"release": receipts, "delay_ms": 3_600_000})
        elif kraft.api.get_share_group("full")["blocked_count"] == blocked_count:
            return


async def failover_rows(directory: str | None, limit: int) -> list[Row]:
    """Stop node 1, which leads all partitions, and time node 2 until it has read all their keys."""
    with cluster(3, directory=directory) as made:
        first, second, _ = made.nodes
        settings = "-c", "share.order=key", "-c", f"share.partition.max.record.locks={limit}"
        made.kraft("group", "config", "full", *settings)
        with kraft_log.Client(f"127.0.0.1:{second.port}") as kraft:
            replicas: Any = [{"partition_id": index, "broker_ids": [1, 2, 3]} for index in range(PARTITIONS)]
            kraft.api.create_topic({"topic_name": "full", "replicas_assignments": replicas})
            jobs = ((index, number % LINES) for index in range(PARTITIONS) for number in range(limit + LINES))
            produce(kafka_port(first.directory), "full", jobs, 1_000)
            work_until_blocked(kraft, blocked_count := PARTITIONS * (limit - LINES))
            done, began_s = threading.Event(), time.perf_counter()
            stall = asyncio.get_running_loop().run_in_executor(None, longest_stall_ms, second, done)
            try:
                made.signal(signal.SIGTERM, [first])
                work_until_blocked(kraft, blocked_count)
            finally:
                done.set()
            seconds, stall_ms = time.perf_counter() - began_s, await stall
    what = f"a new leader of {PARTITIONS} partitions with {limit:,} unfinished jobs each"
    return [
        (f"{what}: s until all keys are read", seconds, None),
        (f"{what}: longest stall in ms", stall_ms, bound(stall_ms, at_most=100)),
    ]


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--rounds", type=int, default=5, help="0 leaves out the rows on throughput")
    options.add_argument("--limit", type=int, default=2_000, help="the unfinished jobs of each full partition")
    chosen = options.parse_args()
    rows: list[Row] = []
    if chosen.rounds:
        with cluster(1, directory=chosen.directory) as made:
            rows += cost_rows(made.nodes[0], chosen.rounds)
    rows += asyncio.run(failover_rows(chosen.directory, chosen.limit))
    table = [dict(zip(("what", "figure", "bound"), row, strict=True)) for row in rows]
    show("ordered queues", table, as_json=chosen.json)


if __name__ == "__main__":
    main()
