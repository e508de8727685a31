"""Schedules on three nodes: lateness, a burst, a failover, and what a million pending records cost.

Each part has its own cluster. The last part needs 4 GB of disk.
"""

import datetime as dt
import json
import os
import signal
import statistics
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Final

from kraft_log import Client, KraftError, Record, ScheduledMessage
from scripts.bench.nodes import Cluster, cluster
from scripts.bench.report import bound, parser, show

TOPIC: Final = "later"
PARTITIONS: Final = 6
RATE: Final = 200
DAY_S: Final = 86_400
THREADS: Final = 4
IDLE_S: Final = 10
SETTLE_S_MAX: Final = 120
WAIT_S_MAX: Final = 180
Figure = tuple[str, float, str | None]


def client_of(made: Cluster) -> Client:
    return Client([f"127.0.0.1:{node.port}" for node in made.nodes])


def fill(made: Cluster, count: int, message_of: Callable[[int], ScheduledMessage]) -> float:
    """Schedule so many records from several threads, and return how many were stored in a second."""

    def send(first: int) -> None:
        with client_of(made) as kraft:
            for start in range(first * 5_000, count, THREADS * 5_000):
                kraft.schedule_many(TOPIC, map(message_of, range(start, min(start + 5_000, count))))

    began_s = time.monotonic()
    with ThreadPoolExecutor(THREADS) as threads:
        list(threads.map(send, range(THREADS)))
    return count / (time.monotonic() - began_s)


def far_away(_: int) -> ScheduledMessage:
    return ScheduledMessage(os.urandom(1024), delay_s=DAY_S)


def spread(seconds: float, *, after_s: float) -> Callable[[int], ScheduledMessage]:
    """Return messages that are due at `RATE`, from `after_s` on."""
    start = dt.datetime.now(dt.UTC) + dt.timedelta(seconds=after_s)
    return lambda number: ScheduledMessage(b"%100d" % number, at=start + dt.timedelta(seconds=number / RATE % seconds))


def due_ms(record: Record) -> int:
    return int(record.headers["__schedule.due"] or b"")


def lateness_ms(made: Cluster, count: int) -> list[float]:
    """Follow the topic, and return how long after its due time each record has reached this reader."""
    late_ms = []
    with client_of(made) as kraft:
        for record in kraft.read(TOPIC, follow=True):
            late_ms.append(time.time() * 1000 - due_ms(record))
            if len(late_ms) == count:
                break
    return late_ms


def steady(made: Cluster, seconds: int) -> Iterator[Figure]:
    fill(made, RATE * seconds, spread(seconds, after_s=3))
    late_ms = lateness_ms(made, RATE * seconds)
    median = statistics.median(late_ms)
    high = statistics.quantiles(late_ms, n=100)[-1]
    yield f"ms from due to a reader at {RATE} records a second, median", median, bound(median, at_most=50)
    yield "  99th percentile", high, bound(high, at_most=250)
    yield "  least", min(late_ms), bound(min(late_ms), at_least=0)


@contextmanager
def probing(made: Cluster) -> Iterator[list[float]]:
    """Ask each node for a topic 50 times a second during the block, and collect how many ms each answer took."""
    waits_ms = list[float]()
    is_over = threading.Event()

    def probe(index: int) -> None:
        with made.nodes[index].connect() as connection:
            while not is_over.wait(0.02):
                began_s = time.perf_counter()
                connection.get(f"/v3/clusters/-/topics/{TOPIC}")
                waits_ms.append((time.perf_counter() - began_s) * 1000)

    with ThreadPoolExecutor(len(made.nodes)) as threads:
        probes = [threads.submit(probe, index) for index in range(len(made.nodes))]
        try:
            yield waits_ms
        finally:
            is_over.set()
        for finished in probes:
            finished.result()


def written_count(kraft: Client) -> int:
    return sum(kraft.api.list_partition_offsets(TOPIC, index)["latest_offset"] for index in range(PARTITIONS))


