"""What the scrub adds to a writer's p99 on a simulated cloud volume, which needs root.

Two single nodes each have such a volume with old records, and one has its scrub turned off. A writer takes turns at
them, with 200 records of 1 KiB a second. The scrub may add a tenth to the p99.
"""

import os
import random
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from broker.repair.scrubber import START_DELAY_S
from kraft_log import Client
from scripts.bench.nodes import Node, cluster
from scripts.bench.partitions.volume_server import Limits
from scripts.bench.partitions.volumes import end_at_signals, limited_volume, missing_requirement
from scripts.bench.report import bound, parser, show

VOLUME: Final = Limits(500, 100, 1.5)
SIDES: Final = {"off": ("log.scrub.max.bytes.per.second=0",), "on": ()}
PER_S: Final = 200
TURN_S: Final = 1
VALUE: Final = os.urandom(1024)


def _start(stack: ExitStack, folder: Path, side: str, old_mib: int) -> tuple[Node, Client]:
    folder.mkdir()
    stack.enter_context(limited_volume(folder, VOLUME))
    made = stack.enter_context(cluster(directory=str(folder), settings=SIDES[side]))
    for topic in ("old", "new"):
        made.kraft("topic", "create", topic, "-p", "1")
    client = stack.enter_context(Client(f"127.0.0.1:{made.nodes[0].port}"))
    client.send_many("old", (VALUE for _ in range(old_mib << 10)))
    return made.nodes[0], client


def _write(client: Client, rng: random.Random) -> list[float]:
    """Return the latencies of one turn in ms. Regular writes could fall into step with the scrub's reads."""
    latencies_ms = []
    turn_began_s = time.monotonic()
    for due_s in sorted(rng.uniform(0, TURN_S) for _ in range(TURN_S * PER_S)):
        time.sleep(max(0, turn_began_s + due_s - time.monotonic()))
        began_s = time.monotonic()
        client.send("new", VALUE)
        latencies_ms.append(1000 * (time.monotonic() - began_s))
    return latencies_ms


def _read_mib(node: Node) -> float:
    words = Path(f"/proc/{node.pid}/io").read_text(encoding="ascii").split()
    return int(words[words.index("read_bytes:") + 1]) / (1 << 20)


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--turns", type=int, default=45, help="of a second, for each node (default: 45)")
    chosen = options.parse_args()
    if lacking := missing_requirement():
        options.error(f"the volumes need {lacking}")
    end_at_signals()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kraft-bench-", dir=chosen.directory)))
        sides = {side: _start(stack, folder / side, side, 3 * TURN_S * chosen.turns + 30) for side in SIDES}
        time.sleep(START_DELAY_S)
        latencies_ms: dict[str, list[float]] = {side: [] for side in sides}
        read_mib = _read_mib(sides["on"][0])
        began_s = time.monotonic()
        for turn in range(chosen.turns):
            for side, (_, client) in sides.items():
                latencies_ms[side] += _write(client, random.Random(turn))  # noqa: S311 - no secret
        rate = (_read_mib(sides["on"][0]) - read_mib) / (time.monotonic() - began_s)
    if rate < 0.8:
        sys.exit(f"bench: the scrub has read only {rate:.2f} MiB/s, so the figures would say nothing")
    off, on = (statistics.quantiles(latencies_ms[side], n=100) for side in SIDES)
    rows = [
        {"latency": name, "ms without": off[at], "ms with": on[at], "ratio": on[at] / off[at]}
        | {"bound": bound(on[at] / off[at], at_most=1.1)}
        for name, at in (("p50", 49), ("p99", 98))
    ]
    show(f"a writer beside a scrub of {rate:.2f} MiB/s", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
