"""A simulated cluster with the real quorum, a store, and the `kraft` command to operate it."""

import asyncio
import contextlib
import tempfile
from collections.abc import Iterator
from contextvars import Context
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple
from unittest.mock import patch

from broker.configuration.meta_properties import new_cluster_id
from broker.configuration.node_config import NodeConfig
from broker.node import Node
from broker.remote import reads
from cli import main
from kraft.errors import OtherHistoryError
from kraft.formation import set_journal_aside
from tests.simulation.everything.ledger import KEYS, Ledger
from tests.simulation.everything.process import WholeProcess
from tests.simulation.everything.programs import Program
from tests.simulation.everything.system import simulated_system
from tests.simulation.everything.watch import LeaderWatch
from tests.simulation.harness.machines.machine import SimulatedMachine
from tests.simulation.harness.machines.process import SHORT_TIMES, config_of, http_port_of
from tests.simulation.harness.machines.virtual_loop import OsProcess, StuckError, VirtualLoop
from tests.simulation.operator.cluster import OperatedCluster
from tests.simulation.tiering.cluster import SMALL_SIZES
from tests.simulation.tiering.store import SimulatedStore

STORE: Final = "/simulated/store"
REHEARSAL: Final = 9
"""The only node of another cluster with the same store."""
ONE_REPLICA: Final = (
    "default.replication.factor=1",
    "offsets.topic.replication.factor=1",
    "transaction.state.log.replication.factor=1",
)
OPERATOR_ADDRESS: Final = 99
EVENTS_MAX: Final = 250_000
KILLED: Final = 137
"""The exit code that a shell shows after `kill -9`."""
SETTINGS: Final = (
    *SHORT_TIMES,
    "replica.fetch.wait.max.ms=700",
    "controller.quorum.election.timeout.ms=800",
    "log.segment.bytes=1024",
    "log.cleaner.backoff.ms=2000",
    f"remote.storage.url={STORE}",
    "log.remote.storage.enable=false",
    "remote.checkpoint.interval.ms=3000",
    "transaction.state.log.num.partitions=2",
    "offsets.topic.num.partitions=1",
    "offsets.commit.timeout.ms=1000",
    "group.initial.rebalance.delay.ms=0",
    "group.min.session.timeout.ms=2000",
    "group.consumer.session.timeout.ms=2000",
    "group.consumer.heartbeat.interval.ms=600",
)


class Finished(NamedTuple):
    """A command that has ended."""

    exit_code: int
    stdout: str
    stderr: str

    @property
    def is_done(self) -> bool:
        """Whether the command has done all that it can, as has the restore of an incomplete checkpoint."""
        return self.exit_code == 0 or (self.exit_code == 1 and "all that it has is restored" in self.stderr)


