"""Kraft beside Apache Kafka under the same load: ratios, CPU time and memory.

Starts both servers in a temporary folder on 127.0.0.1. They get the same client library, settings and bytes, in short
alternating rounds. The servers and the load share the machine: run it on a quiet one. It prints Markdown.
With `--against`, another checkout of Kraft takes the place of Kafka.

Rows: {rows}.
"""

import argparse
import datetime as dt
import os
import platform
import signal
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import Final

from scripts.bench.nodes import KRAFT
from scripts.bench.peers.comparison import WARM_UP_S_MAX, Line, compare, markdown
from scripts.bench.peers.processes import AbsentError
from scripts.bench.peers.rows import ROW_GROUPS, ROW_NAMES, Rows
from scripts.bench.peers.servers import temporary_servers

LEGEND: Final = """\
The figures are medians of {rounds} rounds. Above 1 their ratio favours Kraft; the extremes of single rounds follow it.
`for the same CPU` compares the work for each second of the servers' CPU time, `syncs first` names who has a record on
disk before it acknowledges it, and memory is Kraft's / the other's. `JIT` marks a JVM that was not warm yet, with
the share of its CPU time that still went into compiling."""


def options() -> argparse.Namespace:
    text = (__doc__ or "").format(rows=textwrap.fill(", ".join(ROW_NAMES), 110, break_on_hyphens=False))
    parser = argparse.ArgumentParser(
        prog="python -m scripts.bench.peers", description=text, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", help="only these, such as idle,java-writes (default: all)")
    parser.add_argument("--seconds", type=float, default=1.0, help="of one measurement (default: 1)")
    parser.add_argument("--rounds", type=int, default=3, help="of each row, after the warm-up (default: 3)")
    parser.add_argument(
        "--warm-up", type=float, default=WARM_UP_S_MAX, help="most seconds a row for each JVM (default: %(default)s)"
    )
    parser.add_argument("--directory", help="folder for temporary data (default: the system's temporary folder)")
    parser.add_argument("--against", metavar="PATH", type=Path, help="another checkout, with its own .venv")
    parser.add_argument(
        "--fsync",
        action=argparse.BooleanOptionalAction,
        help="whether both sides of the rows of writes fsync (default: Kraft does, and Kafka does not)",
    )
    chosen = parser.parse_args()
    if chosen.against and not (chosen.against / ".venv/bin/kraft").is_file():
        parser.error(f"{chosen.against} has no .venv/bin/kraft: run scripts/build there")
    if chosen.seconds <= 0 or chosen.rounds < 1:
        parser.error("--seconds and --rounds must be above 0")
    chosen.rows = ROW_NAMES if chosen.rows is None else chosen.rows.split(",")
    if unknown := [name for name in chosen.rows if name not in ROW_NAMES]:
        parser.error(f"there is no row {unknown[0]!r}: there are {', '.join(ROW_NAMES)}")
    return chosen


def measure(rows: Rows, chosen: argparse.Namespace) -> list[Line]:
    """The lines of the chosen rows among these."""
    wanted = [name for name in rows if name in chosen.rows]
    lines: list[Line] = []
    with temporary_servers(chosen.directory, against=chosen.against, fsyncs=chosen.fsync) as servers:
        for name in wanted:
            print(f"bench: {name} ...", file=sys.stderr, flush=True)
            with servers.of_row:
                row = rows[name](servers)
                for line in compare(row, rounds=chosen.rounds, seconds=chosen.seconds, warm_up_s=chosen.warm_up):
                    print(f"bench: | {' | '.join(line.values())} |", file=sys.stderr, flush=True)
                    lines.append(line)
    return lines


def main() -> None:
    chosen = options()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("bench: ended by a signal"))  # so that the servers end too
    try:
        lines = [line for rows in ROW_GROUPS for line in measure(rows, chosen)]
    except AbsentError as absent:
        sys.exit(f"bench: Kafka's jars are missing; get them {absent}")
    today = dt.datetime.now(tz=dt.UTC).date()
    print(f"Measured on {today} on {os.cpu_count()} cores ({platform.machine()}, Python {platform.python_version()}):")
    version = subprocess.run([KRAFT, "--version"], capture_output=True, text=True, check=True, timeout=60).stdout
    times = f"--seconds {chosen.seconds:g} --rounds {chosen.rounds} --warm-up {chosen.warm_up:g}"
    if chosen.against:
        times += f" --against {chosen.against}"
    if chosen.fsync is not None:
        times += " --fsync" if chosen.fsync else " --no-fsync"
    print(f"`python -m scripts.bench.peers {times}`, {version.strip()}.\n")
    print(markdown(lines))
    print(f"\n{LEGEND.format(rounds=chosen.rounds)}")


if __name__ == "__main__":
    main()
