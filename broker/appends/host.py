"""What appends need of their node."""

from typing import Protocol

from broker.access.authorizer import Authorizer
from broker.calls.broker_calls import BrokerCalls
from broker.node_context import NodeContext
from broker.schemas.client import SchemaClient
from broker.transactions.participant import Participant


class DiskReports(Protocol):
    @property
    def full_broker_ids(self) -> set[int]:
        """The brokers whose disk is full or nearly full."""


class AppendHost(NodeContext, Protocol):
    """A node with the parts that check and forward an append."""

    authorizer: Authorizer
    calls: BrokerCalls
    participant: Participant
    schemas: SchemaClient

    @property
    def reporter(self) -> DiskReports: ...


class HeldBytes(Protocol):
    """The node's count of the bytes that it holds for requests."""

    def reserve(self, count: int) -> None:
        """Add `count` bytes, or raise RefusedError(THROTTLING_QUOTA_EXCEEDED) if that exceeds the node's limit."""

    def release(self, count: int) -> None:
        """Stop counting bytes that `reserve` has counted."""

    def add_unchecked(self, count: int) -> None:
        """Add `count` bytes without checking the limit. A negative count releases bytes."""
