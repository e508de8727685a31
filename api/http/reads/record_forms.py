"""Chooses how keys and values are written for a reader: in which `format`, and truncated to which length."""

from functools import partial
from typing import Annotated, Any, Final, Literal, TypeAlias

import msgspec
from msgspec import Meta

from api.http.protocol.errors import bad_request
from api.http.protocol.media import COLUMNS
from api.http.reads.record_rendering import (
    FORMATS,
    DecodedForm,
    FetchedData,
    Form,
    FramedBytes,
    as_auto,
    with_schema_of,
)
from broker.coordination.versioned import decode_versioned
from broker.groups.host import OFFSETS_TOPIC
from broker.transactions.host import TRANSACTIONS_TOPIC
from broker.transactions.records import TransactionLogKey, read_transaction
from broker.transactions.transaction import NO_TIME, Transaction
from metadata.integers import MAX_INT32
from wire.codec import DecodeError
from wire.record_batch import Record

ReadFormat: TypeAlias = Literal["auto", "string", "json", "binary", "decoded", "schema"]
ValueBytesField = Annotated[int, Meta(ge=1, le=MAX_INT32)]
CHARACTER_BYTES_MAX: Final = 4
"""The most bytes that one character takes in UTF-8."""
_encode: Final = msgspec.json.Encoder().encode


def _decode_group_record(record: Record) -> Record:
    from api.http.reads.group_records import decode_group_record  # noqa: PLC0415 - it imports all kinds of groups

    return decode_group_record(record)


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
        "partitions": [
            {"topic": partition.topic, "partition": partition.partition} for partition in sorted(transaction.partitions)
        ],
        "start_timestamp_ms": None if transaction.start_ms == NO_TIME else transaction.start_ms,
        "update_timestamp_ms": transaction.update_ms,
    }


_DECODERS: Final = {OFFSETS_TOPIC: _decode_group_record, TRANSACTIONS_TOPIC: decode_transaction_record}


def check_fits_columns(name: str | None, value_bytes_max: int | None = None) -> None:
    """Raise ApiError (400) if a request for columns has a parameter that only JSON can follow."""
    if name not in (None, "auto", "binary", "schema") or value_bytes_max is not None:
        raise bad_request(
            f"Accept: {COLUMNS} returns whole keys and values as bytes: leave out max_value_bytes, and any format but "
            "schema"
        )


def form_for(topic: str, name: ReadFormat, value_bytes_max: int | None) -> Form:
    """Return the function that writes this topic's keys and values in the format `name`.

    The function truncates them to `value_bytes_max`, unless it decodes an internal topic. For a topic that is not such
    an internal topic, `decoded` means the same as `auto`.
    """
    if name == "decoded":
        if topic in _DECODERS:
            return DecodedForm(_DECODERS[topic])
        form: Form = as_auto
    else:
        form = FORMATS[name]
    if value_bytes_max is None:
        return form
    if name == "json":
        raise bad_request("max_value_bytes can't be combined with format=json, because a cut value is not JSON")
    return partial(_truncated, form, value_bytes_max)


def _truncated(form: Form, bytes_max: int, content: bytes, offset: int) -> FetchedData:
    if len(content) <= bytes_max:
        return form(content, offset)
    found = form(whole_characters(content[:bytes_max]), offset)
    found.size = len(content)
    return with_schema_of(content, found) if isinstance(content, FramedBytes) else found


def whole_characters(text: bytes) -> bytes:
    """Remove an incomplete UTF-8 character from the end of `text`, so that a truncated text stays valid."""
    for length in range(1, min(CHARACTER_BYTES_MAX, len(text) + 1)):
        byte = text[-length]
        if byte & 0xC0 != 0x80:
            # This is not a continuation byte, so it begins a character and says how long that character is.
            if byte < 0x80:
                wanted = 1
            elif byte < 0xE0:
                wanted = 2
            elif byte < 0xF0:
                wanted = 3
            else:
                wanted = 4
            return text if wanted <= length else text[:-length]
    return text
