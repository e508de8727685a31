"""Kraft over links with a delay and a limited rate. It needs root, iproute2 and a C compiler.

Each host is a network namespace with a real TCP stack (`tests/slow_network/network.py`).

bulk: the rate of each bulk transfer at 150 ms and 50 Mbit, beside that of confluent-kafka.
short: the same with a tenth of the data, so that each transfer takes a few seconds.
thin: whether each transfer ends at 0.5 Mbit, and how often its data crosses the link.
wide: the round trips that many partitions or topics add to a small operation.
near: with `--against`, the same transfers on loopback beside the clients of another checkout, at the same node.
round-trips: the round trips between nodes of writes, jobs, transactions and failovers.
moves: a reassignment on a thin and on a fast link, and how long small writes to another topic take meanwhile.
stability: whether nodes with TLS that are 150 ms apart stay healthy for `--minutes`, and then survive a `kill -9`.
"""

import argparse
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from scripts.bench.distance import clients, far_replicas, round_trips
from scripts.bench.nodes import KRAFT
from scripts.bench.report import parser, show
from tests.slow_network.network import why_not

Part = Callable[[argparse.Namespace], Iterator[tuple[str, Sequence[Mapping[str, object]]]]]
"""Measures with the given options, and yields the title and the rows of each table."""

PARTS: Final[dict[str, Part]] = {
    "bulk": clients.measure_bulk,
    "short": clients.measure_short,
    "thin": clients.measure_thin,
    "wide": clients.measure_wide,
    "round-trips": round_trips.measure,
    "moves": far_replicas.measure_moves,
    "stability": far_replicas.measure_stability,
    "near": clients.measure_near,
}


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS), help="the parts to run")
    options.add_argument("--kraft", default=KRAFT, metavar="PATH", help="the command `kraft` of another checkout")
    options.add_argument("--transfers", default="", metavar="REGEX", help="only the transfers with such a name")
    options.add_argument(
        "--partitions", type=int, nargs="+", default=[1, 6], help="of the topics of `bulk` and `short`"
    )
    options.add_argument("--against", metavar="PATH", help="the other checkout of `near`, with its own .venv")
    options.add_argument("--pairs", type=int, default=5, help="how often `near` runs both sides")
    options.add_argument("--minutes", type=float, default=10.0, help="of `stability`")
    chosen = options.parse_args()
    if why_not():
        sys.exit(f"bench: {why_not()}")
    for name in chosen.only:
        for title, rows in PARTS[name](chosen):
            show(title, rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
