"""Ordered queues: what does `share.order=key` cost, also behind a backlog, and does a new leader stall?"""

import itertools
import os
import random
import signal
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any, Final

from confluent_kafka import Producer
from confluent_kafka.admin._config import ConfigResource

import kraft_log
from scripts.bench.metrics import LIVENESS
from scripts.bench.nodes import Cluster, Node, cluster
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
STRETCH_JOBS: Final = 20
"""How many jobs of the blocked key follow each other in its backlog."""
OTHER_JOBS: Final = 2_000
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
            pairs = [[jobs_a_cpu_second(node, queue, 1) for queue in (plain, ordered)] for _ in range(rounds + 1)][1:]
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


@contextmanager
def timed(rows: list[Row], what: str, nodes: list[Node], seconds_max: float | None = None) -> Iterator[None]:
    """Add rows for the duration of the block, and for the longest stall of these nodes during it."""
    done = threading.Event()
    began_s = time.perf_counter()
    with ThreadPoolExecutor(len(nodes)) as pool:
        stalls = [pool.submit(longest_stall_ms, node, done) for node in nodes]
        try:
            yield
        finally:
            seconds = time.perf_counter() - began_s
            done.set()
    stall_ms = max(stall.result() for stall in stalls)
    rows.append((f"{what}: s", seconds, None if seconds_max is None else bound(seconds, at_most=seconds_max)))
    rows.append((f"{what}: longest stall in ms", stall_ms, bound(stall_ms, at_most=100)))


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


def failover_rows(directory: str | None, limit: int) -> list[Row]:
    """Stop node 1, which leads all partitions, and time node 2 until it has read all their keys."""
    with cluster(3, directory=directory) as made:
        first, second, _ = made.nodes
        settings = "-c", "share.order=key", "-c", f"share.partition.max.record.locks={limit}"
        made.kraft("group", "config", "full", *settings)
        with kraft_log.Client(f"127.0.0.1:{second.port}") as kraft:
            replicas: Any = [{"partition_id": index, "broker_ids": [1, 2, 3]} for index in range(PARTITIONS)]
            kraft.api.create_topic({"topic_name": "full", "replicas_assignments": replicas})
            jobs = ((index, number % LINES) for index in range(PARTITIONS) for number in range(limit))
            produce(kafka_port(first.directory), "full", jobs, 1_000)
            work_until_blocked(kraft, blocked_count := PARTITIONS * (limit - LINES))
            rows: list[Row] = []
            with timed(rows, f"a new leader reads {limit:,} keys in each of {PARTITIONS} partitions", [second]):
                made.signal(signal.SIGTERM, [first])
                work_until_blocked(kraft, blocked_count)
    return rows


def settle(kraft: kraft_log.Client, name: str, count: int, verdict: str = "accept", **fields: object) -> None:
    """Acquire so many jobs, ten at a time, and give each this verdict."""
    while count:
        wanted: Any = {"topics": [name], "max_records": min(count, 10), "timeout": 30_000}
        receipts = [job["receipt"] for job in kraft.api.acquire_share_group_records(name, wanted)["records"]]
        assert receipts, f"the queue {name} delivers no job"
        body: Any = {verdict: receipts, **fields}
        kraft.api.acknowledge_share_group_records(name, body)
        count -= len(receipts)


def add_other_jobs(made: Cluster, name: str, count: int) -> None:
    produce(kafka_port(made.nodes[-1].directory), name, ((0, key) for key in range(1, count + 1)), HELD)


def other_jobs_cpu_s(made: Cluster, kraft: kraft_log.Client, name: str) -> float:
    add_other_jobs(made, name, OTHER_JOBS)
    before_s = sum(node.cpu_seconds() for node in made.nodes)
    settle(kraft, name, OTHER_JOBS)
    return sum(node.cpu_seconds() for node in made.nodes) - before_s


def backlog_rows(directory: str | None, blocked_count: int) -> list[Row]:
    """Block one key's backlog and serve other keys. Then replace the leader, cancel the key and count its letters."""
    rows: list[Row] = []
    settings = ["offsets.topic.num.partitions=1"]  # so that both queues have the same coordinator
    with (
        cluster(3, directory=directory, settings=settings) as made,
        kraft_log.Client(f"127.0.0.1:{made.nodes[1].port}") as kraft,
    ):
        for name in "clear", "blocked":
            replicas: Any = [{"partition_id": 0, "broker_ids": [1, 2, 3]}]
            kraft.api.create_topic({"topic_name": name, "replicas_assignments": replicas})
            kraft.declare_queue(name, topics=name, order="key")
        stretches_count = blocked_count // STRETCH_JOBS
        what = f"{blocked_count:,} blocked jobs"
        keys = [0, *(key for other in range(1, stretches_count + 1) for key in [0] * STRETCH_JOBS + [other])]
        produce(kafka_port(made.nodes[0].directory), "blocked", ((0, key) for key in keys), 1_000)
        settle(kraft, "blocked", 1, "release", delay_ms=3_600_000)
        with timed(rows, f"{what}: running the {stretches_count:,} other jobs among them", made.nodes):
            settle(kraft, "blocked", stretches_count)
        pairs = [[other_jobs_cpu_s(made, kraft, name) for name in ("clear", "blocked")] for _ in range(5)]
        ratio = statistics.median(blocked / clear for clear, blocked in pairs)
        rows.append((f"{what}: CPU of a later job, times that without them", ratio, bound(ratio, at_most=1.3)))
        add_other_jobs(made, "blocked", 1_000)
        with timed(rows, f"{what}: from the leader's SIGKILL to the next job", made.nodes[1:], seconds_max=2):
            made.signal(signal.SIGKILL, made.nodes[:1])
            settle(kraft, "blocked", 1)
        settle(kraft, "blocked", 999, "reject", reason="ApiError: HTTP 503 from https://api.test/v1/7 after 2.5 s")
        add_other_jobs(made, "blocked", 1)
        with timed(rows, f"{what}: from cancelling their key to the next job", made.nodes):
            made.kraft("group", "cancel", "blocked", "--key", "customer-0")
            settle(kraft, "blocked", 1)
        kraft.work("blocked", print, group="blocked", drain=True)  # waits for the last dead letters
        with timed(rows, f"a summary of {blocked_count + 1_000:,} dead letters", made.nodes):
            assert blocked_count + 1_000 == summarized_count(kraft, "blocked")
    return rows


def summarized_count(kraft: kraft_log.Client, name: str, cursor: str | None = None) -> int:
    page = kraft.api.list_share_group_dead_letters(name, summary=True, cursor=cursor)
    rest = 0 if page["cursor"] is None else summarized_count(kraft, name, page["cursor"])
    return rest + sum(kind["count"] for kind in page["kinds"])


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--rounds", type=int, default=5, help="0 leaves out the rows on throughput")
    options.add_argument("--limit", type=int, default=2_000, help="the unfinished jobs of each of 100 partitions, or 0")
    options.add_argument("--blocked", type=int, default=99_000, help="the jobs in one key's backlog, or 0")
    chosen = options.parse_args()
    rows: list[Row] = []
    if chosen.rounds:
        with cluster(1, directory=chosen.directory) as made:
            rows += cost_rows(made.nodes[0], chosen.rounds)
    if chosen.limit:
        rows += failover_rows(chosen.directory, chosen.limit)
    if chosen.blocked:
        rows += backlog_rows(chosen.directory, chosen.blocked - chosen.blocked % STRETCH_JOBS)
    table = [dict(zip(("what", "figure", "bound"), row, strict=True)) for row in rows]
    show("ordered queues", table, as_json=chosen.json)


if __name__ == "__main__":
    main()
