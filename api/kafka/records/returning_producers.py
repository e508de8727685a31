"""Lets an idempotent producer go on after its topic was restored, or deleted and created again (decision 0008).

The new log does not know the producer, whose sequence is above 0 by then. librdkafka takes OUT_OF_ORDER_SEQUENCE_NUMBER
as fatal, so the producer is asked to repeat the batch instead. Invariant (S1): the log takes only the lowest sequence
that it has refused, so no batch overtakes another.
"""

from contextlib import suppress
from typing import Final

from api.kafka.records.produced_transaction import ADDS_SINCE
from broker.errors import OutcomeUnknownError
from broker.replication.replica import Replica
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import read_header
from wire.schema import Buffer

REPEATED_AFTER: Final = frozenset(
    {
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
    }
)
"""The refusals after which the batch comes again. The first of them is not passed on to an invited producer."""


def invite_retry(
    error: RefusedError | OutcomeUnknownError, replica: Replica | None, records: Buffer | None, version: int
) -> RefusedError | OutcomeUnknownError:
    """Note a refused batch of a producer that the log does not know, and return the error that the client gets.

    A batch that will be repeated for another reason is noted too, because the batches behind it must not be invited.
    """
    if replica is None or replica.log.is_closed:
        return error
    if not isinstance(error, RefusedError) or error.code not in REPEATED_AFTER:
        return error
    with suppress(RefusedError):  # the batch has no readable header, or the disk can't read the producers
        batch = read_header(records or b"")
        # From this version on, every transaction begins with sequence 0. So the log would lack a part of it (T1).
        if batch is None or batch.producer_id < 0 or (batch.is_transactional and version >= ADDS_SINCE):
            return error
        if replica.log.known_producers().invite(batch) and error.code is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
            # The code is NOT_ENOUGH_REPLICAS because every client retries after it.
            return RefusedError(
                ErrorCode.NOT_ENOUGH_REPLICAS,
                f"{replica.name} has no earlier batch of producer_id {batch.producer_id}, as after a restore. Nothing "
                f"was written: send base_sequence {batch.base_sequence} again, after any unanswered batch before it",
            )
    return error
