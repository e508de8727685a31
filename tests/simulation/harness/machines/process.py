"""One process of a node: the real `Node` and its Kafka listeners, on a simulated machine."""

import asyncio
from contextvars import Context
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from api.kafka.context import KafkaContext
from api.kafka.listener import KafkaListener
from api.kafka.settings import KafkaSettings
from api.served_node import ServedNode
from broker.configuration.config import load_config
from broker.configuration.config_values import Listener
from broker.configuration.meta_properties import MetaProperties
from broker.configuration.node_config import NodeConfig
from broker.node import Node
from kraft.errors import OtherHistoryError
from tests.simulation.harness.machines.machine import DISK, SimulatedMachine
from tests.simulation.harness.machines.quorum import SimulatedQuorum
from tests.simulation.harness.machines.tls import PlainTls
from tests.simulation.harness.machines.virtual_loop import OsProcess

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

SESSION_TIMEOUT_MS: Final = 1_000
LAG_TIME_MAX_MS: Final = 1_500
FETCH_WAIT_MS: Final = 200
READY_POLL_S: Final = 0.01
DRAIN_S: Final = 1.0
IN_FLIGHT_BYTES_MAX: Final = 256 * 1024
"""`queued.max.request.bytes`, small enough for a few slow clients to reach it."""
SHORT_TIMES: Final = (
    f"broker.session.timeout.ms={SESSION_TIMEOUT_MS}",
    "broker.heartbeat.interval.ms=250",
    f"replica.lag.time.max.ms={LAG_TIME_MAX_MS}",
    f"replica.rejoin.wait.max.ms={LAG_TIME_MAX_MS}",
    f"replica.fetch.wait.max.ms={FETCH_WAIT_MS}",
    "log.flush.offset.checkpoint.interval.ms=1000",
    "leader.imbalance.check.interval.seconds=5",
    "log.retention.check.interval.ms=1000",
)


def port_of(node_id: int) -> int:
    return 9_000 + node_id


def http_port_of(node_id: int) -> int:
    return 8_000 + node_id


def peer_port_of(node_id: int) -> int:
    return 19_000 + node_id


def tls_port_of(node_id: int) -> int:
    """For clients only."""
    return 9_500 + node_id


@cache
def config_of(node_id: int, voters: tuple[int, ...], of_the_run: tuple[str, ...]) -> NodeConfig:
    settings = [
        f"node.id={node_id}",
        f"node.directory={DISK}",
        "controller.quorum.voters=" + ",".join(f"{voter}@127.0.0.1:{peer_port_of(voter)}" for voter in voters),
        f"peer.listeners=127.0.0.1:{peer_port_of(node_id)}",
        "log.segment.bytes=16384",
        "min.insync.replicas=2",
        "default.replication.factor=3",
        *of_the_run,
    ]
    config, _ = load_config(None, {}, settings)
    return replace(config, log_directories=(Path(DISK),))


class SimulatedProcess:
    def __init__(self, cluster: "SimulatedCluster", machine: SimulatedMachine) -> None:
        self.machine = machine
        self.os_process = OsProcess(machine.address)
        self.node: Node | None = None
        self._cluster = cluster
        self.kafka: KafkaContext | None = None
        self._is_started = self._is_terminated = False
        self._served: ServedNode
        self._task = cluster.loop.create_task(
            self._run(), name=f"node {machine.address}", context=self.os_process.context
        )
        self._task.add_done_callback(self._ended)

    async def _run(self) -> None:
        cluster, node_id = self._cluster, self.machine.address
        self.node = node = await self._make_node()
        settings = KafkaSettings(in_flight_bytes_max=IN_FLIGHT_BYTES_MAX)
        self.kafka = context = KafkaContext(node, settings, chance=cluster.rng)
        at = Listener("PLAINTEXT", "127.0.0.1", port_of(node_id))
        over_tls = Listener("TLS", "127.0.0.1", tls_port_of(node_id))
        tls: Any = PlainTls()
        self._served = ServedNode(context)
        listeners = {
            KafkaListener(context, at, is_replication=True): at,
            KafkaListener(context, over_tls, is_replication=False, tls=tls): None,
            **dict.fromkeys(self._further_listeners(context)),
        }
        http = Listener("http", "127.0.0.1", http_port_of(node_id))
        await self._served.start(listeners, self._new_http_listeners, advertised_http=http)
        self._is_started = True
        await node.failed.wait()
        if isinstance(node.failure, OtherHistoryError) and not self._is_terminated:
            await self._served.drain(DRAIN_S)
            await self._served.stop()
            self._cluster.start_again(node_id, gives_up_journal=node.failure.gives_up_journal)

    async def _make_node(self) -> Node:
        cluster, node_id = self._cluster, self.machine.address
        ports = self.machine.ports(lambda *of: SimulatedQuorum(cluster.metadata, node_id, of[-1]), cluster.store)
        identity = MetaProperties(cluster.cluster_id, node_id, ports.new_id())
        return Node(cluster.config_of(node_id), identity, None, ports)

    def _further_listeners(self, _context: KafkaContext, /) -> list[KafkaListener]:
        """Return more Kafka listeners, which are not advertised."""
        return []

    def _new_http_listeners(self) -> tuple[Any, ...]:
        """None in most kinds of runs."""
        return ()

    def terminate(self) -> None:
        """SIGTERM: hand over, answer what waits, close the logs and end."""
        if self._is_terminated:
            return
        self._is_terminated = True
        stop = self._cluster.loop.create_task(self._stop(), context=self.os_process.context)
        stop.add_done_callback(self._ended)

    async def _stop(self) -> None:
        while not self._is_started:  # noqa: ASYNC110 - the server looks at signals only after its start
            await asyncio.sleep(READY_POLL_S)  # sleeps: nothing announces it
        assert self.node is not None
        if self.node.failure is None:
            await self._served.leave(DRAIN_S)
            await self._served.stop()
        self._cluster.loop.call_soon(self._cluster.kill, self.machine.address, context=Context())

    def _ended(self, task: "asyncio.Task[None]") -> None:
        """Report a node that stopped by itself, which is a bug of the node or the simulator."""
        if task.cancelled() or not self.os_process.is_alive:
            return
        error = task.exception() or (None if self.node is None else self.node.failure)
        if isinstance(error, OSError) and not self._is_started:
            self._cluster.could_not_start(self.machine.address)
        elif error is not None and not isinstance(error, OtherHistoryError):
            self._cluster.failed(self.machine.address, error)

    @property
    def is_ready(self) -> bool:
        return self.node is not None and self.node.listeners_open and not self.node.readiness()

    @property
    def has_failed_disk(self) -> bool:
        return self.node is not None and self.node._directories.all_offline  # the test sees everything

    @property
    def has_damage(self) -> bool:
        return self.has_failed_disk or (self.node is not None and bool(self.node._directories.damaged_partitions()))

    def kill(self) -> None:
        """End the process without running its `finally` blocks."""
        self._cluster.loop.keep_unfinished(self.os_process)
        self.os_process.kill()
        if self.node is not None and (pause := self.node.listeners.client_pause) is not None:
            # The collector closes a killed handover after the run, and its `finally` would serve the paused clients.
            pause._waiting.clear()
        self._cluster.metadata.nodes.pop(self.machine.address, None)
