"""Replication between far nodes: a reassignment beside small writes, and minutes at the promised distance."""

import argparse
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from statistics import median, quantiles
from typing import Final

from scripts.bench.distance.far_cluster import NODE_IDS, WAIT_S_MAX, FarCluster, far_cluster, led_by, write_steadily
from scripts.bench.distance.round_trips import RECORD
from scripts.bench.report import bound
from tests.slow_network.relay import Link

PROMISED_MS: Final = 150
PARTITIONS: Final = 8
RECORD_BYTES: Final = 10_000


def measure_moves(options: argparse.Namespace) -> Iterator[tuple[str, list[dict[str, object]]]]:
    rows = []
    for link, megabytes in (Link(round_trip_ms=30, mbit=20), 24), (Link(round_trip_ms=2), 400):
        with far_cluster(options) as cluster:  # a new one, because TCP remembers the rate of the earlier link
            rows.append(_move(cluster, link, megabytes))
    yield "a reassignment to node 3, beside small writes to another topic", rows


def _move(cluster: FarCluster, link: Link, megabytes: int) -> dict[str, object]:
    for near in ("1", "2"):
        cluster.network.link(near, "3", link)
    cluster.create("orders", NODE_IDS)
    cluster.create(topic := "archive", *[(1, 2)] * PARTITIONS)
    filler = cluster.producer(batch_size=110_000, linger_ms=20)
    writer = cluster.producer()
    for number in range(megabytes * 1_000_000 // RECORD_BYTES):
        filler.produce(topic, b"x" * RECORD_BYTES, partition=number % PARTITIONS)
    assert not filler.flush(WAIT_S_MAX)
    calm_s = median(write_steadily(writer, "orders", 2))

    def move() -> float:
        began_s = time.monotonic()
        for index in range(PARTITIONS):
            cluster.ask(f"topics/{topic}/partitions/{index}/reassignment", {"replicas": NODE_IDS}, method="PUT")
        while cluster.ask(f"topics/{topic}/partitions/-/reassignment")["data"]:
            assert time.monotonic() < began_s + WAIT_S_MAX, "the reassignment does not end"
            time.sleep(0.05)
        return megabytes / (time.monotonic() - began_s)

    with ThreadPoolExecutor(1) as pool:
        moving = pool.submit(move)
        write_s = median(write_steadily(writer, "orders", WAIT_S_MAX, moving.done))
    share = 8 * moving.result() / link.mbit if link.mbit else None
    return {
        "link": f"{link.round_trip_ms:g} ms, {link.mbit or 'unlimited'} Mbit/s",
        "MB/s": moving.result(),
        "share of the link": share,
        "write s, before": calm_s,
        "write s, meanwhile": write_s,
        "bounds": None if share is None else f"{bound(share, at_least=0.6)}, {bound(write_s, at_most=0.5)}",
    }


def measure_stability(options: argparse.Namespace) -> Iterator[tuple[str, list[dict[str, object]]]]:
    with far_cluster(options, PROMISED_MS, has_tls=True) as cluster, ThreadPoolExecutor(1) as pool:
        for topic in ("orders", "jobs"):
            cluster.create(topic, *map(led_by, NODE_IDS))
        producer = cluster.producer(enable_idempotence=True)
        written_count = len(write_steadily(producer, "orders", 3))
        _run_job(cluster, 1)
        term = cluster.ask("quorum")["term"]
        changes_count = len(cluster.log_lines("in-sync replicas changed"))
        writing = pool.submit(write_steadily, producer, "orders", 60 * options.minutes)
        checks: list[bool] = []
        while not writing.done():
            _run_job(cluster, NODE_IDS[len(checks) % len(NODE_IDS)])
            checks.append(cluster.is_well())
        times_s = writing.result()
        troubles = {
            "failed writes": times_s.count(float("inf")),
            "unhealthy checks": checks.count(False),
            "elections": cluster.ask("quorum")["term"] - term,
            "changes of in-sync replicas": len(cluster.log_lines("in-sync replicas changed")) - changes_count,
        }
        if any(troubles.values()):  # the warnings show whether the machine has stood still
            print(*cluster.log_lines("warning"), sep="\n", file=sys.stderr)
        cluster.kill(controller_id := cluster.ask("quorum")["leader_id"])
        written_count += len(times_s) + len(write_steadily(producer, "orders", 3))
        cluster.start(controller_id)
        cluster.wait_well()
        stored_count = sum(row["high_watermark"] for row in cluster.ask("partitions?topic=orders")["data"])
        troubles["records missing or doubled after kill -9"] = abs(written_count - stored_count)
    figures = {
        "writes": len(times_s),
        "atomic batches and jobs": len(checks),
        "median write, round trips": 1000 * median(times_s) / PROMISED_MS,
        "p99 of writes, round trips": 1000 * quantiles(times_s, n=100)[-1] / PROMISED_MS,
    }
    rows: list[dict[str, object]] = [
        {"figure": name, "value": value, "bound": bound(value, at_most=0) if name in troubles else None}
        for name, value in (figures | troubles).items()
    ]
    yield f"{options.minutes:g} minutes with TLS and {PROMISED_MS} ms between the nodes", rows


def _run_job(cluster: FarCluster, node_id: int) -> None:
    """Write a job in an atomic batch, and finish it. No request is retried, so any error ends the bench."""
    cluster.ask("records:batch", {"atomic": True, "entries": [{"topic_name": "jobs", **RECORD}]}, node_id=node_id)
    path = "share-groups/workers/records"
    (job,) = cluster.ask(f"{path}:acquire", {"topics": ["jobs"], "timeout": 20_000}, node_id=node_id)["records"]
    assert not cluster.ask(f"{path}:acknowledge", {"accept": [job["receipt"]]}, node_id=node_id)["failures"]
