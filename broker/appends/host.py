"""What appends need of their node."""

from collections.abc import Mapping
from typing import Protocol
from uuid import UUID

from broker.access.authorizer import Authorizer
from broker.async_purgatory import AsyncPurgatory
from broker.calls.broker_calls import BrokerCalls
from broker.clock import Clock
from broker.replication.replica import Replica
from broker.schemas.client import SchemaClient
from broker.transactions.participant import Participant
from metadata.image import Broker, Image, Topic


class AppendHost(Protocol):
    """`Node` has these, under the same names."""

    broker_id: int
    authorizer: Authorizer
    calls: BrokerCalls
    clock: Clock
    participant: Participant
    purgatory: AsyncPurgatory
    schemas: SchemaClient

    @property
    def image(self) -> Image: ...

    @property
    def topic_defaults(self) -> Mapping[str, str]: ...

    def replica(self, topic_id: UUID, partition: int) -> Replica: ...

    def presumed_leader(self, image: Image, topic: Topic, partition: int) -> Broker | None: ...


class HeldBytes(Protocol):
    """The node's count of the bytes that it holds for requests."""

    def reserve(self, count: int) -> None:
        """Count more bytes; raises RefusedError(THROTTLING_QUOTA_EXCEEDED) above the node's limit."""

    def change(self, count: int) -> None:
        """Count more bytes whatever the limit, or fewer."""
