"""`kraft partition balance` after a fourth node has joined three nodes with a skewed load, and the time of its planner.

Cluster: librdkafka writes 1,000 records of 2 kB a second to 60 partitions, whose shares follow Zipf's law, and goes on
during the moves. The figures after the moves are those that a second run of the command measures.
Planner: the CPU time for 30 nodes and 10,000 partitions.
"""

import json
import statistics
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any, Final

from confluent_kafka import Producer

from cli.partitions.balance_plan import BrokerSpace, PartitionLoad, plan_balance
from metadata.deciding.placement import spread
from metadata.locations import Location
from scripts.bench.nodes import KRAFT, cluster
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show

WEIGHTS: Final = [1 / (rank + 3) for rank in range(60)]
BUSIEST_MAX: Final = 1.15
PLAN_S_MAX: Final = 5


def write(server: str, stop: threading.Event) -> Counter[str]:
    outcomes = Counter[str]()
    rng = Random(0)  # noqa: S311 - a load that can be repeated
    producer = Producer({"bootstrap.servers": server, "enable.idempotence": True, "log_level": 0})

    def on_delivery(error: object, _: object) -> None:
        outcomes["failed" if error else "written"] += 1

    while not stop.wait(0.1):
        for partition in rng.choices(range(len(WEIGHTS)), WEIGHTS, k=100):
            producer.produce("skewed", bytes(2_000), partition=partition, on_delivery=on_delivery)
        producer.poll(0)
    unanswered_count = producer.flush(60)
    return outcomes + Counter(failed=unanswered_count)


def growth(directory: str | None) -> Iterator[dict[str, object]]:
    with cluster(3, directory=directory) as made, ThreadPoolExecutor() as threads:
        first = made.nodes[0]
        stop = threading.Event()

        def balance(option: str) -> Any:
            command = [KRAFT, "-b", f"127.0.0.1:{first.port}", "partition", "balance", "--sample", "10s", option]
            return json.loads(subprocess.check_output([*command, "--format", "json", "-q"]))

        with first.connect() as connection:
            connection.client.create_topic("skewed", partitions=len(WEIGHTS), replicas=3)
        writing = threads.submit(write, f"127.0.0.1:{kafka_port(first.directory)}", stop)
        try:
            time.sleep(10)
            subprocess.run([KRAFT, "up", "--add", "1", "--data-dir", made.directory], capture_output=True, check=True)
            plans = balance("--yes"), balance("--dry-run")
        finally:
            stop.set()
            made.start()  # learns the new node, so that it is stopped too
        outcomes = writing.result()
    for name, field in (("traffic", "bytes_per_s"), ("disk use", "size_bytes")):
        loads = [[broker["before"][field] for broker in plan["brokers"]] for plan in plans]
        before, after = (max(some) / statistics.mean(some) for some in loads)
        yield _row(f"{name} of the busiest node, to the mean", before, after, BUSIEST_MAX)
    yield _row("partitions to move", len(plans[0]["partitions"]), len(plans[1]["partitions"]), 0)
    yield _row(f"failed writes, of {outcomes.total():,}", None, outcomes["failed"], 0)


def _row(name: str, before: float | None, after: float, limit: float) -> dict[str, object]:
    return {"figure": name, "before": before, "after": after, "bound": bound(after, at_most=limit)}


def planning(name: str, *, old_count: int, racks: str, hottest: float = 1) -> dict[str, object]:
    rng = Random(0)  # noqa: S311 - as above
    locations = {broker_id: Location(racks[broker_id % len(racks)], str(broker_id)) for broker_id in range(30)}
    placed = spread(range(old_count), partitions=10_000, replication_factor=3, start=0, shift=0, locations=locations)
    partitions = []
    for at, replicas in enumerate(placed):
        rate = 1e4 * rng.paretovariate(1.5) * (1 if at else hottest)
        partitions.append(PartitionLoad("t", at, replicas, int(1e8 * rng.paretovariate(1.5)), rate, rate * (at % 4)))
    began_s = time.process_time()
    plan = plan_balance(
        partitions, {broker_id: BrokerSpace(location, broker_id, 10**15) for broker_id, location in locations.items()}
    )
    seconds = time.process_time() - began_s
    row = {"cluster": name, "moves": len(plan.moves), "balanced": plan.is_balanced, "s": seconds}
    return row | {"bound": bound(seconds, at_most=PLAN_S_MAX)}


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--only", choices=("cluster", "planner"))
    chosen = options.parse_args()
    if chosen.only != "planner":
        show("a fourth node", list(growth(chosen.directory)), as_json=chosen.json)
    if chosen.only != "cluster":
        rows = [
            planning("3 new nodes", old_count=27, racks="abc"),
            planning("15 new nodes", old_count=15, racks="a"),
            planning("unequal racks", old_count=27, racks="aaabbc"),
            planning("one partition too hot", old_count=27, racks="a", hottest=10_000),
        ]
        show("plans for 30 nodes and 10,000 partitions", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
