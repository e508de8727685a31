"""Encodes the records of `__transaction_state` in Kafka's format, so that Kafka's tools can read the topic.

The formats are Kafka's TransactionLogKey version 0 and TransactionLogValue version 1. Tagged fields from 10,000 on hold
what Kafka does not store: topic ids, the previous epoch, and the receipt of an atomic batch. Kafka's tools skip these
fields. Invalid bytes raise DecodeError.
"""

from typing import Annotated, ClassVar, Final
from uuid import UUID

from broker.coordination.effects import LogRecord
from broker.coordination.versioned import decode_versioned, encode_versioned
from broker.producer import Producer
from broker.transactions.transaction import State, Transaction, TransactionPartition
from wire.codec import DecodeError
from wire.schema import NEVER, NO_UUID, Int8, Int16, Int32, Int64, Message, Versions, empty, since, tag

KEY_VERSION: Final = 0
VALUE_VERSION: Final = 1
RAISES_EPOCH_SINCE: Final = 2
"""The level of `transaction.version` from which each transaction raises the producer's epoch (KIP-890)."""
NONE: Final = -1


class TransactionLogKey(Message, frozen=True):
    wire_versions: ClassVar = Versions(0, 0, flexible_from=NEVER)

    transactional_id: str = ""


class TopicPartitions(Message, frozen=True):
    topic: str = ""
    partition_ids: list[Int32] = empty()
    topic_id: Annotated[UUID, since(1), tag(10_000)] = NO_UUID


class TransactionLogValue(Message, frozen=True):
    wire_versions: ClassVar = Versions(0, 1, flexible_from=1)

    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    transaction_timeout_ms: Int32 = 0
    transaction_status: Int8 = 0
    transaction_partitions: list[TopicPartitions] | None = None
    transaction_last_update_timestamp_ms: Int64 = 0
    transaction_start_timestamp_ms: Int64 = 0
    previous_producer_id: Annotated[Int64, since(1), tag(0)] = NONE
    next_producer_id: Annotated[Int64, since(1), tag(1)] = NONE
    client_transaction_version: Annotated[Int16, since(1), tag(2)] = 0
    previous_producer_epoch: Annotated[Int16, since(1), tag(10_000)] = NONE
    receipt: Annotated[bytes, since(1), tag(10_001)] = b""


def transaction_record(transaction: Transaction) -> LogRecord:
    """Return the log record that stores the state of a transactional id. For the state Dead it is a tombstone."""
    key = encode_versioned(TransactionLogKey(transaction.transactional_id), KEY_VERSION)
    if transaction.state is State.DEAD:
        return LogRecord(key, None)
    topics: dict[tuple[str, UUID], list[int]] = {}
    for partition in sorted(transaction.partitions):
        topics.setdefault((partition.topic, partition.topic_id), []).append(partition.partition)
    previous = transaction.previous or Producer(NONE, NONE)
    value = TransactionLogValue(
        producer_id=transaction.producer.producer_id,
        producer_epoch=transaction.producer.epoch,
        transaction_timeout_ms=transaction.timeout_ms,
        transaction_status=transaction.state,
        transaction_partitions=[TopicPartitions(name, ids, topic_id) for (name, topic_id), ids in topics.items()],
        transaction_last_update_timestamp_ms=transaction.update_ms,
        transaction_start_timestamp_ms=transaction.start_ms,
        previous_producer_id=previous.producer_id,
        next_producer_id=NONE if transaction.next_producer_id is None else transaction.next_producer_id,
        client_transaction_version=RAISES_EPOCH_SINCE if transaction.raised_epoch else 0,
        previous_producer_epoch=previous.epoch,
        receipt=transaction.receipt,
    )
    return LogRecord(key, encode_versioned(value, VALUE_VERSION))


def read_transaction(key: bytes, data: bytes) -> Transaction:
    """Decode the state of a transactional id from a record that is not a tombstone. Raises DecodeError."""
    value = decode_versioned(TransactionLogValue, data)
    if not State.EMPTY <= value.transaction_status < State.DEAD:
        raise DecodeError(f"a transaction has the unknown state {value.transaction_status}")
    previous = Producer(value.previous_producer_id, value.previous_producer_epoch)
    return Transaction(
        transactional_id=decode_versioned(TransactionLogKey, key).transactional_id,
        producer=Producer(value.producer_id, value.producer_epoch),
        timeout_ms=value.transaction_timeout_ms,
        state=State(value.transaction_status),
        partitions=frozenset(
            TransactionPartition(topic.topic, partition, topic.topic_id)
            for topic in value.transaction_partitions or ()
            for partition in topic.partition_ids
        ),
        previous=None if previous.producer_id == NONE else previous,
        next_producer_id=None if value.next_producer_id == NONE else value.next_producer_id,
        raised_epoch=value.client_transaction_version >= RAISES_EPOCH_SINCE,
        start_ms=value.transaction_start_timestamp_ms,
        update_ms=value.transaction_last_update_timestamp_ms,
        receipt=value.receipt,
    )
