"""Keeps a producer's later batches from overtaking the first batch of its transaction in a partition.

A leader refuses the first batch if it cannot verify the transaction, and the verification may then succeed for the
second batch. What follows depends on the log. A log that may have forgotten the producer accepts the second batch with
any sequence. librdkafka takes this as an acknowledgement of both batches, and commits without the first batch (T1). Any
other log answers OUT_OF_ORDER_SEQUENCE_NUMBER, at which librdkafka gives up the transaction. Kafka's
VerificationStateEntry has the same purpose as this module.
"""

from collections import OrderedDict
from typing import Final, NamedTuple
from uuid import UUID

from broker.clock import Clock
from broker.producer import Producer
from broker.replication.replica import Replica
from wire.errors import ErrorCode, RefusedError

LIFETIME_MS: Final = 60_000
"""How long a sequence is remembered. By then all batches that were in flight behind a refused batch have arrived."""
REMEMBERED_MAX: Final = 100_000

_Key = tuple[UUID, int, int]
"""Identifies one producer in one partition: the topic id, the partition and the producer id."""


class _First(NamedTuple):
    epoch: int
    sequence: int
    seen_ms: float


class FirstSequences:
    """Remembers the sequence with which each producer has tried to begin its transaction in a partition."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._first: OrderedDict[_Key, _First] = OrderedDict()
        """The first sequence of each producer in each partition. The entries that were seen longest ago come first."""

    def check(self, replica: Replica, producer: Producer, sequence: int, *, raises_epochs: bool) -> None:
        """Raise RefusedError if a batch would overtake the first batch of its transaction in this partition.

        Call this before any other check of the batch, so that a first batch is noted even if it is then refused.
        `raises_epochs` says that each transaction of the producer has a new epoch, and so begins with sequence 0
        (KIP-890).
        """
        if replica.log.has_open_transaction(*producer):
            return
        state = replica.log.known_producers()
        accepts_any = state.accepts_any_sequence(*producer)
        if raises_epochs:
            if accepts_any and sequence > 0:
                raise _overtaking_error(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, sequence, 0)
            return
        # A log without batches of the producer lets it begin with any batch that it repeats (`ProducerState.invite`).
        accepts_any = accepts_any or state.lacks_batches_of(*producer)
        now_ms, key = self._clock.monotonic_ms(), (*replica.key, producer.producer_id)
        self._forget_old(now_ms)
        is_due = not accepts_any and state.expects(*producer, sequence)
        first = self._first.get(key)
        if not is_due and first is not None and first.epoch == producer.epoch and first.sequence < sequence:
            # The code is NOT_ENOUGH_REPLICAS because every client retries after it.
            raise _overtaking_error(ErrorCode.NOT_ENOUGH_REPLICAS, sequence, first.sequence)
        if is_due or accepts_any:
            self._first[key] = _First(producer.epoch, sequence, now_ms)
            self._first.move_to_end(key)

    def on_marker(self, replica: Replica, producer_id: int) -> None:
        """Forget the producer's first sequence in this partition, because a marker has ended its transaction."""
        self._first.pop((*replica.key, producer_id), None)

    def _forget_old(self, now_ms: float) -> None:
        known = self._first
        while known and (len(known) >= REMEMBERED_MAX or now_ms - next(iter(known.values())).seen_ms > LIFETIME_MS):
            known.popitem(last=False)


def _overtaking_error(code: ErrorCode, sequence: int, first_sequence: int) -> RefusedError:
    return RefusedError(
        code, f"base_sequence {sequence} was not written, since the log lacks {first_sequence}: send them in order"
    )
