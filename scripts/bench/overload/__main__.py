"""Whether an overloaded cluster slows its clients down, and stays up.

Each flood gets three new nodes, which cgroups limit to a quarter of a core each. A few clients measure the capacity,
and many clients then ask for five times as much. Small clients, probes and a monitor run beside them. The bench needs
root or a delegated CPU controller. It marks each figure that misses its bound with `!`, and then ends with 1.

http-writes: clients that write 50 records a second, time out after 1 s and retry.
acks-1, acks-all: 150 Kafka producers with a backlog, which do not limit their requests in flight.
readers: 600 HTTP clients that read a backlog in pages of 10,000 records.
workers: 900 workers, whose long jobs outlast a lock.
logins: 3,000 clients that connect with TLS and log in, all at once and then again and again.
consumers: 600 Kafka consumers of a backlog, in 100 groups.
searches: 200 searches at once.
atomic: 900 writers of atomic batches.
compacted: 120 Kafka producers that load a compacted topic with compressed batches.
devices: 4,500 clients as in `logins`, each from its own loopback address.
transactions: 600 transactional Kafka producers, on disks whose fsyncs take 20 ms longer. It needs a C compiler.
"""

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final, NamedTuple

from scripts.bench.nodes import KRAFT
from scripts.bench.overload.bystanders import LOOKALIKE_PROBE, PROBE, SMALL_HTTP, SMALL_KAFKA, TRUE_DIAGNOSES
from scripts.bench.overload.flood import Flood
from scripts.bench.overload.http_floods import AtomicBatches, Devices, Logins, Readers, Searches, Workers, Writes
from scripts.bench.overload.kafka_floods import CompactedLoad, Consumers, DurableProducers, Producers, Transactions
from scripts.bench.overload.trial import Result, Setup, run_trial
from scripts.bench.report import cell_text, parser, show

CLIENT_LAG_S_MAX: Final = 0.1
FLOODS: Final[dict[str, type[Flood]]] = {
    "http-writes": Writes,
    "acks-1": Producers,
    "acks-all": DurableProducers,
    "readers": Readers,
    "workers": Workers,
    "logins": Logins,
    "consumers": Consumers,
    "searches": Searches,
    "atomic": AtomicBatches,
    "compacted": CompactedLoad,
    "devices": Devices,
    "transactions": Transactions,
}


class Figure(NamedTuple):
    name: str
    value: float | None
    at_most: float | None = None
    at_least: float | None = None

    @property
    def bound(self) -> str | None:
        if self.at_least is not None:
            return f">= {self.at_least:g}"
        return None if self.at_most is None else f"<= {self.at_most:g}"

    @property
    def misses(self) -> bool:
        if self.value is None:
            return False
        return self.value < (self.at_least or 0) or (self.at_most is not None and self.value > self.at_most)


def figures_of(result: Result, seconds: float) -> list[Figure]:
    tally = result.tally
    events = result.events
    waits_s = result.seen.longest_waits_s
    capacity = result.capacity_per_s * seconds
    return [
        Figure("capacity, a second", result.capacity_per_s),
        Figure("  with this share of the CPU limit", result.capacity_cpu_share),
        Figure("clients", result.clients),
        Figure("  their cores", result.client_cores),
        Figure("  their own median lag, s", result.client_lag_s),
        Figure("sent / capacity", tally.sent / capacity),
        Figure("refused / capacity", tally.refused / capacity),
        Figure("failed / capacity", tally.failed / capacity),
        Figure("useful / capacity", tally.useful / capacity, at_least=0.6),
        Figure("fences", events.fences, 0),
        Figure("elections of the quorum", events.quorum_elections, 0),
        Figure("elections of partition leaders", events.partition_elections, 0),
        Figure("shrinks of in-sync replicas", events.shrinks, 0),
        Figure("transactions that timed out", events.transaction_timeouts, 0),
        Figure("rebalances", result.rebalances, 0),
        Figure("repeated jobs", result.repeated_jobs, 0),
        Figure("lost acknowledged records", result.lost_records, 0),
        Figure("false diagnoses", len(result.seen.conditions.keys() - TRUE_DIAGNOSES), 0),
        *(Figure(f"longest wait of {kind}, s", waits_s.get(kind), 2) for kind in (SMALL_HTTP, SMALL_KAFKA, PROBE)),
        Figure(f"longest wait of {LOOKALIKE_PROBE}, s", waits_s.get(LOOKALIKE_PROBE)),
        Figure("back to normal, s", result.seen.recovery_s, 5),
        Figure("peak memory / idle", result.memory_ratio, 3),
    ]


