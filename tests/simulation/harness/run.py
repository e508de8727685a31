"""One run from a seed: a cluster, its clients and its faults, then healing; checked at every event.

The seed also chooses the size of the cluster. The same seed gives the same events; `RunResult.trace` is their digest.
"""

import contextlib
import gc
import hashlib
import logging
import traceback
from collections import Counter, deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import structlog

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.kinds import KINDS, REPLICATION
from tests.simulation.harness.machines.cluster import SimulatedCluster, simulated_cluster
from tests.simulation.harness.machines.core import crowd_cores
from tests.simulation.harness.machines.virtual_loop import CURRENT_PROCESS

EVENTS_KEPT = 3_000


@dataclass(frozen=True, slots=True)
class Finding:
    """What ended a run: the name of the invariant or exception, and its message."""

    name: str
    message: str
    trace: str

    @classmethod
    def of(cls, error: BaseException) -> "Finding":
        name = error.name if isinstance(error, ViolationError) else type(error).__name__
        return cls(name, str(error), "".join(traceback.format_exception(error)))

    def __str__(self) -> str:
        return f"{self.name}: {self.message.removeprefix(f'{self.name}: ')}"


@dataclass(slots=True)
class RunResult:
    """The figures of a run, and what it found."""

    seed: int
    kind: str
    events: int = 0
    acknowledged: int = 0
    elections: int = 0
    outcomes: Counter[str] = field(default_factory=Counter)
    faults: Counter[str] = field(default_factory=Counter)
    transactions: Counter[str] = field(default_factory=Counter)
    standstills_s: dict[str, float] = field(default_factory=dict)
    healed_s: float = 0.0
    trace: str = ""
    found: Finding | None = None
    fault_names: list[str] = field(default_factory=list)
    log: list[str] = field(default_factory=list)


class EventLog:
    """The nodes' log events with virtual time: the last ones, and a digest of all."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self.lines: deque[str] = deque(maxlen=EVENTS_KEPT)
        self._digest = hashlib.sha256()

    def __call__(self, _: Any, __: str, event: Any) -> Any:
        os_process = CURRENT_PROCESS.get()
        what = event.pop("event")
        details = " ".join(f"{key}={value}" for key, value in sorted(event.items()) if key != "exc_info")
        address = 0 if os_process is None else os_process.address
        if isinstance(error := event.get("exc_info"), BaseException):
            self._cluster.failed(address, error)  # caught and logged, but unexpected
        line = f"{self._cluster.loop.time():9.4f} node {address}: {what} {details}"
        self.lines.append(line)
        self._digest.update(line.encode())
        raise structlog.DropEvent

    def digest(self) -> str:
        return self._digest.hexdigest()[:16]

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        before = structlog.get_config()
        structlog.configure(
            processors=[self],
            wrapper_class=structlog.make_filtering_bound_logger(logging.INFO),
            cache_logger_on_first_use=False,
        )
        try:
            yield
        finally:
            structlog.configure(**before)


@contextlib.contextmanager
def uncollected() -> Iterator[None]:
    """Disable the garbage collector, which would take a tenth of a run."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@uncollected()
def run(seed: int, *, without: frozenset[str] = frozenset(), kind: str = REPLICATION) -> RunResult:
    """Run one seed of one of `KINDS`; `RunResult.found` has a violation."""
    ran, parts = RunResult(seed, kind), KINDS[kind]
    nodes_count, voters_count = parts.sizes[seed % len(parts.sizes)]
    with simulated_cluster(seed, parts.cluster, nodes_count=nodes_count, voters_count=voters_count) as cluster:
        crowd_cores([machine.core for machine in cluster.machines.values()], seed)
        nemesis = parts.nemesis(cluster, without=without)
        events = EventLog(cluster)
        course = parts.course(cluster, nemesis)
        with events.installed():
            try:
                cluster.loop.run_until_complete(course.run())
                course.check_set_aside()
            except (ViolationError, Exception) as found:  # noqa: BLE001 - whatever ends a run is what it found
                ran.found = Finding.of(found)
        ran.events = cluster.loop.callbacks_run
        ran.outcomes = course.outcomes()
        ran.outcomes["answers of replaced leaders"] += nemesis.stubborn_client.questions_count
        ran.transactions = course.transactions
        ran.standstills_s = course.standstills_s
        ran.acknowledged = ran.outcomes["ok"]
        ran.elections = cluster.watch.elections
        ran.healed_s = course.healed_s
        ran.faults = nemesis.fault_counts
        ran.fault_names = nemesis.names
        ran.trace = events.digest()
        ran.log = sorted([*events.lines, *nemesis.log])
    return ran
