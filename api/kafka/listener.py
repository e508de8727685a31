"""One Kafka listener: a port and its connections, whose deadlines it checks once a second.

The port is opened when the node starts, so that a port which is already in use is detected at once. Requests wait until
`KafkaContext.serve` is called, which happens when this broker knows the cluster.
"""

import asyncio
import contextlib
import ssl
from typing import Final

from api.kafka.connection import KafkaConnection
from api.kafka.context import KafkaContext, ListenerContext
from api.kafka.login.login_connection import LoginConnection
from api.kafka.registry import SERVED, VERSIONS, ServedApis
from broker.access.listener_security import OPEN, ListenerSecurity
from broker.configuration.config_values import Listener
from runtime.background.timer import Timer
from runtime.sockets.acceptor import Acceptor
from runtime.sockets.closing_ports import close_port
from runtime.sockets.host_names import addresses_to_bind
from runtime.tls.connections import create_server
from wire.connection import ReceiveBuffers

CHECK_S: Final = 1.0
HANDSHAKE_DEADLINE_S: Final = 10.0
RECEIVE_BYTES_KEPT_MAX: Final = 4 << 20


class KafkaListener:
    def __init__(
        self,
        context: KafkaContext,
        address: Listener,
        *,
        is_replication: bool,
        tls: ssl.SSLContext | None = None,
        security: ListenerSecurity = OPEN,
        apis: ServedApis = SERVED,
        acceptor: Acceptor | None = None,
    ) -> None:
        """Without an `acceptor`, asyncio accepts all connections at once."""
        self._acceptor = acceptor
        self.listener_context = ListenerContext(
            context, address.name, is_replication=is_replication, served=VERSIONS, security=security
        )
        self._context = context
        self.address = address
        self._tls = tls
        self._apis = apis
        self._connections: dict[KafkaConnection | LoginConnection, None] = {}
        self._receive_buffers = ReceiveBuffers(RECEIVE_BYTES_KEPT_MAX)
        self._all_closed = asyncio.Event()
        self._server: asyncio.Server | None = None
        self._check = Timer(context.node.loop)
        context.node.counts.connections[address.name] = lambda: self.connections
        context.client_pause.add_listener(self._has_clients)

    @property
    def port(self) -> int:
        """The port on which the listener accepts connections. If 0 was configured, the system has chosen it."""
        assert self._server is not None, "not started"
        port: int = self._server.sockets[0].getsockname()[1]
        return port

    @property
    def connections(self) -> int:
        return len(self._connections)

    def _has_clients(self) -> bool:
        return any(isinstance(connection, KafkaConnection) and connection.is_client for connection in self._connections)

    async def start(self) -> None:
        """Bind and listen. Raises OSError (address in use, not permitted, no such host)."""
        listen = create_server if self._acceptor is None else self._acceptor.create_server
        self._server = await listen(
            self._connect,
            await addresses_to_bind(self.address.host) or None,
            self.address.port,
            tls=self._tls,
            handshake_timeout_s=HANDSHAKE_DEADLINE_S,
            backlog=self._context.settings.backlog,
        )
        self._context.on_serving(self._serve)

    def _connect(self) -> KafkaConnection | LoginConnection:
        if not self.listener_context.security.mechanisms:
            return self._new_connection()
        return LoginConnection(
            self.listener_context, self._on_login, self._on_connection_open, self._on_connection_lost
        )

    def _on_login(self, client: LoginConnection, received: bytes) -> None:
        self._new_connection().take_over(client.transport, client.login, client.client_software, received)

    def _new_connection(self) -> KafkaConnection:
        return KafkaConnection(
            self.listener_context,
            self._on_connection_open,
            self._on_connection_lost,
            self._receive_buffers,
            self._apis,
        )

    def _on_connection_open(self, connection: KafkaConnection | LoginConnection) -> None:
        """Start to track a connection that is open, which over TLS means that its handshake has succeeded.

        A connection can't be tracked earlier, because asyncio does not report its end if the handshake fails.
        """
        self._connections[connection] = None
        self._all_closed.clear()
        self._check_later()

    def _on_connection_lost(self, connection: KafkaConnection | LoginConnection) -> None:
        self._connections.pop(connection, None)
        if not self._connections:
            self._all_closed.set()

    def _serve(self) -> None:
        for connection in list(self._connections):
            connection.resume()

    def _check_later(self) -> None:
        if not self._check.is_set and self._connections:
            self._check.set_after(CHECK_S, self._check_deadlines)

    def _check_deadlines(self) -> None:
        now_s = asyncio.get_running_loop().time()
        for connection in list(self._connections):
            try:
                connection.check_deadlines(now_s)
            except Exception as bug:  # noqa: BLE001 - it costs only this connection
                self._context.node.tasks.on_client_bug(bug)
                connection.abort()
                self._on_connection_lost(connection)  # the same bug may keep the connection from reporting its loss
        self._check_later()

    async def drain(self, timeout_s: float) -> None:
        """Accept no more connections, answer long polls, and give requests in progress `timeout_s` to finish."""
        if self._server is None:
            return
        close_port(self._server)
        self._context.drain()
        await asyncio.sleep(0)  # the port closes, and a socket that was just accepted gets its transport
        await asyncio.sleep(0)  # its connection opens, to be drained with the others
        for connection in list(self._connections):
            connection.drain()
        if self._connections and timeout_s > 0:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._all_closed.wait(), timeout_s)

    async def stop(self) -> None:
        await self.drain(0.0)
        self._server = None
        self._check.cancel()
        for connection in list(self._connections):
            connection.abort()
        await asyncio.sleep(0)