def _report_progress(name: str, result: Result, figures: list[Figure]) -> None:
    misses = [f"{figure.name}: {cell_text(figure.value)}" for figure in figures if figure.misses]
    lines = [f"{name} (counts {FLOODS[name].unit}): {'MISSES ' + '; '.join(misses) if misses else 'ok'}"]
    lines += [f"  health: {condition}: {message}" for condition, message in result.seen.conditions.items()]
    lines += [f"  last error of a client: {result.last_error}"] if result.last_error else []
    if result.client_lag_s > CLIENT_LAG_S_MAX:
        lines.append("  the clients themselves lacked CPU time, so the useful work may be too low; try a lower --cores")
    print("\n".join(lines), file=sys.stderr, flush=True)


def _show(columns: dict[str, list[Figure]], *, as_json: bool) -> None:
    rows: list[dict[str, object]] = []
    if as_json:
        for name, figures in columns.items():
            values = {figure.name.strip(): figure.value for figure in figures}
            rows.append({"flood": name, **values, "misses": [figure.name for figure in figures if figure.misses]})
    else:
        for line in zip(*columns.values(), strict=True):
            cells = [cell_text(figure.value) + (" !" if figure.misses else "") for figure in line]
            rows.append({"figure": line[0].name, "bound": line[0].bound, **dict(zip(columns, cells, strict=True))})
    show("three limited nodes in a flood", rows, as_json=as_json)


def _choose_nodes(checkout: Path | None, *, is_compiled: bool) -> str:
    """Return the command that starts the nodes. End the bench if they can't be what was asked for."""
    kraft = KRAFT if checkout is None else str(checkout.resolve() / ".venv/bin/kraft")
    if not os.access(kraft, os.X_OK):
        sys.exit(f"bench: {kraft} does not exist. Run scripts/build in that checkout.")
    os.environ["KRAFT_COMPILED"] = "yes" if is_compiled else "no"
    version = subprocess.run([kraft, "--version"], capture_output=True, text=True, check=True).stdout.strip()
    if is_compiled and "not compiled" in version:
        sys.exit(f"bench: {version}\nRun scripts/build in that checkout, or give --uncompiled.")
    return kraft


def main() -> None:
    options = parser(__doc__ or "")
    usual = Setup()
    options.add_argument(
        "--only", nargs="+", choices=FLOODS, default=list(FLOODS), metavar="FLOOD", help="floods to run"
    )
    options.add_argument("--seconds", type=float, default=usual.seconds, help="the length of each flood")
    options.add_argument("--cores", type=float, default=usual.cores, help="the limit of each node")
    options.add_argument("--times", type=float, default=usual.times, help="the demand, relative to the capacity")
    options.add_argument("--checkout", type=Path, metavar="PATH", help="run the nodes of another checkout")
    options.add_argument("--uncompiled", action="store_true", help="let the nodes run their sources")
    options.add_argument("--logs", type=Path, metavar="FOLDER", help="keep the nodes' logs in FOLDER/FLOOD/node-N")
    options.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of the nodes")
    chosen = options.parse_args()
    if not (chosen.seconds > 0 and chosen.times > 0 and chosen.cores >= 0.01):
        options.error("--seconds and --times must be above 0, and --cores at least 0.01")
    kraft = _choose_nodes(chosen.checkout, is_compiled=not chosen.uncompiled)
    setup = Setup(
        chosen.seconds, usual.capacity_s, chosen.cores, chosen.times, kraft, chosen.directory, tuple(chosen.set)
    )
    signal.signal(
        signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT)
    )  # so that nodes and cgroups are removed
    columns = {}
    for name in chosen.only:
        result = run_trial(FLOODS[name], setup, chosen.logs and chosen.logs / name)
        columns[name] = figures_of(result, setup.seconds)
        _report_progress(name, result, columns[name])
    _show(columns, as_json=chosen.json)
    sys.exit(int(any(figure.misses for figures in columns.values() for figure in figures)))


if __name__ == "__main__":
    main()
