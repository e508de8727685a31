"""The tail of the latency under minutes of a steady load, beside a warm Apache Kafka and a bare fdatasync loop.

Java's producer writes records of 1 KiB to 6 partitions, and a group consumer reads them. Servers and clients have their
default settings, so Kraft fsyncs each record before a consumer gets it, and Kafka does not. A latency counts from the
time at which the record was due until the consumer has it. The bare loop appends the same bytes to a file and calls
fdatasync, and so shows the stalls of the disk itself. The sides run one after the other.

- `one-node`: 10,000 records a second. Kraft's p99 is at most twice Kafka's, or twice the bare loop's if that is slower.
- `gp3`: the same on a simulated cloud volume, which needs root. The p99 is at most three times the bare loop's.
- `three-nodes`: 3,000 records a second with three replicas. The aim is 1.5 times Kafka's p99.

It needs a JDK and Kafka's jars, and prints Markdown.
"""

import argparse
import os
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.partitions.volume_server import Limits
from scripts.bench.partitions.volumes import end_at_signals, limited_volume, missing_requirement
from scripts.bench.peers.comparison import Line, markdown
from scripts.bench.peers.kafka_servers import FETCH_ADVICE, JARS
from scripts.bench.peers.processes import Server
from scripts.bench.report import bound, parser, show
from scripts.bench.steady import servers
from scripts.bench.steady.latency import Run, percentiles_ms, through_bare_loop, through_server

BARE: Final = "bare loop"
OTHER: Final = "other Kraft"


class Row(NamedTuple):
    """Kraft's p99 may be `times_max` times the highest p99 of the sides `beside`."""

    title: str
    nodes: int
    per_s: int
    times_max: float
    beside: tuple[str, ...]
    volume: Limits | None = None


ROWS: Final = {
    "one-node": Row("one node, 10 MB/s", 1, 10_000, 2, ("Kafka", BARE)),
    "gp3": Row("one node on gp3, 10 MB/s", 1, 10_000, 3, (BARE,), Limits(3000, 125, 0.7)),
    "three-nodes": Row("three nodes, 3 MB/s", 3, 3_000, 1.5, ("Kafka",)),
}


@contextmanager
def _data_folder(directory: str | None, volume: Limits | None = None) -> Iterator[Path]:
    with ExitStack() as stack:
        stack.callback(os.sync)  # else the disk would free these files during the next run
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kraft-bench-", dir=directory)), "data")
        folder.mkdir()
        if volume is not None:
            stack.enter_context(limited_volume(folder, volume))
        yield folder


def _start(side: str, folder: Path, nodes: int, against: Path | None) -> AbstractContextManager[Server]:
    if side == "Kafka":
        return servers.kafka(folder, nodes)
    return servers.kraft(folder, nodes, against if side == OTHER else None)


def _measure(row: Row, side: str, chosen: argparse.Namespace) -> Run:
    print(f"bench: {row.title}: {side} ...", file=sys.stderr, flush=True)
    with _data_folder(chosen.directory, row.volume) as folder:
        if side == BARE:
            return through_bare_loop(folder, per_s=row.per_s * row.nodes, seconds=chosen.bare_seconds or chosen.seconds)
        with _start(side, folder, row.nodes, chosen.against) as server:
            return through_server(server, per_s=row.per_s, seconds=chosen.seconds, warm_up_s=chosen.warm_up)


def latency_lines(row: Row, runs: Mapping[str, Run]) -> list[Line]:
    """Return a line for each side. Kraft's has the verdict, if all sides that the bound needs have run."""
    lines = {}
    p99_ms = {}
    for side, run in runs.items():
        figures = percentiles_ms(run.latencies_us, 0.5, 0.99, 0.999, 1)
        p99_ms[side] = figures[1]
        lines[side] = {
            "load": row.title,
            "side": side if run.is_warm else f"{side} (JIT {run.jit_s / run.cpu_s:.0%})",
            "duration": f"{run.seconds} s",
            **{name: f"{ms:,.1f} ms" for name, ms in zip(("p50", "p99", "p99.9", "worst"), figures, strict=True)},
            "share of a core": f"{run.cpu_s / run.seconds:.0%}" if run.cpu_s else "",
            "bound": "",
        }
    if {"Kraft", *row.beside} <= runs.keys():
        slowest = max(row.beside, key=p99_ms.__getitem__)
        times = p99_ms["Kraft"] / p99_ms[slowest]
        lines["Kraft"]["bound"] = f"{times:.2f} of {slowest}: {bound(times, at_most=row.times_max)}"
    return list(lines.values())


def _latency_row(name: str, chosen: argparse.Namespace) -> list[Line]:
    row = ROWS[name]
    runs = {}
    for side in chosen.sides:
        runs[side] = _measure(row, side, chosen)
        print("bench:", *latency_lines(row, {side: runs[side]})[0].values(), sep=" | ", file=sys.stderr, flush=True)
    return latency_lines(row, runs)


def _some_of(*choices: str) -> Callable[[str], list[str]]:
    def names(text: str) -> list[str]:
        words = text.split(",") if text else []
        if unknown := [word for word in words if word not in choices]:
            raise argparse.ArgumentTypeError(f"there is no {unknown[0]!r}: choose from {', '.join(choices)}")
        return words

    return names


def parse() -> argparse.Namespace:
    options = parser(__doc__)
    rows = list(ROWS)
    others = ["Kafka", BARE]
    options.add_argument("--rows", type=_some_of(*rows), default=rows, help="with commas (default: all)")
    options.add_argument("--beside", type=_some_of(*others), default=others, help="(default: 'Kafka,bare loop')")
    options.add_argument("--against", metavar="PATH", type=Path, help="also run another checkout, with its own .venv")
    options.add_argument("--seconds", type=int, default=360, help="of each side's run (default: 360)")
    options.add_argument("--bare-seconds", type=int, help="of the bare loop's run (default: the same)")
    options.add_argument("--warm-up", type=float, default=180, help="most seconds for Kafka's JVMs (default: 180)")
    chosen = options.parse_args()
    chosen.sides = ["Kraft", *([OTHER] if chosen.against else []), *chosen.beside]
    if min(chosen.seconds, chosen.bare_seconds or 1) < 1:
        options.error("--seconds and --bare-seconds must be above 0")
    if chosen.against and not (chosen.against / ".venv/bin/kraft").is_file():
        options.error(f"{chosen.against} has no .venv/bin/kraft: run scripts/build there")
    if "gp3" in chosen.rows and (lacking := missing_requirement()):
        options.error(f"the row gp3 needs {lacking}: leave it out with --rows")
    if not any(JARS.glob("kafka-clients-*.jar")):
        options.error(f"Kafka's jars are missing; get them {FETCH_ADVICE}")
    return chosen


def main() -> None:
    chosen = parse()
    end_at_signals()
    for name in chosen.rows:
        lines = _latency_row(name, chosen)
        if chosen.json:
            show(name, lines, as_json=True)
        else:
            print(markdown(lines), end="\n\n", flush=True)


if __name__ == "__main__":
    main()
