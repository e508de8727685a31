"""Keyed writes to many partitions: their latency at a steady rate, and the highest rate, also on limited volumes.

Three nodes keep three replicas. Records have 1 KiB and random keys, and are written with `acks=all`, so nearly every
batch is tiny. A row is named by its number of partitions, and `-highest` means as many records as the nodes take.

- `1`, `100`, `1000`: librdkafka, with idempotence and `linger.ms=1`. It sends one partition in a request, and five
  requests at a time to a broker, so its rate depends on the time from one small append to its answer.
- `1000-gathered`: a minimal client that puts all waiting partitions of a broker into one request.
- `new-topic`, `deleted-topic`: the p99 of a writer of 200 records a second, while another topic with 100 partitions
  is created and first written, or while one of 2 GB is deleted (6 GB of disk).
- `java-1`, `java-100`: Java's producer, which does the same. It needs a JDK and Kafka's jars, as do all rows below.
- `java-16-busy`, `java-100-busy`: 2,000 records a second. Their bounds are those beside release 0.4.0.
- `java-acks-1`: 100 partitions with `acks=1`.
- `java-64k`, `java-512k`: the highest rate of such records in 3 partitions.
- `failover`: the longest wait of a record when a node is killed, and the next start of that node.
- `limit`: the highest rate in 1,000 partitions for 25 s, which must move no leader.
- `stop`, `delete`: with 1,000 busy partitions, a clean stop and the next start, and a node's longest loop iteration
  when their topic is deleted.

A latency counts from the moment at which the record was due, so a client that falls behind can't hide it. With
`--against` the nodes of both checkouts take turns, and a ratio is the median of the pairs' ratios, this checkout's
figure to the other's. The bounds are those beside release 0.3.0, on this machine's disk or with `--volume 500,100,1.5`.
`cpu_us` is the time of the nodes for one record; `machine_us` adds the client and the kernel's own threads, and all
else that runs meanwhile. `writes_per_s` are those of one volume, and `moved` counts the changes of leaders.
"""

import argparse
import os
import statistics
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import Final

from scripts.bench.nodes import KRAFT
from scripts.bench.partitions.rows import JAVA_ROWS, PYTHON_ROWS, ROWS, Bound, Figures, Row
from scripts.bench.partitions.sides import Side, running_side
from scripts.bench.partitions.volume_server import Limits
from scripts.bench.partitions.volumes import end_at_signals, missing_requirement
from scripts.bench.peers import kafka_servers
from scripts.bench.peers.keyed_loads import JavaClient, java_client
from scripts.bench.peers.processes import AbsentError
from scripts.bench.report import bound, parser, show

FIRST_LOAD_S: Final = 4.0
"""Lets the JVM compile its client, and each node create its redo log, before anything is measured."""


def measure(
    sides: Sequence[Side], row: Row, java: Callable[[], JavaClient], *, pairs: int, seconds: float
) -> list[list[Figures]]:
    """Return the runs of each side. The sides take turns, and each is the first in every other pair."""
    runs: list[list[Figures]] = [[] for _ in sides]
    with ExitStack() as stack:
        rotation = [(stack.enter_context(row.prepare(side, java)), own) for side, own in zip(sides, runs, strict=True)]
        for _ in range(min(pairs, row.pairs_max or pairs)):
            for run, own in rotation:
                os.sync()  # else the pages that one run has left would be written during the next one
                own.append(run(seconds))
            rotation.reverse()
    return runs


def lines(name: str, runs: list[list[Figures]], bounds: Sequence[Bound]) -> list[dict[str, object]]:
    """Return a line with the medians of each checkout, and for two checkouts a line with their ratios."""

    def line(side: str, figures: Sequence[Figures], judged: Sequence[Bound]) -> dict[str, object]:
        columns = {key: [run[key] for run in figures if key in run] for key in runs[0][0]}
        medians = {key: round(statistics.median(values), 3) if values else None for key, values in columns.items()}
        if columns.get("moved"):
            medians["moved"] = int(sum(columns["moved"]))  # a median would hide a single run in which leaders moved
        verdicts = [_verdict(limit, columns[limit.figure]) for limit in judged]
        return {"row": name, "checkout": side, **medians, "bound": "; ".join(verdicts) or None}

    own = line("this", runs[0], [limit for limit in bounds if limit.is_own])
    if len(runs) == 1:
        return [own]
    ratios = [
        {key: this[key] / other[key] for key in this if key != "moved" and other[key]}
        for this, other in zip(*runs, strict=True)
    ]
    return [own, line("other", runs[1], ()), line("ratio", ratios, [limit for limit in bounds if not limit.is_own])]


