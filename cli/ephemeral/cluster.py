"""A cluster that ends with this process. Its nodes are its children, and its data is in a temporary directory.

Invariants: on Linux, no two clusters get the same port. After `mend`, no injected fault remains. After `close`, no
process and no file remains.
"""

import contextlib
import os
import shutil
import socket
import tempfile
import time
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple

from cli.ephemeral.member import EphemeralNode
from cli.local import formation
from cli.local.data_directory import HOST, LocalCluster
from cli.local.ports import free_ports
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.installation import ForkNode
from runtime.system import IS_LINUX

PORTS_A_NODE: Final = 3
TIMES_MAX: Final = 10_000
"""The most requests that one `fail_next` can refuse. Each takes a byte in a pipe, and this many bytes fit into one."""
SETTINGS: Final = (
    "group.initial.rebalance.delay.ms=0",  # a test starts its consumers one by one
    # A new consumer gets its partitions only after the other members have sent a heartbeat.
    "group.consumer.heartbeat.interval.ms=200",
    "offsets.topic.num.partitions=4",  # the first group waits until they all have a leader
    "transaction.state.log.num.partitions=4",
    "controller.quorum.wanted.voters=0",  # a test that kills a node finds the cluster as it left it
    "auto.replica.moves=off",
    "replica.rejoin.wait.max.ms=0",  # a test may pause the same node many times
    "log.redo.bytes=0",  # a short test would only pay for the creation of the file
)


class ReservedPorts:
    """Free ports for the nodes, each held by a socket that does not listen.

    The sockets keep other programs and other clusters from getting a node's port, both before the node listens and
    while it is down. On macOS a node could not listen on a port that is held in this way. There the ports are chosen at
    random among those that the kernel gives to no program by itself, and are not held.
    """

    def __init__(self, count: int) -> None:
        self.sockets = [socket.socket() for _ in range(count if IS_LINUX else 0)]
        for reserved in self.sockets:
            reserved.bind((HOST, 0))
            # Set the option after `bind`, so that the kernel has chosen a port that no other socket uses. A node can
            # still listen on the port, because its socket has this option too.
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.numbers: list[int] = [bound_socket.getsockname()[1] for bound_socket in self.sockets] or free_ports(count)


class Fault(NamedTuple):
    """An order that makes the nodes refuse the next requests of an API."""

    order: dict[str, Any]
    pipe: int
    """The read end of a pipe that has one byte for each request that must still fail. All nodes share this count."""


