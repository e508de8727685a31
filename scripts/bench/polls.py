"""Polls a second of a group's consumer, beside those of another checkout. Each client uses its own checkout's node."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from kraft_log import Client
from scripts.bench.nodes import cluster
from scripts.bench.report import parser, show
from scripts.bench.workers import NOISE, compared

POLLS: Final = 200
POLL_RECORDS: Final = (1, 500)
CONSUMER: Final = """
import os, sys, time
from kraft_log import Client
address, records, polls = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
with Client(address) as kraft, kraft.consume("polled", group=str(os.getpid()), auto_commit=False) as consumer:
    consumer._member.poll_records = records
    consumer.poll(30)
    began_s = time.perf_counter()
    count = sum(consumer.poll(30) is not None for _ in range(polls * records))
    print(count / records / (time.perf_counter() - began_s))
"""


def rate(programs: Path, address: str, records: int) -> float:
    command = [str(programs / "python"), "-P", "-c", CONSUMER, address, str(records), str(POLLS)]
    return float(subprocess.check_output(command, timeout=120))


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--against", metavar="PATH", type=Path, required=True, help="another checkout")
    options.add_argument("--rounds", type=int, default=7)
    chosen = options.parse_args()
    with ExitStack() as stack:
        sides = []
        rows = []
        for programs in (Path(sys.executable).parent, chosen.against.resolve() / ".venv/bin"):
            made = stack.enter_context(cluster(1, directory=chosen.directory, kraft=str(programs / "kraft")))
            with Client(address := f"127.0.0.1:{made.nodes[0].port}") as kraft:
                kraft.create_topic("polled", partitions=1)
                for _ in range(POLLS + 2):
                    kraft.send_many("polled", [b"x" * 100] * max(POLL_RECORDS))
            sides.append((programs, address))
        for records in POLL_RECORDS:
            pairs = [(rate(*sides[0], records), rate(*sides[1], records)) for _ in range(chosen.rounds)]
            rows.append(compared(f"polls of {records}", pairs, NOISE))
    show("polls", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