class WholeCluster(OperatedCluster):
    """Log directories are on the simulated disks. A node's identity and its metadata are in a temporary folder."""

    process_class = WholeProcess

    def __init__(self, loop: VirtualLoop, seed: int, **sizes: int) -> None:
        super().__init__(loop, seed, **sizes)
        self.settings = SETTINGS
        self.ledger = Ledger(dict(self.machines))
        self.trims.era = lambda: self.ledger.era
        self.machines[REHEARSAL] = SimulatedMachine(REHEARSAL, loop, Random(f"{seed} rehearsal"))
        self.watch = LeaderWatch(self)
        self.stores: dict[str, SimulatedStore] = {}
        self.simulated_store = self.store_at(STORE)
        self.kept_down: set[int] = set()
        """Nodes that nothing starts, because they are lost or the operator works on their disks."""
        self.refusals: dict[int, str] = {}
        """What nodes have printed that refused to run."""
        self.log: list[str] = []
        self._folder = Path()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kraft-simulation-")))
            stack.enter_context(simulated_system(self.loop, self.seed, self.store_at))
            for module, name, value in (*SMALL_SIZES, (reads, "TROUBLE_KEPT_S", 3.0)):
                stack.enter_context(patch.object(module, name, value))
            try:
                yield
            finally:
                for process in self.processes.values():
                    process.kill()

    @property
    def controller_id(self) -> int | None:
        leaders = [node for node in self.nodes().values() if node.quorum.is_leader]
        return max(leaders, key=lambda node: node.quorum.term).broker_id if leaders else None

    def say(self, event: str) -> None:
        """Add a line to the events that a run prints."""
        self.log.append(f"{self.loop.time():9.4f} {event}")

    def key_for(self, value: int) -> bytes:
        """A long one, so that few records fill a segment."""
        return b"%0150d" % (value % KEYS)

    def store_at(self, url: str) -> SimulatedStore:
        if url not in self.stores:
            self.stores[url] = SimulatedStore(self.loop, Random(f"{self.seed} store {url}"))
            self.stores[url].url = url
        return self.stores[url]

    def folder_of(self, name: int | str) -> Path:
        """The folder of a node, or of a copy with this name."""
        return self._folder / str(name)

    def config_of(self, node_id: int) -> NodeConfig:
        own = (
            f"node.directory={self.folder_of(node_id)}",
            f"cluster.id={self.cluster_id}",
            f"http.listeners=http://127.0.0.1:{http_port_of(node_id)}",
        )
        settings, voters = (self.redo_setting, *self.settings, *own, "process.roles=broker,controller"), self.voters
        if node_id == REHEARSAL:
            settings, voters = (*settings, f"cluster.id={new_cluster_id()}", *ONE_REPLICA), (node_id,)
        return config_of.__wrapped__(node_id, voters, settings)  # no other run has this folder

    # ---- processes

    def start(self, node_id: int) -> None:
        if node_id not in self.kept_down and node_id not in self.refusals:
            super().start(node_id)

    def start_again(self, node_id: int, *, gives_up_journal: bool) -> None:
        process = self.processes[node_id]
        assert process.node is not None
        failure, directory = process.node.failure, process.node.config.metadata_directory
        assert isinstance(failure, OtherHistoryError)
        if gives_up_journal:
            set_journal_aside(directory, f"before-recovery-{failure.generation}")
        super().start_again(node_id, gives_up_journal=False)

    def on_refusal(self, node_id: int, message: str) -> None:
        self.refusals[node_id] = message.replace(str(self._folder), "")
        self.say(f"node {node_id} ends: {self.refusals[node_id]}")
        self.loop.call_soon(self.kill, node_id, context=Context())

    def heal(self) -> None:
        super().heal()
        self.network.reset_abandoned()
        for store in self.stores.values():
            store.heal()

    def check(self) -> None:
        self.watch.update_image()
        if self.loop.callbacks_run > EVENTS_MAX:
            raise StuckError(f"{EVENTS_MAX:,} events in {self.loop.time():.0f} s: something repeats without a pause")
        super().check()

    def nodes(self) -> dict[int, Node]:
        return {node_id: node for node_id, node in super().nodes().items() if node_id != REHEARSAL}

    def is_ready(self) -> bool:
        """Whether all nodes that may run are ready."""
        nodes = self.nodes()
        return nodes.keys() == {*self.node_ids} - self.kept_down and not any(
            node.readiness() for node in nodes.values()
        )

    def has_second_cluster(self) -> bool:
        """Whether a node serves as a cluster of its own, beside the others."""
        return any(len(node.image.brokers) == 1 and not node.readiness() for node in self.nodes().values())

    def is_well(self) -> bool:
        """Whether they are healthy too, and have three voters and their store.

        Health takes a few seconds to report a store that a node can't use, so this looks into the nodes.
        """
        return (
            self.is_ready()
            and len(self.watch.voters) == 3
            and all(not node.remote.is_used or node.remote.service.ownership.is_owner for node in self.nodes().values())
            and all(node.health().healthy for node in self.nodes().values())
        )

    # ---- the command line

    async def kraft(
        self, *arguments: str, at: int | None = None, killed_after_s: float | None = None, says_yes: bool = True
    ) -> Finished:
        """Run the real `kraft` command on the operator's machine, against all nodes or only the node `at`."""
        node_ids = [at] if at else sorted(self.node_ids, key=lambda node_id: node_id in self.kept_down)
        servers = ",".join(f"127.0.0.1:{http_port_of(node_id)}" for node_id in node_ids)
        own = ["-b", servers, *["--yes"] * says_yes]
        shared = [] if arguments[0] == "shims" else own  # a shim takes only its tool's options
        program = Program(lambda: main.run([*shared, *arguments]), has_own_loop=True)
        self.say(f"$ kraft {' '.join(arguments)}")
        task: asyncio.Task[Any] = self.loop.create_task(program.run(), context=OsProcess(OPERATOR_ADDRESS).context)
        if killed_after_s is not None:
            self.loop.call_later(killed_after_s, task.cancel)
        while not task.done():
            await asyncio.wait([task], timeout=0.1)
            self.check()
        finished = Finished(
            KILLED if task.cancelled() else int(task.result()), program.stdout.getvalue(), program.stderr.getvalue()
        )
        self.say(f"exit code {finished.exit_code}: {finished.stdout.strip()!r} {finished.stderr.strip()!r}")
        return finished
