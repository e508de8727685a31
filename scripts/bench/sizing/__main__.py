"""What a node takes in memory and on disk, and whether it survives heavy loads within a memory limit.

Each part has its own cluster. The figures are sizes and not times, so other load on the machine hardly changes them.
The loads run each node in a cgroup, which needs root or a delegated cgroup. The exit code is 1 if a load fails, or if
a node is killed.
"""

import signal
import sys
from typing import Final

from scripts.bench.nodes import cluster
from scripts.bench.report import parser, show
from scripts.bench.sizing import churn, costs, read_loads, stored_state, waiting_clients
from scripts.bench.sizing.limited_nodes import Load, limited_cluster

LOADS: Final[dict[Load, int]] = {**read_loads.LOADS, **waiting_clients.LOADS, **stored_state.LOADS}
"""Each load with its number of nodes."""


def main() -> None:
    parts = {part.__name__: part for part in (*costs.PARTS, churn.churn)}
    loads = {load.__name__: load for load in LOADS}
    options = parser(__doc__)
    options.add_argument("--only", choices=[*parts, *loads], action="append", help="run only this; may be repeated")
    options.add_argument("--mib", type=int, default=512, help="the memory limit of each node under a load")
    chosen = options.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("bench: stopped"))  # so that nodes and cgroups are removed
    figures: list[costs.Figure] = []
    try:
        for name in chosen.only or [*parts, *loads]:
            if name in parts:
                words = churn.OPTIONS if name == "churn" else ()
                with cluster(3 if name == "partitions" else 1, directory=chosen.directory, options=words) as made:
                    figures += parts[name](made)
                continue
            with limited_cluster(LOADS[loads[name]], chosen.mib * costs.MIB, chosen.directory) as limited:
                figures += loads[name](limited)
                figures.append((f"  MiB at the peak of {name}, of {chosen.mib}", limited.peak_bytes() / costs.MIB))
    finally:
        if figures:
            show("sizing", [{"figure": figure, "value": value} for figure, value in figures], as_json=chosen.json)


if __name__ == "__main__":
    main()
