"""`kraft produce` and `kraft consume` of short lines, beside kcat (which must be installed).

One node and a topic of three partitions. The commands take turns, and each figure is the median of the rounds. Both
write with acks=all and a producer id, and both read what kcat wrote. What they print is compared with the input.
"""

import os
import shutil
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.nodes import KRAFT, Cluster, Node, cluster
from scripts.bench.raw_http import create_topic
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show

PARTITIONS: Final = 3
TIMES_KCAT_MAX: Final = {"produce": 2.0, "consume": 1.0}


class Cost(NamedTuple):
    """What one command took."""

    wall_s: float
    cpu_s: float
    node_cpu_s: float


class Task(NamedTuple):
    """The options with which both commands do the same."""

    name: str
    kraft: Sequence[str]
    kcat: Sequence[str]


PRODUCES: Final = (Task("produce", (), ()), Task("produce with keys", ("-K", ":"), ("-K", ":")))
CONSUMES: Final = (
    Task("consume", (), ()),
    Task("consume with keys", ("-f", r"%k:%s\n"), ("-f", r"%k:%s\n")),
    Task("consume as JSON", ("--format", "ndjson"), ("-J",)),
)


def run(command: Sequence[str], node: Node, *, stdin: Path, stdout: Path) -> Cost:
    with stdin.open("rb") as source, stdout.open("wb") as target:
        before = os.times()
        node_before_s = node.cpu_seconds()
        began_s = time.perf_counter()
        subprocess.run(command, stdin=source, stdout=target, check=True, timeout=600)
        wall_s = time.perf_counter() - began_s
        after = os.times()
    cpu_s = after.children_user + after.children_system - before.children_user - before.children_system
    return Cost(wall_s, cpu_s, node.cpu_seconds() - node_before_s)


def one_round(made: Cluster, krafts: dict[str, str], lines: Path, number: int) -> Iterator[tuple[str, str, Cost]]:
    """Yield the task, the command and its cost."""
    node = made.nodes[0]
    printed = made.directory / "printed"
    at = ["-b", f"http://127.0.0.1:{node.port}"]
    kcat = ["kcat", "-q", "-b", f"127.0.0.1:{kafka_port(node.directory)}"]
    for kind, task in enumerate(PRODUCES):
        for name in (*krafts, "kcat"):
            topic = f"{name}-{number}-{kind}"
            with node.connect() as connection:
                create_topic(connection, topic, PARTITIONS)
            command = [*kcat, "-P", "-t", topic, "-X", "enable.idempotence=true", *task.kcat]
            if name in krafts:
                command = [krafts[name], "produce", topic, *at, *task.kraft]
            yield task.name, name, run(command, node, stdin=lines, stdout=printed)
    expected = sorted(lines.read_bytes().splitlines())
    for kind, task in enumerate(CONSUMES):
        topic = f"kcat-{number}-{min(kind, 1)}"
        for name in (*krafts, "kcat"):
            command = [*kcat, "-C", "-t", topic, "-e", *task.kcat]
            if name in krafts:
                command = [krafts[name], "consume", topic, "--from-beginning", *at, *task.kraft]
            yield task.name, name, run(command, node, stdin=lines, stdout=printed)
            found = printed.read_bytes().splitlines()
            if len(found) != len(expected) or ("JSON" not in task.name and sorted(found) != expected):
                sys.exit(f"bench: {' '.join(command)} did not print the lines that were written")


def rows_of(costs: dict[tuple[str, str], list[Cost]]) -> Iterator[dict[str, object]]:
    medians = {key: Cost(*map(statistics.median, zip(*taken, strict=True))) for key, taken in costs.items()}
    for (task, name), cost in medians.items():
        ratio = cost.wall_s / medians[task, "kcat"].wall_s
        has_bound = name == "kraft" and task in TIMES_KCAT_MAX
        yield {
            "task": task,
            "command": name,
            **{field: round(seconds, 2) for field, seconds in cost._asdict().items()},
            "wall_to_kcat": round(ratio, 2),
            "bound": bound(ratio, at_most=TIMES_KCAT_MAX[task]) if has_bound else None,
        }


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--lines", type=int, default=2_000_000, help="of about 30 bytes (default: 2000000)")
    options.add_argument("--rounds", type=int, default=3, help="whose median counts (default: 3)")
    options.add_argument("--against", metavar="PATH", type=Path, help="also run the commands of that checkout")
    chosen = options.parse_args()
    if shutil.which("kcat") is None:
        sys.exit("bench: kcat is not installed (Debian, Ubuntu: apt install kcat)")
    krafts = {"kraft": KRAFT} | (
        {"theirs": str(chosen.against.resolve() / ".venv/bin/kraft")} if chosen.against else {}
    )
    costs: dict[tuple[str, str], list[Cost]] = defaultdict(list)
    with cluster(directory=chosen.directory) as made:
        lines = made.directory / "lines"
        lines.write_bytes(
            b"".join(b"user-%d:line %d %b\n" % (n % 5000, n, b"x" * (n % 13)) for n in range(chosen.lines))
        )
        for number in range(chosen.rounds):
            for task, name, cost in one_round(made, krafts, lines, number):
                costs[task, name].append(cost)
    show(f"{chosen.lines:,} lines", list(rows_of(costs)), as_json=chosen.json)


if __name__ == "__main__":
    main()
