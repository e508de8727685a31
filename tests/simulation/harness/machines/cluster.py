"""A whole cluster on a virtual clock: real nodes and listeners, simulated machines, network and quorum.

Everything is drawn from one seed. A run ends at the first violation.
"""

import asyncio
import base64
import contextlib
import uuid
from collections.abc import Callable, Iterator
from contextvars import Context
from random import Random
from typing import Final
from unittest.mock import patch

from broker.configuration.node_config import NodeConfig
from broker.errors import OutcomeUnknownError
from broker.replication.replica import Replica
from logstore.files.partition_folder import parse_folder_name
from metadata.image import Partition, Topic
from metadata.requests import AdminRequest, ConfigChange, CreateTopicRequest
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.partition_checkers import PartitionCheckers
from tests.simulation.harness.checkers.retention_checker import RetentionChecker
from tests.simulation.harness.checkers.trim_checker import TrimChecker
from tests.simulation.harness.checkers.watch import TOPIC, Watch
from tests.simulation.harness.machines.machine import SimulatedMachine
from tests.simulation.harness.machines.network import Network
from tests.simulation.harness.machines.process import SHORT_TIMES, SimulatedProcess, config_of
from tests.simulation.harness.machines.quorum import MetadataLog
from tests.simulation.harness.machines.virtual_loop import VirtualLoop, virtual_loop
from wire.errors import RefusedError

STEP_S: Final = 0.05
RESTART_S: Final = 0.5
FULL_HASTE_S: Final = 3.0
OPERATOR_POLL_INTERVAL_S: Final = 0.3
REDO_BYTES: Final = (256 << 10, 1 << 20, 0, 64 << 10, 256 << 10)
"""The size of the redo log, by the seed. The smallest is often full, and 0 turns it off."""


