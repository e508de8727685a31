"""Kraft over links with a delay and a limited rate. It needs root, iproute2 and a C compiler.

Each host is a network namespace with a real TCP stack (`tests/distance/network.py`).
"""

import argparse
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from scripts.bench.nodes import KRAFT
from scripts.bench.report import parser, show
from tests.distance.network import why_not

Part = Callable[[argparse.Namespace], Iterator[tuple[str, Sequence[Mapping[str, object]]]]]
"""Measures with the given options, and yields the title and the rows of each table."""

PARTS: Final[dict[str, Part]] = {}


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS), help="the parts to run")
    options.add_argument("--kraft", default=KRAFT, metavar="PATH", help="the command `kraft` of another checkout")
    chosen = options.parse_args()
    if why_not():
        sys.exit(f"bench: {why_not()}")
    for name in chosen.only:
        for title, rows in PARTS[name](chosen):
            show(title, rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
