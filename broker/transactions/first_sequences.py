"""Keeps a producer's later batches from overtaking the first batch of its transaction in a partition.

A leader refuses the first batch if it cannot verify the transaction, and may then succeed with the second. If the log
may have forgotten the producer, it accepts that second batch with any sequence. librdkafka takes this as an
acknowledgement of both, and commits without the first one (T1). Any other log answers OUT_OF_ORDER_SEQUENCE_NUMBER, at
which librdkafka gives up the transaction. Kafka's VerificationStateEntry has the same purpose.
"""

from collections import OrderedDict
from typing import Final, NamedTuple
from uuid import UUID

from broker.clock import Clock
from broker.producer import Producer
from broker.replication.replica import Replica
from wire.errors import ErrorCode, RefusedError

LIFETIME_MS: Final = 60_000
"""How long a sequence is remembered: by then all batches that were in flight behind a refused one have arrived."""
REMEMBERED_MAX: Final = 100_000

_Key = tuple[UUID, int, int]
"""Topic id, partition and producer id."""


class _First(NamedTuple):
    epoch: int
    sequence: int
    seen_ms: float


class FirstSequences:
    """The sequence with which a producer has tried to begin its transaction in a partition."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._first: OrderedDict[_Key, _First] = OrderedDict()
        """Oldest first."""

    def check(self, replica: Replica, producer: Producer, sequence: int, *, raises_epochs: bool) -> None:
        """Raise RefusedError if the batch would overtake the first one. Call it before any other check of the batch.

        `raises_epochs`: each transaction of the producer begins with sequence 0 (KIP-890).
        """
        if replica.log.has_open_transaction(*producer):
            return
        state = replica.log.known_producers()
        accepts_any = state.accepts_any_sequence(*producer)
        if raises_epochs:
            if accepts_any and sequence > 0:
                raise _overtaking_error(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, sequence, 0)
            return
        now_ms, key = self._clock.monotonic_ms(), (*replica.key, producer.producer_id)
        self._forget_old(now_ms)
        is_due = not accepts_any and state.expects(*producer, sequence)
        first = self._first.get(key)
        if not is_due and first is not None and first.epoch == producer.epoch and first.sequence < sequence:
            raise _overtaking_error(ErrorCode.NOT_ENOUGH_REPLICAS, sequence, first.sequence)  # every client retries it
        if is_due or accepts_any:
            self._first[key] = _First(producer.epoch, sequence, now_ms)
            self._first.move_to_end(key)

    def on_marker(self, replica: Replica, producer_id: int) -> None:
        self._first.pop((*replica.key, producer_id), None)

    def _forget_old(self, now_ms: float) -> None:
        known = self._first
        while known and (len(known) >= REMEMBERED_MAX or now_ms - next(iter(known.values())).seen_ms > LIFETIME_MS):
            known.popitem(last=False)


def _overtaking_error(code: ErrorCode, sequence: int, first_sequence: int) -> RefusedError:
    return RefusedError(
        code, f"base_sequence {sequence} was not written, since the log lacks {first_sequence}: send them in order"
    )
