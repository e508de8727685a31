"""What single records cost when a consumer waits for them on a topic with many partitions.

A writer sends 20 records a second, each to another partition. The nodes' CPU time includes the writes. The delay counts
from the call of `send` until the consumer has the record. The sides take turns, and an inbox uses SQLite.
"""

import statistics
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import psutil

from kraft_log import Client
from scripts.bench.nodes import Cluster, cluster
from scripts.bench.replication import kafka_port
from scripts.bench.report import parser, show

RECORDS: Final = 40
PAUSE_S: Final = 0.05
OWN_CONSUMERS: Final = ("consume", "inbox")
CONSUMER: Final = """
import os, sys, time
library, http_address, kafka_address, topic = sys.argv[1:]
group = str(os.getpid())

def report(value):
    print(time.monotonic() - float(value), flush=True)

if library == "consume":
    from kraft_log import Client
    with Client(http_address) as kraft, kraft.consume(topic, group=group) as consumer:
        for record in consumer:
            report(record.value)
elif library == "inbox":
    from sqlalchemy import create_engine
    from kraft_log import Client, Record
    from kraft_log.inbox import Inbox
    inbox = Inbox(create_engine(f"sqlite:///{group}.db"), group, client=Client(http_address))
    inbox.create_tables()
    inbox.on(topic, Record)(lambda tx, record: report(record.value))
    inbox.run()
else:
    from confluent_kafka import Consumer
    consumer = Consumer({"bootstrap.servers": kafka_address, "group.id": group, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while True:
        if (message := consumer.poll(1)) is not None:
            report(message.value())
"""


def measure(made: Cluster, programs: Path, library: str, partitions: int) -> dict[str, float]:
    """Return the CPU time for a record, and the median delay."""
    node = made.nodes[0]
    addresses = f"127.0.0.1:{node.port}", f"127.0.0.1:{kafka_port(node.directory)}"
    topic = f"polled-{time.monotonic_ns()}"
    command = [str(programs / "python"), "-P", "-c", CONSUMER, library, *addresses, topic]
    with Client(addresses[0]) as kraft, ExitStack() as stack:
        kraft.create_topic(topic, partitions=partitions)
        stack.callback(kraft.api.delete_topic, topic)
        consumer = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, cwd=made.directory))
        stack.callback(consumer.kill)

        def delay_ms(number: int) -> float:
            assert consumer.stdout is not None
            kraft.send(topic, repr(time.monotonic()), partition=number % partitions)
            delay_s = float(consumer.stdout.readline())
            time.sleep(PAUSE_S)
            return 1000 * delay_s

        for number in range(RECORDS):  # the consumer joins, and the nodes open the files
            delay_ms(number)

        def cpu_ms() -> tuple[float, float]:
            own = psutil.Process(consumer.pid).cpu_times()
            return 1000 * sum(one.cpu_seconds() for one in made.nodes), 1000 * (own.user + own.system)

        before = cpu_ms()
        delays_ms = [delay_ms(number) for number in range(RECORDS)]
        nodes_ms, own_ms = ((now - then) / RECORDS for now, then in zip(cpu_ms(), before, strict=True))
    return {"the nodes' CPU ms": nodes_ms, "its own CPU ms": own_ms, "delay ms": statistics.median(delays_ms)}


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
        sides = {library: (*ours, library) for library in ("confluent-kafka", *OWN_CONSUMERS)}
        if chosen.against:
            theirs = start(chosen.against.resolve() / ".venv/bin")
            sides |= {f"{library} of the other checkout": (*theirs, library) for library in OWN_CONSUMERS}
        for partitions in chosen.partitions:
            for _ in range(chosen.rounds):
                for name, side in sides.items():
                    samples[partitions, name].append(measure(*side, partitions))
    rows = [
        {
            "partitions": partitions,
            "consumer": name,
            **{figure: statistics.median(one[figure] for one in rounds) for figure in rounds[0]},
        }
        for (partitions, name), rounds in samples.items()
    ]
    show("A record for a waiting consumer", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
