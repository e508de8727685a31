"""A node's process with all that other kinds of runs leave out: formatting, the real quorum, and the HTTP API."""

import asyncio
import os
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, Any

from api.connection_count import ConnectionCount
from api.http.app import create_app
from api.http.listener import GuardedServer
from api.http.settings import HttpSettings
from api.process.node_identity import format_node, identity_of
from api.process.systemd import Systemd
from broker.configuration.config_values import ConfigError
from broker.configuration.meta_properties import Formation, MetaProperties, forget_formation, read_meta_properties
from broker.configuration.node_config import NodeConfig
from broker.node import Node
from broker.quorum_membership import quorum_for
from kraft.errors import OlderCopyError
from tests.simulation.everything.programs import Program
from tests.simulation.harness.machines.process import SimulatedProcess, http_port_of

if TYPE_CHECKING:
    from tests.simulation.everything.cluster import WholeCluster

CONNECTIONS_MAX = 1_000


class _LazyHttpListener:
    """Makes the application for the first connection, because most processes get none and its routes take long."""

    def __init__(self, node: Node) -> None:
        self._node = node

    async def start(self) -> None:
        port = http_port_of(self._node.broker_id)
        self._port = await asyncio.get_running_loop().create_server(self._accept, "", port)

    def _accept(self) -> asyncio.Protocol:
        return self._server()

    @cached_property
    def _server(self) -> GuardedServer:
        app = create_app(self._node, HttpSettings())
        app.freeze()
        return GuardedServer(app, ConnectionCount(connections_max=CONNECTIONS_MAX, per_address_max=CONNECTIONS_MAX))

    async def drain(self, _timeout_s: float) -> None:
        self._port.close()

    async def stop(self) -> None:
        """The open connections end with the process."""


class WholeProcess(SimulatedProcess):
    """Starts as `kraft node --format` does, which is how the units of `kraft init` and the containers start."""

    _cluster: "WholeCluster"

    async def _make_node(self) -> Node:
        cluster = self._cluster
        config = cluster.config_of(self.machine.address)
        identity, formation = await Program(lambda: _identify(config), has_own_loop=False).run()
        ports = replace(self.machine.ports(quorum_for), open_store=cluster.store_at)
        return Node(config, identity, formation, ports)

    def _new_http_listeners(self) -> tuple[Any, ...]:
        assert self.node is not None
        forget_formation(self.node.config.node_directory)  # as the server does once the quorum has started
        return (_LazyHttpListener(self.node),)

    def _ended(self, task: "asyncio.Task[Any]") -> None:
        """A node may refuse to run and say why; the operator reads that."""
        if task.cancelled() or not self.os_process.is_alive:
            return
        error = task.exception() or (None if self.node is None else self.node.failure)
        if isinstance(error, ConfigError | OlderCopyError):
            self._cluster.on_refusal(self.machine.address, str(error))
        else:
            super()._ended(task)


def _identify(config: NodeConfig) -> tuple[MetaProperties, Formation | None]:
    if read_meta_properties(config.node_directory) is None:
        format_node(config, Systemd.of({}, os.getpid()))
    return identity_of(config, may_be_empty=True)