def _verdict(limit: Bound, values: Sequence[float]) -> str:
    verdict = bound(statistics.median(values), at_most=limit.at_most, at_least=limit.at_least)
    return f"{limit.figure} {verdict}" + (f", pairs {min(values):.2f} to {max(values):.2f}" if len(values) > 1 else "")


def _limits(text: str) -> Limits:
    try:
        limits = Limits(*map(float, text.split(",")))
    except (TypeError, ValueError):
        raise argparse.ArgumentTypeError(f"{text!r} is not three numbers with commas, such as 500,100,1.5") from None
    if not (limits.writes_per_s > 0 and limits.megabytes_per_s > 0 and limits.latency_ms >= 0):
        raise argparse.ArgumentTypeError("the writes and the MB must be above 0, and the ms at least 0")
    return limits


def parse() -> argparse.Namespace:
    options = parser(__doc__)
    options.add_argument(
        "--rows", help=f"some of {', '.join(ROWS)}, with commas; `java` is all from java-100 on (default: all before)"
    )
    options.add_argument("--against", metavar="PATH", type=Path, help="another checkout, with its own .venv")
    options.add_argument(
        "--volume",
        metavar="WRITES,MB,MS",
        type=_limits,
        help="give each node an imitated cloud volume with so many writes and MB a second, and this time for each "
        "write: 500,100,1.5 is a small disk of Azure, and 3000,125,0.7 is gp3 of AWS (needs root)",
    )
    options.add_argument("--set", metavar="KEY=VALUE", action="append", default=[], help="for this checkout's nodes")
    options.add_argument("--pairs", type=int, default=7, help="runs of each checkout in a row (default: 7)")
    options.add_argument("--seconds", type=float, default=5, help="of each run (default: 5)")
    chosen = options.parse_args()
    words = chosen.rows.split(",") if chosen.rows else PYTHON_ROWS
    names: list[str] = []
    for word in words:
        names += JAVA_ROWS if word == "java" else [word]
    chosen.names = list(dict.fromkeys(names))
    if unknown := [name for name in chosen.names if name not in ROWS]:
        options.error(f"there is no row {unknown[0]!r}: choose from {', '.join(ROWS)}")
    if chosen.against and not (chosen.against / ".venv/bin/kraft").is_file():
        options.error(f"{chosen.against} has no .venv/bin/kraft: run scripts/build there")
    if chosen.pairs < 1 or chosen.seconds <= 0:
        options.error("--pairs and --seconds must be above 0")
    if chosen.volume and (lacking := missing_requirement()):
        options.error(f"--volume needs {lacking}")
    if JAVA_ROWS.keys() & chosen.names:
        try:
            kafka_servers.version()
        except AbsentError as error:
            options.error(f"Java's producer needs Kafka's jars; get them {error}")
    return chosen


def main() -> None:
    chosen = parse()
    end_at_signals()
    checkouts = [(KRAFT, chosen.set)]
    if chosen.against is not None:
        checkouts.append((str(chosen.against.resolve() / ".venv/bin/kraft"), []))
    disk = "{:g} writes and {:g} MB a second, {:g} ms each".format(*chosen.volume) if chosen.volume else "this disk"
    with ExitStack() as stack:
        sides = [
            stack.enter_context(running_side(kraft, chosen.directory, chosen.volume, settings))
            for kraft, settings in checkouts
        ]

        @cache
        def java() -> JavaClient:
            client = stack.enter_context(java_client())
            for side in sides:
                client.write(side.port, side.topic(100), per_s=None, seconds=FIRST_LOAD_S)
            return client

        for name in chosen.names:
            row = ROWS[name]
            runs = measure(sides, row, java, pairs=chosen.pairs, seconds=chosen.seconds)
            bounds = row.bounds if chosen.volume or row.disk_bounds is None else row.disk_bounds
            show(f"keyed records, three nodes, {disk}", lines(name, runs, bounds), as_json=chosen.json)


if __name__ == "__main__":
    main()
