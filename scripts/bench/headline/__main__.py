"""Measures the README's table beside Apache Kafka, in about 55 minutes, and writes it into the README and the results.

It also writes the manual's tables of the pauses at a failover, and of the CPU time by the size of a request.

It compiles the nodes if they are not compiled, and refuses a busy machine. Each finished row is kept in
build/bench/headline.json. After an interruption or a failed row, the same command measures only the missing rows,
unless the code has changed. The pages are written when no row is missing.

It needs wrk, a JDK, Kafka's jars and 5 GB of disk.
"""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from scripts.bench.headline import machine, pages, row_process
from scripts.bench.headline.code_hash import code_hash
from scripts.bench.headline.figures import SAVED_FILE, FinishedRow, Results
from scripts.bench.headline.rows import ROWS, TRIAL, Plan
from scripts.bench.nodes import KRAFT
from scripts.bench.peers import kafka_servers
from scripts.bench.peers.processes import AbsentError
from scripts.bench.wrk import require_wrk

PROJECT: Final = Path(__file__).resolve().parents[3]
FIRST_WAIT_S: Final = 10
LATER_WAIT_S: Final = 120
"""For a quiet machine between two rows, while the disk frees the earlier row's files or another program ends."""


def parse(words: Sequence[str]) -> argparse.Namespace:
    options = argparse.ArgumentParser(
        prog="python -m scripts.bench.headline",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    options.add_argument("--rows", help=f"measure these again, and no others: some of {', '.join(ROWS)}, with commas")
    options.add_argument("--restart", action="store_true", help="forget the finished rows")
    options.add_argument(
        "--trial",
        action="store_true",
        help="try each row for a few seconds, also on a busy machine and without compiling, and keep and write nothing",
    )
    options.add_argument(
        "--warm-up",
        type=float,
        default=Plan().warm_up_s,
        metavar="SECONDS",
        help="the longest warm-up of Kafka in a row whose figure includes its compilers (default: %(default)s)",
    )
    options.add_argument("--directory", help="folder for temporary data (default: the system's temporary folder)")
    chosen = options.parse_args(words)
    chosen.rows = None if chosen.rows is None else chosen.rows.split(",")
    if unknown := [name for name in chosen.rows or () if name not in ROWS]:
        options.error(f"there is no row {unknown[0]!r}: choose from {', '.join(ROWS)}")
    if chosen.directory and not Path(chosen.directory).is_dir():
        options.error(f"--directory: {chosen.directory} is not a folder")
    return chosen


def _output(*command: str) -> str:
    return subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=True, timeout=60).stdout.strip()


def _kafka_version() -> str:
    """Return the version of Kafka's jars, and end the program unless it is the one that the project names."""
    wanted = re.findall(r"kafka_2\.13</artifactId>\s*<version>(.+?)<", kafka_servers.POM.read_text(encoding="utf-8"))[0]
    try:
        found = kafka_servers.version()
    except AbsentError as absent:
        sys.exit(f"bench: Kafka's jars are missing; get them {absent}")
    if found != wanted:
        sys.exit(
            f"bench: {kafka_servers.JARS} has Kafka {found}: delete it, and get {wanted} {kafka_servers.FETCH_ADVICE}"
        )
    return found


def _require_compiled() -> None:
    if "not compiled" in _output(KRAFT, "--version"):
        print("bench: compiling the nodes ...", file=sys.stderr, flush=True)
        subprocess.run([PROJECT / "scripts/build"], check=False)
    if "not compiled" in (version := _output(KRAFT, "--version")):
        sys.exit(f"bench: the table needs compiled nodes, and this is {version}")


def _new_results() -> Results:
    require_wrk()
    if shutil.which(os.environ.get("JAVA", "java")) is None:
        sys.exit("bench: Kafka and its clients need a JDK of Java 17 or newer: install one, or set JAVA to its `java`")
    release = _output(KRAFT, "--version").split()[1]
    return Results(release=release, machine=machine.description(), kafka_version=_kafka_version())


def measure_rows(results: Results, names: Sequence[str], plan: Plan, *, project: Path, file: Path | None) -> list[str]:
    """Add the rows to the results, and return those that have failed. A trial has no `file` to keep them in."""
    failed = []
    for name in names:
        if file is not None:
            os.sync()
            machine.require_quiet(wait_s=FIRST_WAIT_S if name == names[0] else LATER_WAIT_S)
        print(f"bench: {name} ...", file=sys.stderr, flush=True)
        began_s = time.monotonic()
        commit = _output("git", "describe", "--always", "--dirty", "--exclude=*")
        figures = row_process.measure(name, plan)
        if file is not None and code_hash(project) != results.code:
            sys.exit(f"bench: the code has changed, so {name} is not kept. Undo the change to keep the earlier rows.")
        if figures is None:
            failed.append(name)
            continue
        results.rows[name] = FinishedRow(figures, commit, time.monotonic() - began_s)
        if file is not None:
            results.save(file)
        for figure in figures:
            print(f"bench: | {figure.measure} | {figure.kraft} | {figure.kafka} |", file=sys.stderr)
        print(f"bench: {name} took {results.rows[name].took_s:.0f} s", file=sys.stderr, flush=True)
    return failed


def run(chosen: argparse.Namespace, results: Results, project: Path) -> None:
    """Measure the chosen rows or else the missing ones, and print the tables. Write them if all rows are there."""
    if chosen.trial:
        file = None
        plan = TRIAL._replace(directory=chosen.directory)
    else:
        file = project / SAVED_FILE
        plan = Plan(warm_up_s=chosen.warm_up, directory=chosen.directory)
        results.code = code_hash(project)
        if not chosen.restart:
            results.resume(file)
    names = chosen.rows or [name for name in ROWS if name not in results.rows]
    for name, row in results.rows.items():
        if name not in names:
            print(f"bench: {name} is kept from an earlier run, at commit {row.commit}", file=sys.stderr)
    failed = measure_rows(results, names, plan, project=project, file=file)
    tables = pages.tables(results, list(ROWS))
    for table, text in tables.items():
        print(f"\n{pages.PAGES[table]}: {text}")
    print(f"\nThese rows took {sum(row.took_s for row in results.rows.values()) / 60:.0f} minutes.")
    if failed:
        sys.exit(f"bench: no page was written, because rows have failed. Repeat them with --rows {','.join(failed)}")
    if chosen.trial:
        print("This was a trial, so the figures mean nothing, and no page was written.")
    elif missing := [name for name in ROWS if name not in results.rows]:
        print(f"No page was written, because these rows are missing: {', '.join(missing)}.")
    else:
        pages.write(project, tables)
        print(f"Wrote {', '.join(pages.PAGES.values())}.")
        if cold := [name for name, row in results.rows.items() if any(line.flatters_kraft for line in row.figures)]:
            sys.exit(f"bench: Kafka was not warm. Repeat with --rows {','.join(cold)} --warm-up {2 * plan.warm_up_s:g}")


def main() -> None:
    chosen = parse(sys.argv[1:])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("bench: ended by a signal"))  # so that the row ends too
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    results = _new_results()
    pages.require_places(PROJECT)
    if not chosen.trial:
        _require_compiled()
    run(chosen, results, PROJECT)


if __name__ == "__main__":
    main()
