"""What a broker asks of the coordinator of a transaction, and what a coordinator asks of the leaders of partitions.

The names of the classes and of their fields are sent to other brokers.
"""

from typing import Final, NamedTuple
from uuid import UUID

from broker.calls.messages import BrokerCall
from broker.producer import Producer
from broker.transactions.transaction import Transaction, TransactionPartition
from wire.markers import Marker

WAIT_MS: Final = 100
"""How long a request waits for the previous transaction to end, before it gets CONCURRENT_TRANSACTIONS. That error
makes a client pause for longer."""
REPLICAS_WAIT_MS: Final = 5_000
"""How long a call waits until the replicas have its records."""


class InitProducer(BrokerCall[Transaction], frozen=True):
    """Fence earlier producers of the id; the caller goes on as `Transaction.producer`."""

    transactional_id: str
    timeout_ms: int
    expected: Producer | None = None


class Membership(NamedTuple):
    """`missing`: the partitions of the call that are not in the transaction."""

    coordinator_epoch: int
    missing: tuple[TransactionPartition, ...]


class AddPartitions(BrokerCall[Membership], frozen=True):
    transactional_id: str
    producer: Producer
    partitions: tuple[TransactionPartition, ...]
    verify_only: bool = False


class EndTransaction(BrokerCall[Producer], frozen=True, kw_only=True):
    """Answered with the caller's next id and epoch when the decision is durable; the markers follow."""

    transactional_id: str
    producer: Producer
    commits: bool
    raises_epoch: bool
    receipt: bytes | None = None
    """Stored together with a decision to commit."""


class AwaitEnd(BrokerCall[Transaction], frozen=True):
    """Answered when every marker of the last decision is below its high watermark."""

    transactional_id: str
    wait_ms: int = REPLICAS_WAIT_MS


class AbortTransaction(BrokerCall[Transaction], frozen=True):
    """An operator aborts the ongoing transaction, as its timeout would."""

    transactional_id: str


class MarkedPartition(NamedTuple):
    """A marker is for one leader epoch, so that a late one is not written by a later leader."""

    topic_id: UUID
    partition: int
    leader_epoch: int


class WriteMarkers(BrokerCall[list[int]], frozen=True):
    """Answered with an error code for each partition, when the markers are committed."""

    marker: Marker
    raised_epoch: bool
    partitions: tuple[MarkedPartition, ...]
