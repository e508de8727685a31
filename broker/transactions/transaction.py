"""What a coordinator knows of a transactional id, as an immutable value."""

from enum import IntEnum
from typing import Final, NamedTuple
from uuid import UUID

from msgspec import Struct

from broker.producer import Producer

HTTP_ID_PREFIX: Final = "__http."
"""The prefix of the transactional ids with which nodes write atomic batches; clients cannot use such ids."""
POOL_ID_PREFIX: Final = f"{HTTP_ID_PREFIX}node."
"""The prefix of the few ids that each node uses for all batches without a `writer`. No limit refuses them (L10)."""
NO_TIME: Final = -1


class State(IntEnum):
    """The state of a transactional id, with Kafka's numbers. An id is Dead when its tombstone is in the log."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5
    DEAD = 6

    @property
    def label(self) -> str:
        """The state's name as Kafka writes it, such as `PrepareCommit`."""
        return self.name.title().replace("_", "")


ENDING: Final = frozenset({State.PREPARE_COMMIT, State.PREPARE_ABORT})
COMMITTED: Final = frozenset({State.PREPARE_COMMIT, State.COMPLETE_COMMIT})
ABORTED: Final = frozenset({State.PREPARE_ABORT, State.COMPLETE_ABORT})


class TransactionPartition(NamedTuple):
    """A partition in a transaction. Only `topic_id` identifies the topic (S17), and the name is for operators."""

    topic: str
    partition: int
    topic_id: UUID


class Transaction(Struct, frozen=True, kw_only=True):
    """A transactional id with its current or last transaction."""

    transactional_id: str
    producer: Producer
    """The producer's id and epoch. While the transaction ends, these are the id and epoch that its markers carry."""
    timeout_ms: int
    state: State = State.EMPTY
    partitions: frozenset[TransactionPartition] = frozenset()
    previous: Producer | None = None
    """The producer's id and epoch before they last changed. A client that has missed the answer repeats its request
    with these values, and the coordinator recognises the repeat by them."""
    next_producer_id: int | None = None
    """The new producer id that the client gets when the present id has used up its epochs. It is set only while the
    last transaction of the present id is ending."""
    raised_epoch: bool = False
    """Whether the markers have a higher epoch than the records (KIP-890)."""
    start_ms: int = NO_TIME
    update_ms: int = NO_TIME
    receipt: bytes = b""
    """The receipt of the last atomic batch, from which a repeat of that HTTP request is answered."""

    @property
    def next_producer(self) -> Producer:
        """The producer id and epoch that the client must use for its next transaction."""
        return self.producer if self.next_producer_id is None else Producer(self.next_producer_id, 0)

    @property
    def is_idle(self) -> bool:
        return self.state is not State.ONGOING and self.state not in ENDING
