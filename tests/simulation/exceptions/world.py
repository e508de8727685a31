"""A simulated cluster whose nodes treat bugs as a real node's process does, with what its clients have found wrong."""

import asyncio
import contextlib
import mmap
from collections.abc import Iterator
from contextvars import Context
from functools import partial
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch

import msgspec

from api.http.listener import HttpListener
from api.http.routing.context import CONTEXT
from broker.node import Node
from broker.schemas import worker
from broker.schemas.worker_process import WorkerProcess
from metadata.requests import CreateTopicRequest
from tests.simulation.budget.__main__ import HttpProcess
from tests.simulation.everything.system import simulated_system
from tests.simulation.exceptions.clients import GROUPS, TOPIC, TRANSACTIONS, KafkaClient, attempts, pause
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.network import Connection
from tests.simulation.harness.machines.transport import Transport
from tests.simulation.harness.machines.virtual_loop import CURRENT_PROCESS, OsProcess, VirtualLoop, virtual_loop
from wire.messages import ApiKey
from wire.messages.find_coordinator import FindCoordinatorRequest

CLIENT: Final = 99
SETTINGS: Final = (
    "log.segment.bytes=100000000",
    "log.redo.bytes=262144",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "group.initial.rebalance.delay.ms=0",
)
NETWORK_S: Final = 0.0002
SYNC_S: Final = 0.0005


def running_node_id() -> int | None:
    """Return the node whose code is running, or None for a client or the simulator itself."""
    process = CURRENT_PROCESS.get()
    return process.address if process is not None and process.address != CLIENT and process.is_alive else None


class _Process(HttpProcess):
    http: HttpListener | None = None

    async def _make_node(self) -> Node:
        node = await super()._make_node()
        node.client_bugs.is_strict = False
        return node

    def _new_http_listeners(self) -> tuple[Any, ...]:
        (self.http,) = super()._new_http_listeners()
        return (self.http,)


class World(SimulatedCluster):
    process_class = _Process

    def __init__(self, loop: VirtualLoop, nodes_count: int) -> None:
        super().__init__(loop, 0, nodes_count=nodes_count, voters_count=nodes_count, min_in_sync_replicas=1)
        factors = ("default", "offsets.topic", "transaction.state.log")
        self.settings = (
            *SETTINGS,
            f"min.insync.replicas={min(2, nodes_count)}",
            *(f"{prefix}.replication.factor={nodes_count}" for prefix in factors),
        )
        self.network.delay_s = lambda: NETWORK_S
        self.metadata.on_commit = self.metadata.on_propose = lambda *_: None
        for machine in self.machines.values():
            machine.sync_s = (SYNC_S, SYNC_S)
            machine.disk.loses_covered_pages = False
        self.connections = []
        self.http_node_id = 1
        self.step = ""
        """What the running scenario does now, so that the lines of a shard can be tried in each step."""
        self.buggy_node_id: int | None = None
        self.is_bug_over = False
        """Whether the client that has met the bug is done, so that every request must get a response."""
        self.silences: list[str] = []
        self.faults: list[tuple[str, str]] = []
        """What went wrong, each with its kind from `outcomes.py`."""
        self.stop: BaseException | None = None
        self.on_stop = lambda: None
        loop.set_exception_handler(self._on_loop_error)

    def run(self, work):
        return self.loop.run_until_complete(self.loop.create_task(work, context=OsProcess(CLIENT).context))

    def _on_loop_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        process = self.processes.get(self.buggy_node_id or 1)
        if process is not None and process.node is not None:
            process.node.client_bugs.on_loop_error(loop, context)

    def failed(self, node_id: int, error: BaseException) -> None:
        """End the process of a node that has stopped, and start it again as a supervisor does."""
        self.stop = self.stop or error
        self.on_stop()
        self.could_not_start(node_id)

    def note(self, kind: str, what: object) -> None:
        self.faults.append((kind, str(what)[:300]))

    def note_silence(self, request: str) -> None:
        self.silences.append(request)
        if self.is_bug_over:
            self.note("blocked", f"no response to {request}")

    # ---- the cluster

    @property
    def nodes(self) -> list[Node]:
        return [process.node for process in self.processes.values() if process.node is not None]

    def topic_named(self, name: str):
        return next(filter(None, (node.image.topic(name) for node in self.nodes)), None)

    def leader_of(self, name: str) -> int:
        topic = self.topic_named(name)
        return topic.partitions[0].leader if topic and topic.partitions[0].leader in self.node_ids else 1

    async def admin(self, request) -> None:
        self.ask(1, request)
        await pause(0.3)

    async def create_topic(self, name: str, leader_id: int = 1) -> None:
        replicas = (leader_id, *(node_id for node_id in self.node_ids if node_id != leader_id))
        await self.admin(CreateTopicRequest(name=name, replicas_assignments=(replicas, replicas)))

    async def wait_until_ready(self) -> None:
        for _ in attempts("a node is not ready"):
            if self._all_ready():
                return
            await pause(0.05)

    async def begin(self) -> None:
        """Start the nodes. Of three, the topic's leader coordinates nothing, and does not serve the HTTP clients."""
        for node_id in self.node_ids:
            self.start(node_id)
        await self.wait_until_ready()
        for key_type in (0, 1):
            await KafkaClient(self).ask(ApiKey.FIND_COORDINATOR, 3, FindCoordinatorRequest("key", key_type))
        coordinators = {self.leader_of(GROUPS), self.leader_of(TRANSACTIONS)}
        leader_id = min({*self.node_ids} - coordinators, default=1)
        self.http_node_id = min({*self.node_ids} - {leader_id}, default=1)
        await self.create_topic(TOPIC, leader_id)

    async def disconnect_clients(self) -> None:
        for connection in self.connections:
            connection.close()
        self.connections.clear()
        await pause(0.02)

    def reload_all(self) -> None:
        """Have all coordinators and queues load their state again, as after a change of leader."""
        for node in self.nodes:
            self.act_as(node.broker_id, lambda node=node: _end_coordinators(node))

    def counts(self) -> dict[str, int]:
        """Return the counts of connections and bytes that clients have left behind at all nodes."""
        counts = dict.fromkeys(("connections", "Kafka bytes", "HTTP bytes", "work queue"), 0)
        for process in self.processes.values():
            kafka = process.kafka.bytes_in_flight
            http = process.http._app[CONTEXT].in_flight
            for count in {process.kafka.connections, process.http._count}:
                counts["connections"] += count.total + count._by_address.total() + len(count._unidentified)
            counts["Kafka bytes"] += kafka.held_bytes + kafka.large.claimed_bytes
            counts["HTTP bytes"] += http.held_bytes + http.answer_bytes + http.large.claimed_bytes
            counts["work queue"] += process.node.work_queue.is_in_use
        return counts


