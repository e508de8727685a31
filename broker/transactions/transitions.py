"""The rules of a transactional id: each function returns the id's next state, or raises Kafka's refusal.

    Empty, Complete* --add--> Ongoing --end, fence--> Prepare* --all markers written--> Complete* --init--> Empty

The functions are pure. A producer ends its transactions in one of two ways (KIP-890): it keeps its epoch
(`end_in_epoch`), or it gets a new epoch each time (`end_epoch`).

Invariants
- T2: the only way out of Prepare* is Complete* of the same decision.
- T4: a new producer gets a higher epoch, and only after the transaction of its predecessor is complete.
- T4: an id whose later records may be lost never uses its producer id again (`retire`).
- A client that repeats its last InitProducerId or EndTxn gets the same producer id and epoch as the first time.
"""

from collections.abc import Callable, Collection
from typing import Final

from msgspec.structs import replace

from broker.producer import EPOCH_MAX, Producer
from broker.transactions.transaction import (
    ABORTED,
    COMMITTED,
    ENDING,
    NO_TIME,
    State,
    Transaction,
    TransactionPartition,
)
from wire.errors import ErrorCode, RefusedError

LAST_EPOCH: Final = EPOCH_MAX - 1
"""The highest epoch that a client gets. The epoch above it is reserved for the markers that fence this client."""

NewProducer = Callable[[], Producer]
"""A function that returns an unused producer id with epoch 0, or raises RefusedError."""


def initialize(known: Transaction, expected: Producer | None, timeout_ms: int, new: NewProducer) -> Transaction:
    """Return the state after InitProducerId, in which the producer has its next epoch.

    If a transaction is ongoing, the result aborts that transaction instead, and the producer must ask again. `expected`
    is the producer's id and epoch if it recovers from an error (KIP-360), and None for a new instance.
    """
    check_not_ending(known)
    is_repeat = expected is not None and expected == known.previous and known.state is not State.ONGOING
    if expected not in (None, known.producer) and not is_repeat:
        raise _fenced_error(known)
    if known.state is State.ONGOING:
        return replace(fence(known, new), previous=expected)
    producer = known.producer
    if not is_repeat:
        producer = new() if producer.epoch >= LAST_EPOCH else Producer(producer.producer_id, producer.epoch + 1)
    return replace(
        known, producer=producer, previous=expected, timeout_ms=timeout_ms, state=State.EMPTY, start_ms=NO_TIME
    )


def add(
    known: Transaction, producer: Producer, partitions: Collection[TransactionPartition], wall_ms: int
) -> Transaction:
    """Return the state with the partitions added, which begins a transaction if none is ongoing.

    Returns `known` itself if the ongoing transaction has all the partitions already.
    """
    check_current(known, producer)
    if known.state is not State.ONGOING:
        return replace(known, state=State.ONGOING, partitions=frozenset(partitions), start_ms=wall_ms, previous=None)
    if known.partitions.issuperset(partitions):
        return known
    return replace(known, partitions=known.partitions.union(partitions))


def end_in_epoch(known: Transaction, producer: Producer, *, commits: bool) -> Transaction:
    """Commit or abort for a producer that keeps its epoch; returns `known` if the request is a repeat.

    An abort also succeeds if this epoch has had no transaction. librdkafka sends one after its partitions were refused,
    and would take an error as fatal. After a commit that abort is refused, because it may mean that transaction (T2).
    """
    _check_producer(known, producer)
    if known.state is State.ONGOING:
        return replace(known, state=_decision(commits=commits), raised_epoch=False)
    if known.state is State.EMPTY and not commits:
        return known
    return _repeat(known, commits=commits)


def end_epoch(known: Transaction, producer: Producer, new: NewProducer, *, commits: bool) -> Transaction:
    """Commit or abort, and give the producer a new epoch; returns `known` if the request is a repeat."""
    if producer == known.previous and known.state in COMMITTED | ABORTED:
        return _repeat(known, commits=commits)
    check_current(known, producer)
    # An abort is allowed without an ongoing transaction, because the client can't know whether a partition was added.
    if commits and known.state is not State.ONGOING:
        raise _state_error(known, commits=commits)
    # `fence` supplies the next epoch, and the decision replaces the abort that `fence` sets.
    return replace(fence(known, new), state=_decision(commits=commits))