class SimulatedCluster:
    """Nodes 1 to n; the first three or five are voters."""

    process_class = SimulatedProcess
    racks: tuple[str, ...] = ()
    """The racks of the nodes and of some readers. Most kinds of runs have none."""

    def __init__(
        self,
        loop: VirtualLoop,
        seed: int,
        *,
        nodes_count: int = 3,
        voters_count: int = 3,
        partitions_count: int = 2,
        min_in_sync_replicas: int = 2,
    ) -> None:
        self.loop = loop
        self.seed = seed
        self.rng = Random(seed)
        self.cluster_id = base64.urlsafe_b64encode(uuid.UUID(int=seed + 1).bytes).rstrip(b"=").decode()
        self.node_ids = tuple(range(1, nodes_count + 1))
        self.voters = self.node_ids[:voters_count]
        self.partitions_count = partitions_count
        self.network = Network(loop, Random(f"{seed} network"))
        self.metadata = MetadataLog(loop, self.network, Random(f"{seed} quorum"), self.voters)
        self.watch = Watch(self.node_ids, min_in_sync_replicas=min_in_sync_replicas, cluster_id=self.cluster_id)
        self.metadata.on_commit = self.watch.committed
        self.metadata.on_propose = self.watch.proposed
        self.watch.knows_topic = self._knows_topic
        self.retention = RetentionChecker(self)
        self.trims = TrimChecker(self)
        self.machines = {
            node_id: SimulatedMachine(node_id, loop, Random(f"{seed} machine {node_id}")) for node_id in self.node_ids
        }
        self.processes: dict[int, SimulatedProcess] = {}
        self.settings: tuple[str, ...] = SHORT_TIMES
        """Of all nodes; the last value of a key counts."""
        self.redo_setting = f"log.redo.bytes={REDO_BYTES[seed % len(REDO_BYTES)]}"
        self.sends_are_over = False
        self.answers_are_due = False
        """All nodes run and are connected, so every request must be answered within its timeout (L1)."""
        self.retention_ms = -1
        """The topic's setting; by default a clock that jumps by a month deletes nothing."""
        self.haste = 1.0
        """How fast producers send; slower while a condition is overdue."""
        self.may_damage: Callable[[int], bool] = lambda _node_id: False
        """Whether a power failure may leave holes in a node's segments. Holes in all replicas need an operator."""
        self.store: object = None
        self.bug: BaseException | None = None

    @property
    def topic(self) -> Topic | None:
        """The topic that has the name now, according to the metadata."""
        return self.watch.image.topic(TOPIC)

    @property
    def controller_id(self) -> int | None:
        return self.metadata.leader_id

    @property
    def topic_configs(self) -> tuple[ConfigChange, ...]:
        return (
            ConfigChange(name="min.insync.replicas", value="2"),
            ConfigChange(name="retention.ms", value=str(self.retention_ms)),
        )

    def key_for(self, value: int) -> bytes | None:
        """The key of the record with this value. Only runs with a compacted topic need one."""
        return None

    def checkers(self, topic_id: uuid.UUID, partition: int) -> PartitionCheckers:
        return self.watch.of((topic_id, partition))

    # ---- processes

    def config_of(self, node_id: int) -> NodeConfig:
        return config_of(node_id, self.voters, (self.redo_setting, *self.settings))

    def start(self, node_id: int) -> None:
        if node_id not in self.processes:
            self.processes[node_id] = self.process_class(self, self.machines[node_id])

    def kill(self, node_id: int) -> None:
        """kill -9: the machine keeps running and resets the connections of the process."""
        process = self.processes.pop(node_id, None)
        if process is not None:
            process.kill()
            self.network.died(process.os_process, silently=False)
            self.metadata.killed.add(node_id)
            self.machines[node_id].lose_process()
            self.watch.left(node_id, keeps_unsynced=True)

    def fail_power(self, node_id: int) -> None:
        """Lose unsynced data; peers are not notified that their connections have ended."""
        may_damage, disk = self.may_damage(node_id), self.machines[node_id].disk
        process = self.processes.pop(node_id, None)
        self.metadata.killed.discard(node_id)
        if process is not None:
            process.kill()
            self.network.died(process.os_process, silently=True)
            self.watch.left(node_id, keeps_unsynced=False)
            segments = {path: disk.file(path) for path in disk.paths(".log") if path.count("/") == 2}
            for file in segments.values():
                file.may_lose_sectors = may_damage
            self.machines[node_id].lose_power()
            for path, file in segments.items():
                if file.has_hole and (name := parse_folder_name(path.split("/")[1])):
                    self.checkers(name.topic_id, name.partition).torn.add(node_id)

    def replace_disk(self, node_id: int) -> None:
        """Fail the power and install an empty disk."""
        self.fail_power(node_id)
        self.machines[node_id].replace_disk()
        self.metadata.lose_disk(node_id)
        self.watch.wiped(node_id)

    def could_not_start(self, node_id: int) -> None:
        """Restart a process whose disk was full or broken, as a supervisor does."""
        self.loop.call_soon(self.kill, node_id, context=Context())
        self.loop.call_later(RESTART_S, self.start, node_id, context=Context())

    def start_again(self, node_id: int, *, gives_up_journal: bool) -> None:
        """Replace a node that has met another history, as its process does (S22)."""

        def replace(process: SimulatedProcess) -> None:
            if self.processes.get(node_id) is process:
                self.kill(node_id)
                if gives_up_journal:
                    self.metadata.lose_disk(node_id)
                self.start(node_id)

        self.loop.call_soon(replace, self.processes[node_id], context=Context())

    def failed(self, node_id: int, error: BaseException) -> None:
        if self.bug is None:
            self.bug = error
            error.add_note(f"node {node_id} ended at {self.loop.time():.3f} s")

    def act_as(self, node_id: int, action: Callable[[], object]) -> None:
        """Run `action` in a node's process; refusals and disk errors are expected."""

        def act() -> None:
            with contextlib.suppress(RefusedError, OSError):
                action()

        self.loop.call_soon(act, context=self.processes[node_id].os_process.context)

    def ask(self, node_id: int, request: AdminRequest) -> None:
        """Send an operator's request to this node, and ignore the result."""
        node = self.processes[node_id].node
        assert node is not None

        async def ask() -> None:
            with contextlib.suppress(RefusedError, OutcomeUnknownError):
                await node.admin(request, timeout_s=5)

        self.loop.create_task(ask(), context=self.processes[node_id].os_process.context)

    # ---- state

    def states(self) -> tuple[Partition, ...]:
        return () if self.topic is None else self.topic.partitions

    def _knows_topic(self, node_id: int, topic_id: uuid.UUID) -> bool:
        node = self.processes[node_id].node
        return node is not None and topic_id in node.image.topics

    def replicas(self) -> list[tuple[int, Replica]]:
        return [
            (node_id, replica)
            for node_id, process in sorted(self.processes.items())
            if process.node is not None and not process.os_process.is_stopped
            for replica in process.node._reconciler.replicas.values()
            if replica.topic == TOPIC
        ]

    # ---- time

    async def run_for(self, seconds: float) -> None:
        """Advance the time; raises the first violation or bug."""
        until_s = self.loop.time() + seconds
        while self.loop.time() < until_s:
            await asyncio.sleep(min(STEP_S, until_s - self.loop.time()))  # sleeps: virtual time
            self.check()

    def check(self) -> None:
        if self.watch.violation is not None:
            raise self.watch.violation
        bug = self.bug or next(iter(self.loop.bugs), None)
        if bug is not None:
            raise bug
        for process in self.processes.values():
            if process.node is not None and process.os_process.is_alive:
                process.node.repairs.verify()

    async def until(self, condition: object, what: str, within_s: float, *, promise: str = "L1") -> None:
        """Wait for `condition()`; raises a violation of `promise` after `within_s`."""
        assert callable(condition)
        until_s = self.loop.time() + within_s
        while not condition():
            if self.loop.time() > until_s:
                raise ViolationError(promise, f"after {within_s} s still not: {what}")
            self.haste = 1.0 if until_s - self.loop.time() > within_s - FULL_HASTE_S else 0.05
            await self.run_for(STEP_S)

    # ---- start and healing

    async def begin(self) -> None:
        """Start all nodes and create the topic."""
        for node_id in self.node_ids:
            self.start(node_id)
        await self.until(self._all_ready, "all nodes ready", 30)
        self._check_topic()
        await self.until(lambda: self.topic is not None, "the topic created", 15)

    def _check_topic(self) -> None:
        """Create the topic whenever it is missing, as an operator does: at the start, and after a deletion."""
        ready = [node_id for node_id, process in sorted(self.processes.items()) if process.is_ready]
        if self.topic is None and ready:
            create = CreateTopicRequest(
                name=TOPIC, partitions_count=self.partitions_count, replication_factor=3, configs=self.topic_configs
            )
            self.ask(self.rng.choice(ready), create)
        self.loop.call_later(self.rng.uniform(0, OPERATOR_POLL_INTERVAL_S), self._check_topic, context=Context())

    def _all_ready(self) -> bool:
        return all(node_id in self.processes and self.processes[node_id].is_ready for node_id in self.node_ids)

    def heal(self) -> None:
        """Start all nodes, reconnect all links, and repair clocks and disks."""
        self.network.slowness = 0.0
        self.network.slow_links.clear()
        self.network.refused.clear()
        self.network.widen()
        self.metadata.rejected.clear()
        for source, target in sorted(self.network.blocked):
            self.network.unblock(source, target)
        for source, port in sorted({*self.network.dropped_ports, *self.network.refused_ports}):
            self.network.unblock_port(source, port)
        for node_id in self.node_ids:
            machine = self.machines[node_id]
            machine.sync_s = (0.0001, 0.001)
            machine.disk.heal()
            machine.clock.wall_error_ms = 0
            process = self.processes.get(node_id)
            if process is None:
                self.start(node_id)
            elif process.os_process.is_stopped:
                process.os_process.resume()

    def restart_those_with_failed_disks(self) -> None:
        for node_id, process in list(self.processes.items()):
            if process.has_failed_disk:
                self.kill(node_id)
                self.start(node_id)

    def is_fully_replicated(self) -> bool:
        """Whether every partition has a leader and all replicas in sync. Restarts nodes with a failed disk."""
        self.restart_those_with_failed_disks()
        return (
            bool(self.states())
            and self._all_ready()
            and all(
                state.leader != -1 and {*state.in_sync_replicas} == {*state.replicas} and not state.is_reassigning
                for topic in self.watch.image.topics.values()
                for state in topic.partitions
            )
        )

    def is_settled(self) -> bool:
        """Whether all replicas are in sync and hold all committed records."""
        return self.is_fully_replicated() and all(
            checkers.shadows[node_id].log_end_offset >= len(checkers.committed)
            for checkers in self.watch.partitions.values()
            if checkers.state is not None
            for node_id in checkers.state.replicas
        )


@contextlib.contextmanager
def simulated_cluster(
    seed: int, make: type[SimulatedCluster] = SimulatedCluster, **settings: int
) -> Iterator[SimulatedCluster]:
    """Yield a cluster and its loop, for one `loop.run_until_complete`."""
    # Long work pauses when a clock says so. With the real clock, a busy machine would add pauses to the run.
    with virtual_loop() as loop, patch("broker.steps.perf_counter", loop.time):
        cluster = make(loop, seed, **settings)
        with (
            cluster.watch.installed(),
            cluster.retention.installed(),
            cluster.trims.installed(),
            cluster.network.with_descriptors(),
        ):
            yield cluster