class EphemeralCluster:
    def __init__(self, size: int, settings: Sequence[str], fork_node: ForkNode, *, timeout_s: float) -> None:
        """Start the nodes and wait until all are ready; raises Failure."""
        self._timeout_s = timeout_s
        self._directory = Path(tempfile.mkdtemp(prefix="kraft-"))
        self._members: dict[int, EphemeralNode] = {}
        self._faults: list[Fault] = []
        self._ahead_ms = 0
        try:
            self._ports = ReservedPorts(PORTS_A_NODE * size)
            self.local = self._form(size, settings)
            self._members = {node.node_id: EphemeralNode(node, fork_node) for node in self.local.nodes}
            self._run(self._members.values())
        except BaseException:
            self.close()
            raise

    def _form(self, size: int, settings: Sequence[str]) -> LocalCluster:
        planned = formation.plan(self._directory, size, any_port=False)
        ports = iter(self._ports.numbers)
        nodes = tuple(
            replace(node, http_port=next(ports), kafka_port=next(ports), peer_port=next(ports))
            for node in planned.nodes
        )
        cluster = replace(planned, nodes=nodes)
        formation.form(cluster, [*SETTINGS, *settings])
        return cluster

    def pid(self, node_id: int) -> int | None:
        """Return the process id of a node, or None if the node was killed."""
        return self._members[node_id].pid

    def close(self) -> None:
        """End all nodes and delete their data."""
        for member in self._members.values():
            member.kill()
        shutil.rmtree(self._directory, ignore_errors=True)

    # -- orders, by the name in `do`

    def kill(self, node: int) -> None:
        """End a node without warning."""
        self._running(node).kill()

    def start(self, node: int) -> None:
        """Start a killed node and wait until it is ready."""
        member = self._member(node)
        if member.pid is not None:
            raise Failure(f"node {node} is running", ExitCode.CONFLICT)
        member.start(self._sockets())
        self._run_if_possible()

    def pause(self, node: int) -> None:
        """Freeze a node's process with SIGSTOP. The node keeps its connections open, and answers nothing."""
        member = self._running(node)
        if not member.is_paused:
            member.pause()

    def resume(self, node: int) -> None:
        """Let a paused node go on, and wait until it is in service."""
        member = self._running(node)
        if member.is_paused:
            member.resume()
            self._run_if_possible()

    def fail_next(self, api: str, error: str, times: int = 1) -> None:
        """Refuse the next `times` requests of an API with `error`, whichever nodes those requests reach."""
        if not 1 <= times <= TIMES_MAX:
            raise Failure(f"times={times}: expected 1 to {TIMES_MAX}", ExitCode.USAGE)
        pipe, end = os.pipe()
        os.write(end, bytes(times))
        os.close(end)
        fault = Fault({"do": "fail", "api": api, "error": error}, pipe)
        self._faults.append(fault)
        try:
            self._catch_up(self._ready())
        except Failure:
            self._faults.remove(fault)
            os.close(pipe)
            raise

    def move_time(self, ms: int) -> None:
        """Move the nodes' wall clocks ahead by `ms`, and wait for the retention and the schedules that are due."""
        if ms < 0:
            raise Failure(f"ms={ms}: time moves only ahead; mend() sets it back", ExitCode.USAGE)
        self._ahead_ms += ms
        self._send_time(members := self._ready())
        # This is a second order, because a leader whose clock has not moved yet may refuse a record from the future.
        self._ask(members, {"do": "deliver", "brokers": [member.node_id for member in members]})

    def mend(self) -> None:
        """Undo every fault, and wait until all nodes are ready. Raise Failure if a node had ended by itself."""
        for fault in self._faults:
            # The nodes have the pipe open too, so only emptying it ends the fault.
            with contextlib.suppress(OSError):
                os.read(fault.pipe, TIMES_MAX)
            os.close(fault.pipe)
        self._faults.clear()
        for member in self._members.values():
            member.faults_known = 0
            if member.is_paused:
                member.resume()
        is_moved = self._ahead_ms != 0
        self._ahead_ms = 0
        try:
            if is_moved:
                self._send_time(self._ready())
            self._run(self._members.values())
        except Failure:
            # Start the node that has ended, so that the next test finds a whole cluster.
            self._run(self._members.values())
            raise

    # -- nodes

    def _member(self, node_id: int) -> EphemeralNode:
        if (member := self._members.get(node_id)) is None:
            there_are = ", ".join(map(str, self._members))
            raise Failure(f"there is no node {node_id}: the cluster has {there_are}", ExitCode.NOT_FOUND)
        return member

    def _running(self, node_id: int) -> EphemeralNode:
        member = self._member(node_id)
        if member.pid is None:
            raise Failure(f"node {node_id} is not running", ExitCode.CONFLICT)
        return member

    def _ready(self) -> list[EphemeralNode]:
        return [member for member in self._members.values() if member.takes_orders]

    def _run_if_possible(self) -> None:
        """Wait until the running nodes are in service.

        Return at once if no majority of the voters runs, because then no node can be in service.
        """
        running = self._ready()
        voters = [member for member in self._members.values() if member.node.is_voter]
        if 2 * len([member for member in voters if member in running]) > len(voters):
            self._run(running)

    def _run(self, members: Iterable[EphemeralNode]) -> None:
        """Start the given members that are down, and wait until all given members are ready and in service.

        Then send them the faults and the moved time that are in force.
        """
        members = list(members)
        stopped = [member for member in members if member.pid is None]
        for member in stopped:
            member.start(self._sockets())
        if self._ahead_ms:
            self._ask(stopped, {"do": "set_clock", "ahead_ms": self._ahead_ms})
        self._ask(members, {"do": "wait", "brokers": [member.node_id for member in members]})
        self._catch_up(members)
        if self._ahead_ms:
            self._send_time(members)

    def _sockets(self) -> list[socket.socket]:
        channels = (member.channel for member in self._members.values())
        return [*self._ports.sockets, *(channel for channel in channels if channel is not None)]

    def _ask(self, members: Sequence[EphemeralNode], order: dict[str, Any], pipes: Sequence[int] = ()) -> None:
        """Send an order to these members at once, and wait for their answers."""
        for member in members:
            member.send(order, pipes)
        until_s = time.monotonic() + self._timeout_s
        # Receive every answer before raising, or an unread answer would be taken for the answer to the next order.
        failures = []
        for member in members:
            try:
                member.receive(max(0.1, until_s - time.monotonic()))
            except Failure as failure:
                failures.append(failure)
        if failures:
            raise failures[0]

    def _catch_up(self, members: Sequence[EphemeralNode]) -> None:
        """Send each member the faults of `fail_next` that its process has not received yet."""
        for number, (order, pipe) in enumerate(self._faults, start=1):
            unaware = [member for member in members if member.faults_known < number]
            self._ask(unaware, order, [pipe])
            for member in unaware:
                member.faults_known = number

    def _send_time(self, members: Sequence[EphemeralNode]) -> None:
        self._ask(members, {"do": "move_time", "ahead_ms": self._ahead_ms})
