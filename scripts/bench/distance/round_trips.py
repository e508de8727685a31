"""How many round trips between nodes each operation takes. "Apart" means three nodes: client's, leader, coordinator."""

import argparse
import itertools
import queue
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from statistics import median
from typing import Final

from kraft_log import Client, Message
from scripts.bench.distance.far_cluster import NODE_IDS, WAIT_S_MAX, FarCluster, far_cluster, led_by, write_steadily
from scripts.bench.report import bound

ROUND_TRIP_MS: Final = 100
QUEUE_ROUND_TRIP_MS: Final = 40
REPEATS: Final = 7
RECORD: Final = {"value": {"type": "STRING", "data": "x"}}

Figure = tuple[str, float, float | None]
"""An operation, its seconds, and the bound on its round trips."""
_names: Final = (f"t{number}" for number in itertools.count())


def measure(options: argparse.Namespace) -> Iterator[tuple[str, list[dict[str, object]]]]:
    rows: list[dict[str, object]] = []
    with far_cluster(options) as cluster:
        for part in (_writes, _transactions, _jobs, _failovers):
            cluster.separate(round_trip_ms := QUEUE_ROUND_TRIP_MS if part is _jobs else ROUND_TRIP_MS)
            for name, seconds, most in part(cluster):
                count = 1000 * seconds / round_trip_ms
                verdict = None if most is None else bound(count, at_most=most)
                rows.append({"operation": name, "round trip ms": round_trip_ms, "round trips": count, "bound": verdict})
    yield "round trips between nodes (medians)", rows


def _timed(action: Callable[[], object]) -> float:
    began_s = time.monotonic()
    action()
    return time.monotonic() - began_s


def _topic_at(cluster: FarCluster, leader_id: int) -> str:
    cluster.create(topic := next(_names), led_by(leader_id))
    return topic


def _writes(cluster: FarCluster) -> Iterator[Figure]:
    topic = _topic_at(cluster, 1)
    producer = cluster.producer()
    write_steadily(producer, topic, 1)
    yield "write", median(_timed(lambda: cluster.ask(f"topics/{topic}/records", RECORD)) for _ in range(REPEATS)), None
    yield "first forwarded write", _timed(lambda: cluster.ask(f"topics/{topic}/records", RECORD, node_id=2)), None
    slowest_s = []
    for _ in range(3):
        threading.Timer(0.2, _topic_at, (cluster, 1)).start()
        slowest_s.append(max(write_steadily(producer, topic, 1.5)))
    yield "slowest write beside a topic's creation", median(slowest_s), 3.5


def _transactions(cluster: FarCluster) -> Iterator[Figure]:
    producer = cluster.producer(transactional_id="bench")
    producer.init_transactions(WAIT_S_MAX)
    _, leader_id, third_id = led_by(cluster.leader_of("__transaction_state"))
    topic = _topic_at(cluster, leader_id)
    batch = {"atomic": True, "entries": [{"topic_name": topic, **RECORD}]}

    def commit() -> None:
        producer.begin_transaction()
        producer.produce(topic, b"x")
        producer.commit_transaction(WAIT_S_MAX)

    times_s = [_timed(lambda: cluster.ask("records:batch", batch, node_id=third_id)) for _ in range(REPEATS)]
    yield "atomic HTTP batch, apart", median(times_s), 8.5
    yield "Kafka transaction in a series", median(_timed(commit) for _ in range(REPEATS)), 7.5


def _jobs(cluster: FarCluster) -> Iterator[Figure]:
    cluster.ask("share-groups/first/records:acquire", {"topics": [_topic_at(cluster, 1)], "timeout": 0})
    coordinator_id, other_id, third_id = led_by(cluster.leader_of("__consumer_offsets"))
    yield "send to a job's start, at the leader", _until_start(cluster, other_id, other_id), 4.3
    yield "send to a job's start, apart", _until_start(cluster, other_id, third_id), 7.2
    yield (
        "job of a hot key, four slots, on one node",
        _between_jobs(cluster, coordinator_id, coordinator_id, key="hot"),
        3,
    )
    yield "job of a hot key, four slots, apart", _between_jobs(cluster, other_id, third_id, key="hot"), 7.5
    yield "job of a backlog, one slot, at the leader", _between_jobs(cluster, other_id, other_id, key=None), 3.2
    yield "plain HTTP job, one worker, apart", _plain_job(cluster, other_id, third_id, workers=1), None
    yield "plain HTTP job, nine workers, apart", _plain_job(cluster, other_id, third_id, workers=9), None


