"""What a broker asks of the coordinator of a transaction, and what a coordinator asks of the leaders of partitions.

The names of the classes and of their fields are sent to other brokers, so they are part of the protocol.
"""

from typing import Final, NamedTuple
from uuid import UUID

from broker.calls.messages import BrokerCall
from broker.producer import Producer
from broker.transactions.transaction import Transaction, TransactionPartition
from wire.markers import Marker

WAIT_MS: Final = 100
"""How long a request waits for the previous transaction to end before it gets CONCURRENT_TRANSACTIONS. Waiting is
faster, because a client that gets this error pauses for longer."""
REPLICAS_WAIT_MS: Final = 5_000
"""How long a call waits until the replicas have its records."""


class InitProducer(BrokerCall[Transaction], frozen=True):
    """Asks the coordinator for a producer id and epoch, and fences the earlier producers of the transactional id.

    The caller goes on with the `producer` of the answer. `expected` is the caller's present id and epoch if it recovers
    from an error (KIP-360).
    """

    transactional_id: str
    timeout_ms: int
    expected: Producer | None = None


class Membership(NamedTuple):
    """The answer to `AddPartitions`. `missing` has the partitions of the call that are not in the transaction."""

    coordinator_epoch: int
    missing: tuple[TransactionPartition, ...]


class AddPartitions(BrokerCall[Membership], frozen=True):
    """Asks the coordinator to add partitions to a transaction, or with `verify_only` just whether it has them."""

    transactional_id: str
    producer: Producer
    partitions: tuple[TransactionPartition, ...]
    verify_only: bool = False


class EndTransaction(BrokerCall[Producer], frozen=True, kw_only=True):
    """Asks the coordinator to commit or abort a transaction. With `raises_epoch` the producer gets a new epoch.

    The answer is the id and epoch that the producer uses next. It comes as soon as the decision is durable, and the
    markers are written afterwards.
    """

    transactional_id: str
    producer: Producer
    commits: bool
    raises_epoch: bool
    receipt: bytes | None = None
    """The receipt of an atomic HTTP batch. A commit stores it with its decision, as `Transaction.receipt`."""


class AwaitEnd(BrokerCall[Transaction], frozen=True):
    """Asks the coordinator for the state of an id, once all partitions have committed the markers of its decision.

    If the markers take longer than `wait_ms`, the answer is CONCURRENT_TRANSACTIONS.
    """

    transactional_id: str
    wait_ms: int = REPLICAS_WAIT_MS


class AbortTransaction(BrokerCall[Transaction], frozen=True, omit_defaults=True):
    """An operator's request to abort the ongoing transaction of an id. It fences the producer, as a timeout would."""

    transactional_id: str
    start_ms: int | None = None
    """The start of the transaction that is meant, or None for any."""


class MarkedPartition(NamedTuple):
    """A partition that needs a marker. It names the leader epoch, so that a later leader refuses a late call."""

    topic_id: UUID
    partition: int
    leader_epoch: int


class WriteMarkers(BrokerCall[list[int]], frozen=True):
    """Asks a leader to append a marker to its partitions.

    The answer has an error code for each partition, and comes when the markers are committed.
    """

    marker: Marker
    raised_epoch: bool
    partitions: tuple[MarkedPartition, ...]