def fence(known: Transaction, new: NewProducer) -> Transaction:
    """Return the state that aborts the transaction and raises the producer's epoch.

    The markers carry the new epoch, so partitions then refuse the producer's records of the old epoch.
    """
    producer = known.producer
    return replace(
        known,
        state=State.PREPARE_ABORT,
        producer=Producer(producer.producer_id, min(producer.epoch + 1, EPOCH_MAX)),
        previous=producer,
        next_producer_id=new().producer_id if producer.epoch >= LAST_EPOCH else None,
        raised_epoch=True,
    )


def check_start(known: Transaction, start_ms: int | None) -> None:
    """Raise INVALID_TXN_STATE if an operator means the transaction that began at `start_ms`, and this is another."""
    if start_ms is not None and known.start_ms != start_ms:
        reason = "that transaction has ended, and its producer has gone on: nothing was aborted; look at it again"
        raise RefusedError(ErrorCode.INVALID_TXN_STATE, reason)


def abort(known: Transaction, new: NewProducer) -> Transaction:
    """Abort the ongoing transaction for an operator; returns `known` if the last transaction was aborted already."""
    return fence(known, new) if known.state is State.ONGOING else _repeat(known, commits=False)


def complete(known: Transaction) -> Transaction:
    """Return the state after every partition has committed its marker."""
    assert known.state in ENDING, known
    state = State.COMPLETE_COMMIT if known.state in COMMITTED else State.COMPLETE_ABORT
    return replace(known, state=state, producer=known.next_producer, next_producer_id=None, partitions=frozenset())


def retire(known: Transaction) -> Transaction:
    """Return the state with its epochs used up, which fences all producers. The next one gets a new producer id.

    The lost records of a log may have given out any later epoch. If a new producer got such an epoch again, partitions
    would refuse its batches, or acknowledge and drop them as duplicates of its predecessor's.

    The transaction must not be ending. With a higher epoch, its markers would also end a later transaction (T1).
    """
    assert known.state not in ENDING, known
    return replace(known, producer=Producer(known.producer.producer_id, EPOCH_MAX), previous=None)


def check_current(known: Transaction, producer: Producer) -> None:
    """Raise RefusedError unless this is the id's current producer, and the last transaction is not still ending."""
    _check_producer(known, producer)
    check_not_ending(known)


def check_not_ending(known: Transaction) -> None:
    if known.state in ENDING:
        raise concurrent_error(known)


def concurrent_error(known: Transaction) -> RefusedError:
    return RefusedError(
        ErrorCode.CONCURRENT_TRANSACTIONS,
        f"the last transaction of {known.transactional_id!r} is still ending: try again",
    )


def _check_producer(known: Transaction, producer: Producer) -> None:
    if producer == known.next_producer and producer.epoch <= LAST_EPOCH:
        return
    if producer.producer_id in (known.producer.producer_id, known.next_producer_id) or producer == known.previous:
        raise _fenced_error(known)
    raise RefusedError(
        ErrorCode.INVALID_PRODUCER_ID_MAPPING,
        f"producer_id {producer.producer_id} does not belong to {known.transactional_id!r}: start a new producer",
    )


def _decision(*, commits: bool) -> State:
    return State.PREPARE_COMMIT if commits else State.PREPARE_ABORT


def _repeat(known: Transaction, *, commits: bool) -> Transaction:
    if known.state not in (COMMITTED if commits else ABORTED):
        raise _state_error(known, commits=commits)
    return known


def _state_error(known: Transaction, *, commits: bool) -> RefusedError:
    return RefusedError(
        ErrorCode.INVALID_TXN_STATE,
        f"{known.transactional_id!r} has no transaction to {'commit' if commits else 'abort'}: its state is "
        f"{known.state.label}",
    )


def _fenced_error(known: Transaction) -> RefusedError:
    return RefusedError(
        ErrorCode.PRODUCER_FENCED,
        f"this producer of {known.transactional_id!r} is fenced: a newer one has started, its transaction timed out or "
        "was aborted, or the coordinator's log may have lost records",
    )
