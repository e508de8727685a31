"""Clusters of real nodes in this process: quorum, logs, syncs and replication behind real listeners."""

import asyncio
import uuid
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from types import MappingProxyType
from typing import Self

import aiohttp

from api.http.app import create_app
from api.http.listener import HttpListener
from api.http.settings import HttpSettings
from api.kafka.context import KafkaContext
from api.kafka.listener import KafkaListener
from api.kafka.settings import KafkaSettings
from api.served_node import ServedNode
from broker.access.listener_security import OPEN, ListenerSecurity
from broker.configuration.config import load_config
from broker.configuration.config_values import Listener
from broker.configuration.meta_properties import (
    MetaProperties,
    format_directory,
    new_cluster_id,
    read_formation,
    read_meta_properties,
)
from broker.node import Node
from cli.local.ports import free_ports
from metadata.answers import TopicCreated
from metadata.image import Topic
from metadata.requests import ConfigChange, CreateTopicRequest
from tests.waiting import until

LOOPBACK = "127.0.0.1"
NO_RETENTION = f"log.retention.check.interval.ms={2**62}"
"""Tests write records of 1970, which a node would delete a second after its start."""
ANY_DISK = "auto.replica.moves.max.disk.percent=100"
"""Otherwise the placement of replicas would depend on how full the disk of this machine is."""
ONE_REPLICA = "default.replication.factor=1"
"""Replicas cost time, so a test that needs them asks for them."""


class Directories:
    """The formatted data directories of a new cluster: a voter for each port, from node 1."""

    def __init__(self, folder: Path, peer_ports: list[int]) -> None:
        self.folder = folder
        self.cluster_id = new_cluster_id()
        self.peer_ports = dict(enumerate(peer_ports, start=1))
        self.voters = ",".join(f"{node_id}@{LOOPBACK}:{port}" for node_id, port in self.peer_ports.items())
        ids = {node_id: uuid.uuid4() for node_id in self.peer_ports}
        for node_id in ids:
            format_directory(self[node_id], cluster_id=self.cluster_id, node_id=node_id, voter_directories=ids)

    def __getitem__(self, node_id: int) -> Path:
        return self.folder / f"node-{node_id}"

    def node(self, node_id: int, settings: Iterable[str]) -> Node:
        """One that has not started."""
        directory = self[node_id]
        own = [f"node.id={node_id}", f"node.directory={directory}", f"controller.quorum.voters={self.voters}"]
        config, _ = load_config(None, {}, [*own, NO_RETENTION, ANY_DISK, ONE_REPLICA, *settings])
        identity = read_meta_properties(directory)
        assert isinstance(identity, MetaProperties)
        return Node(config, identity, read_formation(directory))


class RealNode:
    """A node and its listeners: PLAINTEXT (for followers too), CLIENTS, and HTTP if there are settings for it.

    `security`: by the name of a Kafka listener; the others are open.
    """

    def __init__(
        self,
        node: Node,
        kafka: KafkaSettings,
        http: HttpSettings | None,
        security: Mapping[str, ListenerSecurity] = MappingProxyType({}),
    ) -> None:
        self.node = node
        self.context = KafkaContext(node, kafka)
        self._security = security
        self.listener = self._kafka_listener("PLAINTEXT", is_replication=True)
        self.clients = self._kafka_listener("CLIENTS", is_replication=False)
        self.http = None if http is None else HttpListener(create_app(node, http), LOOPBACK, 0)
        self.is_up = True
        self._served = ServedNode(self.context)

    def _kafka_listener(self, name: str, *, is_replication: bool) -> KafkaListener:
        security = self._security.get(name, OPEN)
        return KafkaListener(
            self.context, Listener(name, LOOPBACK, 0), is_replication=is_replication, security=security
        )

    async def start(self) -> None:
        """Returns before the broker is registered: that needs a majority of the voters."""
        await self._served.start(
            {listener: listener.address for listener in (self.listener, self.clients)},
            lambda: [] if self.http is None else [self.http],
            advertised_http=Listener("http", LOOPBACK, 1 if self.http is None else 0),
        )

    @property
    def is_ready(self) -> bool:
        return self.context.is_serving and not self.node.readiness()

    @property
    def address(self) -> str:
        return f"{LOOPBACK}:{self.listener.port}"

    async def leave(self) -> None:
        """As a process does on SIGTERM."""
        await self._served.leave()
        await self.stop()

    async def stop(self) -> None:
        if self.is_up:
            self.is_up = False
            await self._served.stop()