@contextmanager
def _working(client: Client, topic: str, slots: int = 1) -> Iterator[Callable[[], float]]:
    """Run a Python worker. Yield a function that waits for the time at which the next job has started."""
    starts_s = queue.SimpleQueue[float]()
    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        worker = pool.submit(
            client.work, topic, lambda _: starts_s.put(time.monotonic()), group=topic, concurrency=slots, stop=stop
        )
        try:
            yield lambda: starts_s.get(timeout=WAIT_S_MAX)
        finally:
            stop.set()
            worker.result()


def _until_start(cluster: FarCluster, leader_id: int, node_id: int) -> float:
    topic = _topic_at(cluster, leader_id)
    times_s = []
    with Client(cluster.url(node_id)) as client, _working(client, topic) as next_start_s:
        for _ in range(REPEATS):
            time.sleep(0.4)  # the worker accepts its last job, and waits again
            sent_s = time.monotonic()
            client.send(topic, "x")
            times_s.append(next_start_s() - sent_s)
    return median(times_s)


def _between_jobs(cluster: FarCluster, leader_id: int, node_id: int, *, key: str | None) -> float:
    topic = _topic_at(cluster, leader_id)
    with Client(cluster.url(node_id)) as client:
        if key is not None:
            client.declare_queue(topic, topics=topic, order="key")
        client.send_many(topic, [Message("x", key=key)] * 2 * REPEATS)
        with _working(client, topic, 1 if key is None else 4) as next_start_s:
            starts_s = [next_start_s() for _ in range(2 * REPEATS)]
    return median(later - earlier for earlier, later in itertools.pairwise(starts_s))


def _plain_job(cluster: FarCluster, leader_id: int, node_id: int, *, workers: int) -> float:
    topic = _topic_at(cluster, leader_id)

    def work() -> None:
        path = f"share-groups/{topic}/records"
        (job,) = cluster.ask(f"{path}:acquire", {"topics": [topic], "timeout": 9_000}, node_id=node_id)["records"]
        cluster.ask(f"{path}:acknowledge", {"accept": [job["receipt"]]}, node_id=node_id)

    with Client(cluster.url(node_id)) as client, ThreadPoolExecutor(workers) as pool:
        client.send_many(topic, ["x"] * workers * REPEATS)
        return median(pool.map(_timed, [work] * workers * REPEATS))


def _failovers(cluster: FarCluster) -> Iterator[Figure]:
    yield "failover of a broker", median(_failover(cluster, of_controller=False) for _ in range(3)), 6.5
    yield "failover of the controller", median(_failover(cluster, of_controller=True) for _ in range(3)), 12.5


def _failover(cluster: FarCluster, *, of_controller: bool) -> float:
    """Return the seconds from `kill -9` of a leader until its successor has acknowledged a write."""
    victim_id = led_by(cluster.ask("quorum")["leader_id"])[0 if of_controller else 1]
    topics = {node_id: _topic_at(cluster, node_id) for node_id in NODE_IDS}  # each node follows each other node
    for node_id, topic in topics.items():
        cluster.ask(f"topics/{topic}/records", RECORD, node_id=node_id)
    cluster.separate(ROUND_TRIP_MS)
    time.sleep(1)
    killed_s = time.monotonic()
    cluster.kill(victim_id)
    while time.monotonic() < killed_s + WAIT_S_MAX:
        with suppress(OSError):
            if "offset" in cluster.ask(f"topics/{topics[victim_id]}/records", RECORD, node_id=led_by(victim_id)[1]):
                break
        time.sleep(0.005)
    seconds = time.monotonic() - killed_s
    cluster.separate(0)  # only to be ready sooner
    cluster.start(victim_id)
    cluster.wait_well()
    return seconds
