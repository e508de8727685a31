"""The request and the answer of an atomic batch. `AtomicBatchRequest` declares what `AtomicBatch` parses."""

from typing import Annotated, Final

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.atomic.calls import ConsumedOffsets, ConsumedRange
from api.http.protocol import json_guard
from api.http.protocol.answers import Answer
from api.http.protocol.errors import BATCH, ApiError, SchemaDataError, bad_request
from api.http.protocol.fields import OffsetField
from api.http.protocol.query import Query
from api.http.writes.records_v3 import (
    STORED,
    EntryId,
    ProduceBatchResponseSuccessEntry,
    ProduceRequest,
    RecordV3,
    SchemaData,
)
from api.http.writes.request_writes import TIMEOUT_MS_MAX
from broker.appends.transaction_calls import TRANSACTION_TIMEOUT_MS

WriterName = Annotated[str, Meta(min_length=1, max_length=249)]


class AtomicQuery(Query):
    timeout: Annotated[int, Meta(ge=1, le=TIMEOUT_MS_MAX)] = 30_000
    """How long the node tries, in ms."""
    transaction_timeout: Annotated[int, Meta(ge=100, le=TIMEOUT_MS_MAX)] = TRANSACTION_TIMEOUT_MS
    """After so many ms an attempt is aborted, also if the node has died. Readers of its partitions wait meanwhile."""


class AtomicBatchRequestEntry(ProduceRequest, forbid_unknown_fields=True, kw_only=True):
    topic_name: str
    id: EntryId | None = None
    """The client's own name for the record; by default its index."""


class AtomicBatchRequest(Struct, forbid_unknown_fields=True):
    atomic: bool
    """Must be true."""
    entries: list[AtomicBatchRequestEntry]
    """May be empty if there are `offsets`."""
    writer: WriterName | None = None
    """A lasting name of the client, which sends one batch at a time."""
    sequence: OffsetField | None = None
    """With `writer`: higher than that of its last batch. A repeat of the last batch gets the first answer."""
    offsets: ConsumedOffsets | None = None


class AtomicEntry(RecordV3, gc=False, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    topic_name: str
    id: EntryId | None = None


class AtomicBatch(Struct, forbid_unknown_fields=True, omit_defaults=True):
    entries: list[AtomicEntry]
    atomic: bool = False
    writer: WriterName | None = None
    sequence: OffsetField | None = None
    offsets: ConsumedOffsets | None = None


class SchemaAtomicEntry(AtomicEntry, gc=False, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    key: SchemaData | UnsetType | None = UNSET  # type: ignore[assignment]  # until it is encoded
    value: SchemaData | UnsetType | None = UNSET  # type: ignore[assignment]  # as above


class SchemaAtomicBatch(AtomicBatch, forbid_unknown_fields=True, omit_defaults=True):
    entries: list[SchemaAtomicEntry]  # type: ignore[assignment]  # as above


class AtomicBatchResponse(Answer):
    successes: list[ProduceBatchResponseSuccessEntry]
    """One for each entry, in their order."""
    duplicate: bool
    """True if an earlier request with this `writer` and `sequence` has written the records."""
    is_readable: bool
    """False if readers may still have to wait, since an older transaction is open in one of the partitions."""


_decoder: Final = msgspec.json.Decoder(AtomicBatch)
_schema_decoder: Final = msgspec.json.Decoder(SchemaAtomicBatch)


async def parse_batch(body: bytes, *, entries_max: int) -> AtomicBatch:
    """Decode a request, and refuse what is wrong with it in any cluster."""
    try:
        batch = await json_guard.decode_records(_decoder, body, stored=STORED)
    except SchemaDataError:
        batch = await json_guard.decode_records(_schema_decoder, body, stored=STORED)
    if not batch.atomic:
        raise bad_request(
            'this route writes all entries or none: send "atomic":true; for an outcome of each entry use'
            " .../topics/{topic}/records:batch"
        )
    if (batch.writer is None) != (batch.sequence is None):
        raise bad_request("writer and sequence go together: give both, or neither")
    if batch.writer is not None and (not batch.writer.isprintable() or "@" in batch.writer):
        raise bad_request("writer must have printable characters and no @")
    if not batch.entries and batch.offsets is None:
        raise ApiError(422, BATCH, "entries is empty: send at least one record, or offsets")
    if (count := len(batch.entries)) > entries_max:
        raise ApiError(422, BATCH, f"entries has {count} items, at most {entries_max} are allowed: send fewer")
    if batch.offsets is not None:
        _check_ranges(batch.offsets.partitions)
    return batch


def _check_ranges(ranges: list[ConsumedRange]) -> None:
    named = set()
    for index, one in enumerate(ranges):
        if one.end <= one.start:  # the committed offset would not show whether the batch was written
            raise bad_request(
                f"offsets.partitions[{index}] is from {one.start} to {one.end}: to must be higher, the offset after"
                " the last record; leave out a partition of which nothing was read"
            )
        if (one.topic_name, one.partition_id) in named:
            raise bad_request(f"offsets.partitions[{index}] names its partition a second time: name it once")
        named.add((one.topic_name, one.partition_id))