class RealCluster:
    """Nodes 1 to `size`, formed from nothing; each may stop and start again."""

    def __init__(
        self,
        folder: Path,
        size: int = 1,
        settings: Iterable[str] = (),
        *,
        kafka: KafkaSettings | None = None,
        http: HttpSettings | None = None,
        security: Mapping[str, ListenerSecurity] = MappingProxyType({}),
    ) -> None:
        self.security = security
        self.directories = Directories(folder, free_ports(size))
        self.settings = tuple(settings)
        self.members: dict[int, RealNode] = {}
        self._kafka = kafka or KafkaSettings()
        self._http = http
        self._client: aiohttp.ClientSession | None = None

    async def __aenter__(self) -> Self:
        """All nodes, ready and known to each other."""
        ids = self.directories.peer_ports
        try:
            await asyncio.gather(*map(self.start_node, ids))
            await until(lambda: all(one.is_ready and len(one.node.image.brokers) == len(ids) for one in self.nodes))
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def start_node(self, node_id: int, *settings: str) -> RealNode:
        """Again, too; returns before it is registered."""
        node = self.directories.node(node_id, [*self.settings, *settings])
        made = self.members[node_id] = RealNode(node, self._kafka, self._http, self.security)
        try:
            await made.start()
        except BaseException:
            await made.stop()
            raise
        return made

    @asynccontextmanager
    async def running(self, node_id: int = 1, *settings: str) -> AsyncIterator[Node]:
        """One node, from before it is registered."""
        made = await self.start_node(node_id, *settings)
        try:
            yield made.node
        finally:
            await made.stop()

    async def __aexit__(self, *_: object) -> None:
        if self._client is not None:
            await self._client.close()
        await asyncio.gather(*(one.stop() for one in self.members.values()))

    @property
    def nodes(self) -> list[RealNode]:
        """Each that was started, in the order of ids."""
        return [one for _, one in sorted(self.members.items())]

    @property
    def running_nodes(self) -> list[Node]:
        return [one.node for one in self.nodes if one.is_up]

    @property
    def cluster_id(self) -> str:
        return self.directories.cluster_id

    @property
    def bootstrap(self) -> str:
        return ",".join(one.address for one in self.nodes if one.is_up)

    @property
    def context(self) -> KafkaContext:
        return self.members[1].context

    # -- over HTTP ----------------------------------------------------------------------------------------------

    @property
    def client(self) -> aiohttp.ClientSession:
        self._client = self._client or aiohttp.ClientSession()
        return self._client

    def url(self, path: str, *, node: int = 1) -> str:
        http = self.members[node].http
        assert http is not None, "the cluster was made without HTTP"
        return f"http://{LOOPBACK}:{http.port}{path}"

    # -- topics -------------------------------------------------------------------------------------------------

    async def create(self, name: str = "t", partitions: int = 1, replicas: int = 1, **configs: str) -> Topic:
        """A topic that every node knows and whose partitions are led."""
        await create(self.running_nodes[0], name, partitions, replicas, **configs)
        await self.led(name, partitions)
        topic = self.running_nodes[0].image.topic(name)
        assert topic is not None
        return topic

    async def led(self, name: str, partitions: int) -> None:
        """Until every node knows a leader of each partition."""

        def is_led(node: Node) -> bool:
            topic = node.image.topic(name)
            return topic is not None and all(node.image.leader_of(topic, index) for index in range(partitions))

        await until(lambda: all(map(is_led, self.running_nodes)))

    def leader(self, topic: Topic, partition: int = 0) -> RealNode:
        state = self.running_nodes[0].image.partition(topic.topic_id, partition)
        assert state is not None
        return self.members[state.leader]


async def create(
    node: Node, name: str, partitions_count: int = 1, replication_factor: int = 1, **configs: str
) -> uuid.UUID:
    """In `configs` an underscore stands for a dot."""
    request = CreateTopicRequest(
        name=name,
        partitions_count=partitions_count,
        replication_factor=replication_factor,
        configs=tuple(ConfigChange(name=key.replace("_", "."), value=value) for key, value in configs.items()),
    )
    answer = await node.admin(request, timeout_s=30)
    assert isinstance(answer, TopicCreated)
    return answer.topic_id