def _end_coordinators(node: Node) -> None:
    if node.shares.running_leader is not None:
        node.shares.running_leader.close()
    for host in (node.groups, node.transactions, node.coordinators.schedules, node.coordinators.schema_host):
        for shard in host.loaded_shards():
            shard.resign()


def _closing_at_exception(hand_over):
    """asyncio reports an exception of a protocol that has got data, and closes its transport."""

    def hand_over_or_close(transport: Transport, data: bytes) -> bytes:
        try:
            return hand_over(transport, data)
        except Exception as error:  # noqa: BLE001 - as asyncio does
            transport._loop.call_exception_handler({"message": "protocol call failed", "exception": error})
            transport._force_close(error)
            return b""

    return hand_over_or_close


def _closing_without_protocol(accept):
    """A node's acceptor closes a socket for which it could not make a protocol, and reports a client's bug."""

    def accept_or_close(connection: Connection, factory) -> None:
        try:
            protocol = factory()
        except Exception:
            connection.server.set_protocol(asyncio.Protocol())
            connection.server.abort()
            raise
        accept(connection, lambda: protocol)

    return accept_or_close


async def exchange_without_process(_: WorkerProcess, job):
    job = msgspec.msgpack.decode(msgspec.msgpack.encode(job), type=worker.AnyJob)
    await pause(0.001)
    return Context().run(worker.work_on, job)


@contextlib.contextmanager
def simulated_world(nodes_count: int) -> Iterator[World]:
    with (
        virtual_loop() as loop,
        patch.object(Transport, "_hand_over", _closing_at_exception(Transport._hand_over)),
        patch.object(Connection, "accept", _closing_without_protocol(Connection.accept)),
        # A fork would otherwise share the buffers of the redo log with its parent.
        patch("logstore.storage.mmap", SimpleNamespace(mmap=partial(mmap.mmap, flags=mmap.MAP_PRIVATE))),
        patch.object(WorkerProcess, "_exchange", exchange_without_process),
    ):
        world = World(loop, nodes_count)
        with world.network.with_descriptors(), simulated_system(loop, 0, lambda _url: None):
            try:
                yield world
            finally:
                world.run(world.disconnect_clients())
