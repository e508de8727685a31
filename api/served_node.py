"""A node with its listeners, and the order in which they start and stop.

The server, the clusters of the tests and the simulator all run a node through this class. The quorum starts first,
because elections take time. The listeners open before the broker registers, because the registration names their ports.
"""

import asyncio
import ssl
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from api.kafka.context import KafkaContext
from api.kafka.listener import KafkaListener
from api.process.exit_messages import StartError, cannot_join_quorum, cannot_listen, damaged_metadata_message
from broker.configuration.config_values import Listener
from broker.health.conditions import Condition, Finding
from kraft.errors import DamagedError
from metadata.image import Endpoint
from runtime.background.backoff import poll_until
from runtime.background.job_threads import starved_pools
from runtime.system.threads import LIMIT_ADVICE

if TYPE_CHECKING:
    from api.http.listener import HttpListener

READY_POLL_S: Final = 0.01
FIRST_USERS_S: Final = 10.0
DRAIN_S: Final = 5.0
STOP_S: Final = 8.0
"""The time for handing over leaderships and finishing requests, together, when a node stops.

It is below 10 s because Docker kills a container that has not stopped by then.
"""


class ServedNode:
    """A node together with its Kafka and HTTP listeners.

    Call `start` first and `stop` at the end, even if `start` has failed.
    """

    def __init__(self, kafka: KafkaContext) -> None:
        self.node = kafka.node
        self.kafka = kafka
        self.node.reporter.add_source(partial(kafka.connections.findings, self.node.broker_id))
        self.node.reporter.add_source(self._thread_findings)
        self.serving: asyncio.Task[None] | None = None
        """A task that ends when the node begins to answer Kafka clients. It is None until `start` has returned."""
        self._listeners: list[KafkaListener | HttpListener] = []

    async def start(
        self,
        kafka_listeners: Mapping[KafkaListener, Listener | None],
        new_http_listeners: Callable[[], Sequence["HttpListener"]] = tuple,
        *,
        advertised_http: Listener,
        replication_tls: ssl.SSLContext | None = None,
        first_users: asyncio.Task[None] | None = None,
    ) -> None:
        """Start the quorum, the listeners and the broker, and return when the logs are open.

        The broker registers later, because that needs a majority of the voters. Raise StartError if a port can't be
        used.
        - `kafka_listeners` maps each listener to the address that it advertises, or to None if it is not advertised. An
          advertised port of 0 stands for the port that the listener got.
        - `new_http_listeners` creates the HTTP listeners. It is called late, because importing aiohttp takes long and
          the quorum can elect a leader meanwhile.
        - `first_users` is the task that creates the users of a new cluster.
        """
        try:
            await self.node.start_quorum()
        except OSError as error:
            raise StartError(cannot_join_quorum(error, self.node.config)) from error
        except DamagedError as error:
            raise StartError(damaged_metadata_message(error, self.node.config)) from error
        endpoints = {}
        for listener, advertised in kafka_listeners.items():
            await self._open("Kafka", listener)
            if advertised is not None:
                endpoints[listener.address.name] = Endpoint(advertised.host, advertised.port or listener.port)
        http_listeners = new_http_listeners()
        for http_listener in http_listeners:
            await self._open("HTTP", http_listener)
        http = Endpoint(advertised_http.host, advertised_http.port or http_listeners[0].port)
        await self.node.start(http=http, listeners=endpoints, replication_tls=replication_tls)
        self.node.listeners_open = True
        self.serving = self.node.tasks.start(self._serve_kafka_clients(first_users), "wait for the start of service")

    def _thread_findings(self) -> list[Finding]:
        if not (names := ", ".join(starved_pools())):
            return []
        text = f"node {self.node.broker_id} can't start threads, so their work waits ({names}): {LIMIT_ADVICE}"
        return [Finding(Condition.THREADS_REFUSED, text)]

    async def _open(self, protocol: str, listener: "KafkaListener | HttpListener") -> None:
        try:
            await listener.start()
        except OSError as error:
            raise StartError(cannot_listen(protocol, str(listener.address), error)) from error
        self._listeners.append(listener)

    async def _serve_kafka_clients(self, first_users: asyncio.Task[None] | None) -> None:
        """Begin to answer Kafka clients once this broker is in service, because its metadata could mislead them before.

        In a new cluster, also wait up to `FIRST_USERS_S` for the first users, because clients give up after a refused
        login.
        """
        await poll_until(lambda: self.node.can_answer_clients, READY_POLL_S)
        if first_users is not None and not first_users.done():
            await asyncio.wait([first_users], timeout=FIRST_USERS_S)
        self.kafka.serve()

    async def leave(self, drain_s: float = DRAIN_S) -> None:
        """Prepare a planned stop: become not ready, hand over the leaderships, and answer the waiting requests."""
        deadline_s = self.node.loop.time() + STOP_S
        await self.node.hand_over()
        await self.drain(min(drain_s, max(0.0, deadline_s - self.node.loop.time())))

    async def drain(self, timeout_s: float) -> None:
        """Accept no more connections, and give the requests in progress `timeout_s` to finish."""
        if self.serving is not None:
            self.serving.cancel()
        await asyncio.gather(*(listener.drain(timeout_s) for listener in self._listeners))

    async def stop(self) -> None:
        """Close the listeners, then sync and close the logs."""
        for listener in self._listeners:
            await listener.stop()
        await self.node.stop()
