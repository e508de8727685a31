"""The transaction of a Produce with a transactional id: one question to its coordinator for all new partitions."""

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
    """The producer of the first batch; None unless that is a transactional one."""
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
        """Begin the verification; returns None if the transaction is open in all partitions already."""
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
        """Whether the batch is a transactional one; raises RefusedError if it is, and may not be appended now."""
        if (producer := transactional_producer(records)) is None:
            return False
        if producer != self._producer:
            raise RefusedError(
                ErrorCode.INVALID_PRODUCER_ID_MAPPING,
                "all transactional batches of a request must have the producer id and epoch of its transactional id",
            )
        self._context.node.participant.first_sequences.check(
            replica, producer, RecordBatch(records, 0).base_sequence, raises_epochs=self._version >= ADDS_SINCE
        )
        try:
            check_verified(replica, producer, self._verifications)
        except RefusedError as refused:
            raise RefusedError(self._code_for_client(refused.code), refused.message) from None
        return True

    def _code_for_client(self, code: ErrorCode) -> ErrorCode:
        """Return a code that the client knows. It retries NOT_ENOUGH_REPLICAS, but not a coordinator's codes."""
        if code is ErrorCode.CONCURRENT_TRANSACTIONS and self._version >= ADDS_SINCE:
            return code
        if code is ErrorCode.TRANSACTION_ABORTABLE and self._version < ABORTABLE_SINCE:
            return ErrorCode.INVALID_TXN_STATE
        return ErrorCode.NOT_ENOUGH_REPLICAS if code in RETRIABLE else code
