"""Throughput of one machine by its number of nodes: 1, 2, 4 ... up to one a core, each partition with one replica.

All clusters run at the same time, and rounds of each alternate. Each node has a producer process of its own, with five
requests in flight, batches of 16 KiB and acks=1, without syncs. The producers need cores too, so the gain is smaller
than for clients on other machines; the columns of cores in use show how much of the machine each side had.
"""

import statistics
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from multiprocessing import get_context
from typing import Final, NamedTuple

from runtime.system.limits import usable_cores
from scripts.bench.kafka_producer import Leaders, produce_for
from scripts.bench.nodes import Cluster, cluster
from scripts.bench.raw_http import create_topic
from scripts.bench.replication import batch_of, kafka_port
from scripts.bench.report import parser, show

BATCH_BYTES: Final = 16 * 1024
IN_FLIGHT: Final = 5
PARTITIONS_A_NODE: Final = 2
TOPIC: Final = "cores"
NEVER: Final = "9223372036854775807"


class Round(NamedTuple):
    """MB/s, and the cores that the nodes and the producers used."""

    rate: float
    nodes_cores: float
    producers_cores: float


def sizes(cores: int) -> list[int]:
    """1, 2, 4 ... and the number of cores."""
    return sorted({*(1 << power for power in range(cores.bit_length())), cores})


def produce(bootstrap: tuple[str, int], leader: int, seconds: float) -> tuple[float, float]:
    """Produce to one node, the `leader`th; returns the bytes a second and this process's CPU seconds."""
    leaders = Leaders(bootstrap, TOPIC)
    address = sorted(leaders.partitions)[leader]
    leaders.partitions = {address: leaders.partitions[address]}
    before_s = time.process_time()
    rate = produce_for(leaders, batch_of(BATCH_BYTES), acks=1, in_flight=IN_FLIGHT, seconds=seconds)
    return rate, time.process_time() - before_s


def measure(made: Cluster, producers: ProcessPoolExecutor, seconds: float) -> Round:
    bootstrap = "127.0.0.1", kafka_port(made.nodes[0].directory)
    before_s = sum(node.cpu_seconds() for node in made.nodes)
    running = [producers.submit(produce, bootstrap, leader, seconds) for leader in range(len(made.nodes))]
    rates, cpu_s = zip(*(future.result() for future in running), strict=True)
    nodes_s = sum(node.cpu_seconds() for node in made.nodes) - before_s
    return Round(sum(rates) / 1e6, nodes_s / seconds, sum(cpu_s) / seconds)


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--nodes", type=int, default=usable_cores(), help="the largest cluster (default: one a core)")
    options.add_argument("--rounds", type=int, default=5)
    options.add_argument("--seconds", type=float, default=3.0, help="of one round of one cluster")
    chosen = options.parse_args()
    if chosen.nodes < 1 or chosen.rounds < 1 or chosen.seconds <= 0:
        options.error("--nodes, --rounds and --seconds must be above 0")
    found: dict[int, list[Round]] = {size: [] for size in sizes(chosen.nodes)}
    with ExitStack() as stack:
        producers = stack.enter_context(ProcessPoolExecutor(chosen.nodes, get_context("spawn")))
        clusters = {size: stack.enter_context(cluster(size, directory=chosen.directory)) for size in found}
        for size, made in clusters.items():
            with made.nodes[0].connect() as connection:
                create_topic(
                    connection,
                    TOPIC,
                    partitions=PARTITIONS_A_NODE * size,
                    retention_bytes=str(1 << 28),
                    segment_bytes=str(1 << 26),
                    flush_messages=NEVER,
                )
        for number in range(chosen.rounds + 1):
            for size, made in clusters.items():
                taken = measure(made, producers, chosen.seconds)
                if number:  # the first round warms up
                    found[size].append(taken)
    rows = []
    for size, rounds in found.items():
        rate = statistics.median(taken.rate for taken in rounds)
        ratios = sorted(taken.rate / alone.rate for taken, alone in zip(rounds, found[1], strict=True))
        rows.append(
            {
                "nodes": size,
                "MB/s": round(rate),
                "to one node": round(rate / statistics.median(alone.rate for alone in found[1]), 2),
                "lowest": round(ratios[0], 2),
                "highest": round(ratios[-1], 2),
                "cores of the nodes": round(statistics.median(taken.nodes_cores for taken in rounds), 2),
                "cores of the producers": round(statistics.median(taken.producers_cores for taken in rounds), 2),
            }
        )
    show(f"Produce, 16 KiB batches, on {usable_cores()} cores", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
