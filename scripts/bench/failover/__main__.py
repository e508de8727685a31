"""How long clients pause when one of three nodes dies, and what else depends on that.

kills: each node in turn gets `kill -9`, the controller too, while clients of all kinds work. A figure is the longest
time between two successes, on any partition and with a coordinator on any node. Without a kill it is about 0.05 s.
partitions: the same for writes over HTTP, with `--partitions` of them.
kafka: the same kills for Apache Kafka with its defaults, if it is on this machine. Its JVMs are warm at each kill.
rolling: each node in turn is stopped and started, while consumer groups read. Some members stay, and some come and go.
refill: a stopped broker misses `--missed` GB of writes, then starts. How long until it is in sync, and what does that
add to the p99 of a steady producer?
overload: nothing is killed. Counts fences and moved leaders within `--minutes`, beside `--busy` processes that only
compute. It runs only if `--only` names it.
"""

import statistics
import sys
from typing import Final

from scripts.bench.failover import clients, kills, refill, rolling
from scripts.bench.failover.overload import count_fences
from scripts.bench.peers.processes import AbsentError
from scripts.bench.report import bound, parser, show

PARTS: Final = ("kills", "partitions", "kafka", "rolling", "refill", "overload")
BOUNDS_S: Final = {
    clients.HTTP: (0.5, 1.2),
    clients.PLAIN: (0.5, 1.5),
    clients.IDEMPOTENT: (0.5, 1.5),
    clients.COMMIT: (1.0, 2.0),
}
"""For the median, and for the worst of 30 kills."""
MANY_PARTITIONS_S: Final = 2.0


def rows_of(pauses: kills.Pauses, bounds_s: dict[str, tuple[float, ...]]) -> list[dict[str, object]]:
    rows: list[dict[str, object]] = []
    for name, pauses_s in pauses.items():
        figures_s = statistics.median(pauses_s), max(pauses_s)
        verdicts = [bound(s, at_most=most_s) for s, most_s in zip(figures_s, bounds_s.get(name, ()), strict=False)]
        figures = {"kills": len(pauses_s), "median s": figures_s[0], "worst s": figures_s[1]}
        rows.append({"longest pause of": name, **figures, "bounds": ", ".join(verdicts) or None})
    return rows


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--only", nargs="+", choices=PARTS, default=PARTS[:-1], help="the parts to run")
    options.add_argument("--rounds", type=int, default=30, help="kills for the part `kills`")
    options.add_argument("--slow-rounds", type=int, default=3, help="kills for `partitions` and `kafka`")
    options.add_argument("--restarts", type=int, default=3, help="restarts of each node for `rolling`")
    options.add_argument("--partitions", type=int, default=3000)
    options.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of Kraft's nodes")
    options.add_argument("--missed", type=float, default=1.0, help="GB that the broker misses")
    options.add_argument("--per-s", type=float, default=200.0, help="records of the steady producer of `refill`")
    options.add_argument("--minutes", type=float, default=20.0)
    options.add_argument("--busy", type=int, default=0, help="10 makes a load average of about 10")
    chosen = options.parse_args()
    directory = chosen.directory
    settings = chosen.set
    as_json = chosen.json
    if "kills" in chosen.only:
        pauses = kills.of_kraft(chosen.rounds, directory=directory, settings=settings)
        show("Kraft: kill -9 of each node in turn", rows_of(pauses, dict(BOUNDS_S)), as_json=as_json)
    if "partitions" in chosen.only:
        pauses = kills.of_kraft(
            chosen.slow_rounds, directory=directory, settings=settings, partitions=chosen.partitions
        )
        rows = rows_of(pauses, {clients.HTTP: (MANY_PARTITIONS_S,)})
        show(f"Kraft with {chosen.partitions:,} partitions", rows, as_json=as_json)
    if "kafka" in chosen.only:
        try:
            pauses, jit_share = kills.of_kafka(chosen.slow_rounds, directory=directory)
            show(f"Kafka (JIT {jit_share:.0%})", rows_of(pauses, {}), as_json=as_json)
        except AbsentError as absent:
            print(f"Kafka is left out; get it {absent}", file=sys.stderr)
    if "rolling" in chosen.only:
        rows = rolling.measure(chosen.restarts, directory=directory, settings=settings)
        show("consumer groups in a rolling restart", rows, as_json=as_json)
    if "refill" in chosen.only:
        row = refill.measure(int(chosen.missed * 1e9), per_s=chosen.per_s, directory=directory, settings=settings)
        show("a broker comes back after it missed writes", [row], as_json=as_json)
    if "overload" in chosen.only:
        row = count_fences(minutes=chosen.minutes, busy=chosen.busy, directory=directory, settings=settings)
        show("healthy nodes on a busy machine", [row], as_json=as_json)


if __name__ == "__main__":
    main()
