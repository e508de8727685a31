"""Converts the records of `__transaction_state` to JSON, for reads with `format=decoded`."""

from typing import Any, Final

import msgspec

from broker.coordination.versioned import decode_versioned
from broker.transactions.records import TransactionLogKey, read_transaction
from broker.transactions.transaction import NO_TIME, Transaction
from wire.codec import DecodeError
from wire.record_batch import Record

_encode: Final = msgspec.json.Encoder().encode


def decode_transaction_record(record: Record) -> Record:
    """Return the record with its key and value converted to JSON, or unchanged if Kraft can't decode it."""
    if record.key is None:
        return record
    try:
        name = decode_versioned(TransactionLogKey, record.key).transactional_id
        value = None if record.value is None else _encode(_state(read_transaction(record.key, record.value)))
    except DecodeError:
        return record
    return record._replace(key=_encode({"transactional_id": name}), value=value)


def _state(transaction: Transaction) -> dict[str, Any]:
    return {
        "state": transaction.state.label,
        "producer_id": transaction.producer.producer_id,
        "producer_epoch": transaction.producer.epoch,
        "timeout_ms": transaction.timeout_ms,
        "partitions": [{"topic": one.topic, "partition": one.partition} for one in sorted(transaction.partitions)],
        "start_timestamp_ms": None if transaction.start_ms == NO_TIME else transaction.start_ms,
        "update_timestamp_ms": transaction.update_ms,
    }
