"""The cluster that the mirror writes to, with a pool of HTTP clients for each leader and one for all other requests.

The HTTP client blocks, so requests run in threads. A request does not wait for a leader, and its caller repeats it
later. So a partition without a leader, or a node that is down, takes no client away from the partitions of other nodes.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Collection
from typing import Final, TypeVar

from cli.backups.partition_routes import SingleAttempts
from cli.client.bootstrap import Server
from cli.client.cluster_partitions import endpoint_text, in_service, list_brokers
from cli.client.http_client import HttpClient
from cli.client.node_servers import add_nodes
from cli.client.smaller_requests import ask_in_parts
from cli.cluster import read_version
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests.session import CALLS
from metadata.image import LATEST_METADATA_VERSION

CLIENTS: Final = 6
"""The number of HTTP clients in each pool, and so the number of requests that a pool sends at the same time."""
THREADS_MAX: Final = 128

T = TypeVar("T")


class TargetReplacedError(Exception):
    """Another cluster has taken the operator's addresses. What the run knows about its copies does not apply there."""


class _ClientPool:
    """A pool of up to `CLIENTS` HTTP clients that all try the server `first` first. Clients are created on demand."""

    def __init__(self, model: HttpClient, first: Server | None) -> None:
        self._model = model
        self._first = first
        self._free_slots = asyncio.Semaphore(CLIENTS)
        self._idle: list[HttpClient] = []

    @contextlib.asynccontextmanager
    async def client(self) -> AsyncIterator[HttpClient]:
        async with self._free_slots:
            client = self._idle.pop() if self._idle else self._new_client()
            try:
                yield client
            except Exception:
                self._idle.append(client)
                raise
            # After a cancellation the client does not return to the pool, because its thread may still be using it.
            self._idle.append(client)

    def _new_client(self) -> HttpClient:
        client = self._model.another()
        client.servers.sort(key=lambda server: server != self._first)
        return client


class Target:
    """Sends the mirror's requests to this Kraft cluster. Methods that send a request raise Failure."""

    def __init__(self, invocation: Invocation) -> None:
        """Ask the cluster for its nodes, so that the mirror can go on if the servers that the operator gave go away."""
        self._model = model = HttpClient.of_one_cluster(invocation)
        brokers = list_brokers(model)
        given = {endpoint_text({"host": server.host, "port": server.port}): server for server in model.servers}
        self._given: dict[int | None, Server | None] = {
            broker["broker_id"]: given.get(endpoint_text(broker["http"])) for broker in brokers
        }
        self.metadata_version: int = read_version(model)["version"]
        add_nodes(invocation, model, brokers)
        model.close()
        self._pools: dict[int | None, _ClientPool] = {}
        self._others = _ClientPool(model, None)

    async def update_version(self) -> None:
        """Read the cluster's metadata version again, unless it is the latest, because a mirror outlasts an upgrade."""
        if self.metadata_version < LATEST_METADATA_VERSION:
            self.metadata_version = (await self.call(read_version))["version"]

    async def check_is_same(self) -> None:
        """Raise TargetReplacedError if a request has found another cluster at the addresses that the operator gave."""
        if self._model.cluster.replacement is not None:
            raise TargetReplacedError(self._model.cluster.replacement)

    def client_pool(self, leader_id: int | None) -> _ClientPool:
        """Return the pool of clients for the partitions that a broker of this cluster leads.

        Requests go directly to that broker if the operator has given its address. Otherwise another node forwards them.
        """
        if leader_id not in self._pools:
            self._pools[leader_id] = _ClientPool(self._model, self._given.get(leader_id))
        return self._pools[leader_id]

    async def call(self, work: Callable[[HttpClient], T]) -> T:
        """Run `work` in a thread with a client from the general pool, and return its result."""
        async with self._others.client() as client:
            return await asyncio.to_thread(work, client)

    async def read(self, call: Call[T]) -> T:
        """Make a call that changes nothing."""
        return await self.call(lambda client: client.ask(call))

    async def broker_settings(self, names: Collection[str]) -> dict[str, str]:
        """Return the values of these settings at one broker, or nothing if they can't be read."""
        with contextlib.suppress(Failure):
            for broker in filter(in_service, await self.call(list_brokers)):
                rows = (await self.read(CALLS.list_broker_configs(broker["broker_id"])))["data"]
                return {row["name"]: str(row["value"]) for row in rows if row["name"] in names}
        return {}

    async def change(self, call: Call[T]) -> T:
        """Make a call that changes something and is safe to repeat.

        A temporary refusal is raised at once, because the mirror's next round tries again.
        """
        return await self.call(lambda client: client.ask(call, repeatable=True, retry=False))

    async def change_in_parts(self, call: Call[T]) -> list[T]:
        """Do as `change` does, for a call whose list of entries may be divided if a proxy finds it too large."""
        return await self.call(lambda client: ask_in_parts(client, call, repeatable=True, retry=False))


class TargetPartition:
    """The `Destination` of a feed: a partition of this cluster, which uses the pool of its last known leader."""

    def __init__(self, target: Target, topic_name: str, topic_id: str, partition: int, leader_id: int | None) -> None:
        self.leader_id = leader_id
        self._target = target
        self._topic_name = topic_name
        self._topic_id = topic_id
        self._partition = partition

    @contextlib.asynccontextmanager
    async def borrow_routes(self) -> AsyncIterator[SingleAttempts]:
        async with self._target.client_pool(self.leader_id).client() as client:
            routes = SingleAttempts(
                client, topic_name=self._topic_name, topic_id=self._topic_id, partition=self._partition
            )
            yield routes
            if routes.leader_id is not None:
                self.leader_id = routes.leader_id
