"""Is an old cluster as quick as a new one? Builds the state of a year at two sizes, ten times apart, on one node.

Each administrative request and background task runs beside a small writer. Bounds: at the large size no iteration of
the event loop takes more than 100 ms of CPU time. Work that must read everything costs at most 15 times as much CPU
time as at the small size, and a small change at most 3 times as much. Linux with glibc.
"""

import re
import sys
from collections.abc import Iterator
from typing import Final

from scripts.bench import report
from scripts.bench.aged.old_node import Cost, OldNode
from scripts.bench.aged.states import KINDS, Work
from scripts.bench.nodes import cluster

ITERATION_MS_MAX: Final = 100
NOISE_MS: Final = 20
"""Work that takes less CPU time in all counts as this much, because the idle node's own time varies by as much."""
SETTINGS: Final = ("log.retention.check.interval.ms=1000", "log.cleaner.backoff.ms=1000")


def measure(scale: int, *, only: str, directory: str | None) -> Iterator[tuple[Work, Cost]]:
    with cluster(directory=directory, settings=SETTINGS) as made:
        old = OldNode(made)
        with old.client:
            kinds = [kind(old, scale) for kind in KINDS if re.search(only, kind.__name__)]
            for steps in kinds:
                next(steps)
            with old.stopped():
                pass
            for steps in kinds:
                old.measure_idle()
                for work in filter(None, steps):
                    cost = old.measure(work.run)
                    print(work.name, *map(report.cell_text, cost), sep=" | ", file=sys.stderr, flush=True)
                    yield work, cost


def compare(small: tuple[Work, Cost], large: tuple[Work, Cost]) -> dict[str, object]:
    small_ms, large_ms = (max(cost.cpu_ms, NOISE_MS) / work.times for work, cost in (small, large))
    work, cost = large
    return {
        "work at the large size": work.name,
        "CPU ms, small": small_ms,
        "large": large_ms,
        "ratio": large_ms / small_ms,
        "bound": report.bound(large_ms / small_ms, at_most=work.growth_max),
        "longest iteration, ms": round(cost.iteration_ms),
        "its bound": report.bound(cost.iteration_ms, at_most=ITERATION_MS_MAX),
        "writer's median, ms": cost.writer_ms,
    }


def main() -> None:
    parser = report.parser(__doc__)
    names = ", ".join(kind.__name__ for kind in KINDS)
    parser.add_argument("--only", default="", help=f"a regular expression that chooses kinds of state: {names}")
    options = parser.parse_args()
    small, large = (list(measure(scale, only=options.only, directory=options.directory)) for scale in (1, 10))
    if not large:
        parser.error(f"--only matches none of {names}")
    report.show("An old cluster", list(map(compare, small, large)), as_json=options.json)


if __name__ == "__main__":
    main()
