"""Verifies that the batches of a transactional Produce belong to an open transaction.

A single call to the transaction's coordinator covers all partitions in whose logs the transaction is not open yet.
"""

import asyncio
from contextlib import suppress
from typing import Final

from api.kafka.context import KafkaContext
from broker.producer import Producer
from broker.replication.replica import Replica
from broker.transactions.host import RETRIABLE
from broker.transactions.transaction import HTTP_ID_PREFIX
from broker.transactions.verification import Verification, check_verified
from wire.errors import ErrorCode, RefusedError
from wire.messages.produce import ProduceRequest
from wire.record_batch import RecordBatch, read_header
from wire.schema import Buffer

ABORTABLE_SINCE: Final = 11
ADDS_SINCE: Final = 12


def transactional_producer(records: Buffer | None) -> Producer | None:
    """Return the producer id and epoch of the first batch, or None unless it is a readable transactional batch."""
    try:
        batch = read_header(records or b"")
    except RefusedError:
        return None
    return Producer(batch.producer_id, batch.producer_epoch) if batch is not None and batch.is_transactional else None


class ProducedTransaction:
    def __init__(self, context: KafkaContext, transactional_id: str, version: int) -> None:
        self._context = context
        self._transactional_id = transactional_id
        self._version = version
        self._producer: Producer | None = None
        self._verifications: dict[Replica, Verification] = {}

    def verify(self, request: ProduceRequest) -> asyncio.Future[None] | None:
        """Ask the coordinator about the partitions that are new to the transaction, and return a future for that call.

        Return None if there is nothing to ask, as when the transaction is already open in all partitions.
        """
        # These ids belong to the nodes. `_producer` stays None, so `admits` refuses every transactional batch.
        if self._transactional_id.startswith(HTTP_ID_PREFIX):
            return None
        replicas = []
        for topic_data in request.topic_data:
            for data in topic_data.partition_data:
                producer = transactional_producer(data.records)
                self._producer = self._producer or producer
                if producer is None or producer != self._producer:
                    continue
                with suppress(RefusedError):  # the append reports it
                    topic = self._context.led.topic(topic_data.name or topic_data.topic_id)
                    replica = topic.replica(data.index)
                    if replica.is_leader and not topic.is_internal and not replica.log.has_open_transaction(*producer):
                        replicas.append(replica)
        return asyncio.ensure_future(self._ask(self._producer, replicas)) if self._producer and replicas else None

    async def _ask(self, producer: Producer, replicas: list[Replica]) -> None:
        self._verifications = await self._context.node.participant.verify(
            self._transactional_id, producer, replicas, adds=self._version >= ADDS_SINCE
        )

    def admits(self, replica: Replica, records: Buffer) -> bool:
        """Return True for a transactional batch that may be appended, and False for a batch that is not transactional.

        Raise RefusedError for a transactional batch that may not be appended.
        """
        if (producer := transactional_producer(records)) is None:
            return False
        if producer != self._producer:
            raise RefusedError(
                ErrorCode.INVALID_PRODUCER_ID_MAPPING,
                "all transactional batches of a request must have the producer id and epoch of its transactional id",
            )
        verification = self._verifications.get(replica)
        # A fenced producer must learn that at once. The check of its order would only make it retry.
        if verification is None or not verification.is_fenced:
            self._context.node.participant.first_sequences.check(
                replica, producer, RecordBatch(records, 0).base_sequence, raises_epochs=self._version >= ADDS_SINCE
            )
        try:
            check_verified(replica, producer, self._verifications)
        except RefusedError as refused:
            raise RefusedError(self._code_for_client(refused.code), refused.message) from None
        return True

    def _code_for_client(self, code: ErrorCode) -> ErrorCode:
        """Translate the error of a verification into a code that the client's version of Produce can handle.

        A coordinator's retriable errors become NOT_ENOUGH_REPLICAS, because a producer would not retry the original
        codes.
        """
        if code is ErrorCode.CONCURRENT_TRANSACTIONS and self._version >= ADDS_SINCE:
            return code
        if code is ErrorCode.TRANSACTION_ABORTABLE and self._version < ABORTABLE_SINCE:
            return ErrorCode.INVALID_TXN_STATE
        return ErrorCode.NOT_ENOUGH_REPLICAS if code in RETRIABLE else code