def burst(made: Cluster, count: int) -> Iterator[Figure]:
    # The due time must be after the filling, so a tenth of the records shows first how long that takes.
    rate = fill(made, count // 10, lambda _: ScheduledMessage(bytes(100), delay_s=DAY_S))
    due_s = time.time() + 2 + 1.3 * count / rate
    at = dt.datetime.fromtimestamp(due_s, dt.UTC)
    rate = fill(made, count, lambda number: ScheduledMessage(b"%100d" % number, key=str(number), at=at))
    if time.time() > due_s:
        raise SystemExit("bench: the records were due before all were scheduled: run it again on a quiet machine")
    time.sleep(max(0.0, due_s - time.time() - 0.2))
    with client_of(made) as kraft, probing(made) as waits_ms:
        while written_count(kraft) < count and time.time() < due_s + WAIT_S_MAX:
            time.sleep(0.1)
        seconds = time.time() - due_s
    yield "records scheduled in a second with schedule_many", rate, None
    yield f"s until {count:,} records with the same due time are written", seconds, bound(seconds, at_most=20)
    yield "  longest wait of another request, ms", max(waits_ms), bound(max(waits_ms), at_most=100)


def failover(made: Cluster, count: int) -> Iterator[Figure]:
    """Kill a node, which coordinates a third of the schedules. The latest record shows how long deliveries paused."""
    fill(made, count, far_away)
    fill(made, RATE * 10, spread(10, after_s=3))
    time.sleep(5)
    made.signal(signal.SIGKILL, made.nodes[:1])
    with client_of(made) as kraft:
        deadline_s = time.monotonic() + WAIT_S_MAX
        records = list[Record]()
        while len(records) < RATE * 10 and time.monotonic() < deadline_s:
            time.sleep(6)
            with suppress(KraftError):
                records = list(kraft.read(TOPIC))
    if len({record.value for record in records}) != len(records) or len(records) != RATE * 10:
        raise SystemExit(f"bench: {RATE * 10} schedules have written {len(records)} records")
    seconds = max(record.timestamp - due_ms(record) for record in records) / 1000
    yield f"s without deliveries after kill -9, with {count:,} pending", seconds, bound(seconds, at_most=3)


def idle_percent(made: Cluster) -> float:
    before_s = sum(node.cpu_seconds() for node in made.nodes)
    time.sleep(IDLE_S)
    return 100 * (sum(node.cpu_seconds() for node in made.nodes) - before_s) / IDLE_S


def pending(made: Cluster, count: int) -> Iterator[Figure]:
    with made.nodes[0].connect() as connection:
        topics = [row["topic_name"] for row in json.loads(bytes(connection.get("/v3/clusters/-/topics").body))["data"]]
    yield "internal topics before the first schedule", len(topics) - 1, bound(len(topics) - 1, at_most=0)
    percent_before = idle_percent(made)
    bytes_before = sum(node.rss_bytes() for node in made.nodes)
    fill(made, count, far_away)
    deadline_s = time.monotonic() + SETTLE_S_MAX
    while (percent := idle_percent(made)) > 1.5 * percent_before and time.monotonic() < deadline_s:
        pass  # the cleaners are still reading the new segments
    more_mib = (sum(node.rss_bytes() for node in made.nodes) - bytes_before) / 2**20
    yield f"MiB more in all nodes with {count:,} pending records of 1 KiB", more_mib, bound(more_mib, at_most=150)
    yield "  % of a core for the idle nodes", percent, None
    yield "  the same without schedules", percent_before, None


def main() -> None:
    parts = {"steady": (steady, 15), "burst": (burst, 100_000), "failover": (failover, 100_000)}
    parts["pending"] = pending, 1_000_000
    options = parser(__doc__ or "")
    options.add_argument("--parts", default=",".join(parts), help="the parts to run (default: %(default)s)")
    options.add_argument("--scale", type=float, default=1.0, help="multiply each part's size by this, for a quick try")
    chosen = options.parse_args()
    figures: list[Figure] = []
    for name in chosen.parts.split(","):
        measure, size = parts[name]
        with cluster(3, directory=chosen.directory) as made:
            with client_of(made) as kraft:
                kraft.create_topic(TOPIC, partitions=PARTITIONS)
            figures += measure(made, max(1, round(size * chosen.scale)))
    show(
        "schedules",
        [dict(zip(("what", "figure", "bound"), figure, strict=True)) for figure in figures],
        as_json=chosen.json,
    )


if __name__ == "__main__":
    main()
