"""What every part of a node may use: its settings, the image, clocks, tasks, replicas and the way to the controller.

`Node` is the only implementation, and passes itself to its parts. They know it under this name because `node.py`
imports them all, and so that a test can give a part a stand-in with the few attributes that it uses. A part that needs
another part gets it as an argument of its own. `access`, `disks` and `replication` lie below this module, and so take
the few functions that they need.
"""

import asyncio
import ssl
from collections.abc import Mapping
from typing import Protocol
from uuid import UUID

from broker.async_purgatory import AsyncPurgatory
from broker.clock import Clock
from broker.clock_check import ClockCheck
from broker.configuration.node_config import NodeConfig
from broker.machine import Machine
from broker.metrics import BrokerCounts
from broker.place.node_place import Place
from broker.replication.replica import Replica
from broker.replication.unserved_clients import UnservedClients
from kraft.background.backoff import Alarm
from kraft.background.tasks import Tasks
from kraft.quorum import MetadataQuorum
from metadata.answers import AdminAnswer
from metadata.image import Broker, Image, Topic
from metadata.requests import AdminRequest


class NodeContext(Protocol):
    """A part may read the plain attributes while it is built. It may call the methods only once the node starts."""

    broker_id: int
    cluster_id: str
    config: NodeConfig
    machine: Machine
    clock: Clock
    clock_check: ClockCheck
    place: Place
    loop: asyncio.AbstractEventLoop
    tasks: Tasks
    purgatory: AsyncPurgatory
    quorum: MetadataQuorum
    leader_changes: Alarm
    """Rings after each image with changed brokers or partitions. Loops that look for a leader pause on it."""
    counts: BrokerCounts
    unserved: UnservedClients
    replication_tls: ssl.SSLContext | None
    """The TLS of connections to other brokers, which is set when the node starts. None means no TLS."""

    @property
    def image(self) -> Image:
        """The latest image of the cluster. It may be another one after each `await`."""

    @property
    def broker_epoch(self) -> int | None:
        """The epoch of this process's registration; None before it."""

    @property
    def topic_defaults(self) -> Mapping[str, str]:
        """The values for topics that have no setting of their own."""

    async def admin(self, request: AdminRequest, *, timeout_s: float) -> AdminAnswer:
        """Send a request to the active controller; raises RefusedError or OutcomeUnknownError."""

    def replica(self, topic_id: UUID, partition: int) -> Replica:
        """Return this broker's replica; raises RefusedError if there is none."""

    def replicas(self) -> list[Replica]:
        """Return this broker's replicas that have a role."""

    async def wait_for_roles(self) -> None:
        """Return when this broker's replicas have the roles that the latest image gives them."""

    def presumed_leader(self, image: Image, topic: Topic, partition: int) -> Broker | None:
        """Return the leader to which clients should be sent."""

    def fail(self, error: BaseException) -> None:
        """Report a bug, which stops the node."""
