"""The rows in which something happens to busy partitions: a node is killed or stopped, or their topic is deleted.

Java's producer makes the load. Each function returns the figures of one run, of which less is better.
"""

import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from scripts.bench.nodes import Node
from scripts.bench.partitions.sides import SETTLED_S_MAX, Side
from scripts.bench.peers.keyed_loads import JavaClient

PER_S: Final = 1_000
FAILOVER_PER_S: Final = 200
"""A rate that a small volume bears, so that the longest wait of a record is the failover's and not a backlog's."""
BUSY_S: Final = 4.0
"""How long the load runs before the event. Nearly each of 1,000 partitions has then got a record."""
AFTERMATH_S: Final = 2.0
PROBE_EVERY_S: Final = 0.002


def failover(side: Side, java: JavaClient) -> dict[str, float]:
    """Kill a node under load. Return the longest wait of a record, and how long the node then takes to start."""
    topic = side.topic(100)
    with ThreadPoolExecutor() as pool:
        load = pool.submit(java.write, side.port, topic, per_s=FAILOVER_PER_S, seconds=BUSY_S + AFTERMATH_S)
        time.sleep(BUSY_S)
        side.cluster.signal(signal.SIGKILL, side.nodes[-1:])
    figures = {"pause_ms": load.result().longest_ms, "start_s": side.cluster.start()}
    side.settle()
    return figures


def clean_stop(side: Side, java: JavaClient) -> dict[str, float]:
    """Stop a node with 1,000 busy partitions. Return how long it takes to end, and to start again."""
    topic = side.topic(1_000)
    with ThreadPoolExecutor() as pool:
        load = pool.submit(java.write, side.port, topic, per_s=PER_S, seconds=BUSY_S + AFTERMATH_S)
        time.sleep(BUSY_S)
        began_s = time.perf_counter()
        side.cluster.signal(signal.SIGTERM, side.nodes[-1:])
        stop_s = time.perf_counter() - began_s
    load.result()
    figures = {"stop_s": stop_s, "start_s": side.cluster.start()}
    side.settle()
    return figures


def deletion(side: Side, java: JavaClient) -> dict[str, float]:
    """Delete a topic of 1,000 partitions right after a load. Return the longest iteration of a node's loop.

    The iteration is measured from outside, as the longest wait for `/healthz`, so it includes waits for the disk.
    """
    topic = side.topic(1_000)
    is_over = threading.Event()
    java.write(side.port, topic, per_s=PER_S, seconds=BUSY_S)
    java.close_producers()
    with ThreadPoolExecutor() as pool:
        probes = [pool.submit(_longest_answer_ms, node, is_over) for node in side.nodes]
        try:
            side.delete_topic(topic)
            _wait_until_closed(side, topic)
        finally:
            is_over.set()
    return {"turn_ms": max(probe.result() for probe in probes)}


def _wait_until_closed(side: Side, topic: str) -> None:
    """Wait until each folder of the topic is removed, or renamed for its removal, and a little longer."""
    deadline_s = time.monotonic() + SETTLED_S_MAX
    while any(path.suffix != ".deleted" for node in side.nodes for path in node.directory.glob(f"data/{topic}-*")):
        if time.monotonic() > deadline_s:
            raise SystemExit(f"bench: the folders of {topic} are still there after {SETTLED_S_MAX} s")
        time.sleep(0.5)
    time.sleep(AFTERMATH_S)


def _longest_answer_ms(node: Node, is_over: threading.Event) -> float:
    longest_s = 0.0
    with node.connect() as connection:
        while not is_over.wait(PROBE_EVERY_S):
            began_s = time.perf_counter()
            connection.get("/healthz")
            longest_s = max(longest_s, time.perf_counter() - began_s)
    return 1000 * longest_s
