"""The rows in which a topic is created or deleted while a steady writer uses another topic.

A run has three parts, and gives the writer's p99 in each: before the event, during it, and after it. The last part
shows the work that the nodes have put off. `times` is the greater of the two later figures, divided by the first.
"""

import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from typing import Final

from logstore.redo_keeper import FILE_NAME as REDO_LOG
from scripts.bench.kafka_producer import Leaders, produce_for
from scripts.bench.partitions import clients
from scripts.bench.partitions.sides import NODES, SETTLED_S_MAX, Side
from scripts.bench.raw_http import create_topic
from wire.record_batch import build_batch

PER_S: Final = 200
"""A rate that leaves two cores time to spare, so that the usual p99 is low."""
NEW_PARTITIONS: Final = 100
LARGE_BYTES: Final = 2_000_000_000
REST_S: Final = 75
"""A virtual disk can stall for many seconds after gigabytes were written and synced, even if nothing is deleted."""
WARM_UP_S_MAX: Final = 10
"""A node creates its redo log after 1,000 appends, and only on some file systems."""
TOPIC: Final = "neighbour"

Figures = dict[str, float]
Event = Callable[[Side, Callable[[Callable[[], None]], Figures]], Figures]


@contextmanager
def beside_writer(event: Event, side: Side, _: object) -> Iterator[Callable[[float], Figures]]:
    """Prepare a row. `event` gets a function that measures the writer around an action."""
    with closing(clients.LibraryClient(side.port, side.topic(NODES))) as client, ThreadPoolExecutor(1) as pool:
        write = partial(clients.run, side.nodes, client, per_s=PER_S)

        def measure(seconds: float, action: Callable[[], None]) -> Figures:
            usual = write(seconds=seconds)
            began_s = time.perf_counter()
            running = pool.submit(action)
            during = write(seconds=SETTLED_S_MAX, is_over=running.done)
            running.result()
            took_s = time.perf_counter() - began_s
            after = write(seconds=seconds)
            return {
                "usual_p99_ms": usual.p99_ms,
                "p99_ms": during.p99_ms,
                "after_p99_ms": after.p99_ms,
                # A disk that was still busy before the action must not make the result look good.
                "times": max(during.p99_ms, after.p99_ms) / min(usual.p99_ms, after.p99_ms),
                "took_s": took_s,
            }

        for _ in range(WARM_UP_S_MAX):
            write(seconds=1.0)
            if all((node.directory / "data" / REDO_LOG).exists() for node in side.nodes):
                break
        write(seconds=1.0)
        yield lambda seconds: event(side, partial(measure, seconds))


def new_topic(side: Side, measure: Callable[[Callable[[], None]], Figures]) -> Figures:
    """Measure from the request for a new topic until each of its partitions has acknowledged a record."""
    figures = measure(partial(side.create_topic, TOPIC, NEW_PARTITIONS))
    _delete(side)
    return figures


def deleted_topic(side: Side, measure: Callable[[Callable[[], None]], Figures]) -> Figures:
    """Measure from the request to delete a large topic until every node has removed its files."""
    with side.nodes[0].connect() as connection:
        create_topic(connection, TOPIC, NODES, NODES)
    side.settle()
    leaders = Leaders(("127.0.0.1", side.port), TOPIC)
    batch = bytes(build_batch([(None, clients.VALUE, (), time.time_ns() // 1_000_000)] * 900))
    while sum(path.stat().st_size for path in side.nodes[0].directory.glob(f"data/{TOPIC}-*/*.log")) < LARGE_BYTES:
        produce_for(leaders, batch, acks=-1, in_flight=2, seconds=0.5)
    os.sync()
    time.sleep(REST_S)
    return measure(partial(_delete, side))


def _delete(side: Side) -> None:
    side.delete_topic(TOPIC)
    deadline_s = time.monotonic() + SETTLED_S_MAX
    while any(
        path.name.startswith(f"{TOPIC}-") or path.suffix == ".deleted"
        for node in side.nodes
        for path in (node.directory / "data").iterdir()
    ):
        if time.monotonic() > deadline_s:
            raise SystemExit(f"bench: the folders of a deleted topic are still there after {SETTLED_S_MAX} s")
        time.sleep(0.05)
