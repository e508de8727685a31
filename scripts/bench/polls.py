"""What single records cost when a consumer waits for them on a topic with many partitions.

A writer sends 20 records a second, each to another partition. The CPU time is that of the nodes, with the writes. The
delay counts from the call of `send` until the consumer has the record. The sides take turns.
"""

import statistics
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from kraft_log import Client
from scripts.bench.nodes import Cluster, cluster
from scripts.bench.replication import kafka_port
from scripts.bench.report import parser, show

RECORDS: Final = 40
PAUSE_S: Final = 0.05
CONSUMER: Final = """
import os, sys, time
library, http_address, kafka_address, topic = sys.argv[1:]
group = str(os.getpid())

def report(value):
    print(time.monotonic() - float(value), flush=True)

if library == "kraft_log":
    from kraft_log import Client
    with Client(http_address) as kraft, kraft.consume(topic, group=group) as consumer:
        for record in consumer:
            report(record.value)
else:
    from confluent_kafka import Consumer
    consumer = Consumer({"bootstrap.servers": kafka_address, "group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while True:
        if (message := consumer.poll(1)) is not None:
            report(message.value())
"""


def measure(made: Cluster, programs: Path, library: str, partitions: int) -> tuple[float, float]:
    """Return the nodes' CPU time for a record and the median delay, both in ms."""
    node = made.nodes[0]
    addresses = f"127.0.0.1:{node.port}", f"127.0.0.1:{kafka_port(node.directory)}"
    topic = f"polled-{time.monotonic_ns()}"
    command = [str(programs / "python"), "-P", "-c", CONSUMER, library, *addresses, topic]
    with Client(addresses[0]) as kraft, ExitStack() as stack:
        kraft.create_topic(topic, partitions=partitions)
        stack.callback(kraft.api.delete_topic, topic)
        consumer = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        stack.callback(consumer.kill)

        def delay_ms(number: int) -> float:
            assert consumer.stdout is not None
            kraft.send(topic, repr(time.monotonic()), partition=number % partitions)
            delay_s = float(consumer.stdout.readline())
            time.sleep(PAUSE_S)
            return 1000 * delay_s

        for number in range(RECORDS):  # the consumer joins, and the nodes open the files
            delay_ms(number)
        began_s = sum(one.cpu_seconds() for one in made.nodes)
        delays_ms = [delay_ms(number) for number in range(RECORDS)]
        cpu_s = sum(one.cpu_seconds() for one in made.nodes) - began_s
    return 1000 * cpu_s / RECORDS, statistics.median(delays_ms)


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--against", metavar="PATH", type=Path, help="another checkout with its own .venv")
    options.add_argument("--nodes", type=int, default=1)
    options.add_argument("--partitions", type=int, nargs="+", default=[20, 200])
    options.add_argument("--rounds", type=int, default=3)
    chosen = options.parse_args()
    samples = defaultdict(list)
    with ExitStack() as stack:

        def start(programs: Path) -> tuple[Cluster, Path]:
            made = cluster(chosen.nodes, directory=chosen.directory, kraft=str(programs / "kraft"))
            return stack.enter_context(made), programs

        ours = start(Path(sys.executable).parent)
        sides = {"kraft_log": (*ours, "kraft_log"), "confluent-kafka": (*ours, "confluent-kafka")}
        if chosen.against:
            sides["the other checkout"] = (*start(chosen.against.resolve() / ".venv/bin"), "kraft_log")
        for partitions in chosen.partitions:
            for _ in range(chosen.rounds):
                for name, side in sides.items():
                    samples[partitions, name].append(measure(*side, partitions))
    rows = [
        {
            "partitions": partitions,
            "consumer": name,
            "CPU ms": statistics.median(cpu_ms for cpu_ms, _ in rounds),
            "delay ms": statistics.median(delay_ms for _, delay_ms in rounds),
        }
        for (partitions, name), rounds in samples.items()
    ]
    show("A record for a waiting consumer", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
