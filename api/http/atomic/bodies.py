"""The request and the answer of an atomic batch.

The body has two types: `AtomicBatchRequest` describes it in the OpenAPI document, and `AtomicBatch` parses it.
"""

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
    """How long the node keeps trying to commit the batch, in ms."""
    transaction_timeout: Annotated[int, Meta(ge=100, le=TIMEOUT_MS_MAX)] = TRANSACTION_TIMEOUT_MS
    """After how many ms one attempt's transaction is aborted, even if the node has died.

    While the transaction is open, readers of committed records wait in its partitions. The default is five times as
    long while a node is overloaded.
    """


class AtomicBatchRequestEntry(ProduceRequest, forbid_unknown_fields=True, kw_only=True):
    topic_name: str
    id: EntryId | None = None
    """A name that the client gives the entry, and that the response repeats. The default is the entry's index."""


class AtomicBatchRequest(Struct, forbid_unknown_fields=True):
    atomic: bool
    """Confirms that all entries are to be written or none. Must be true."""
    entries: list[AtomicBatchRequestEntry]
    """The records to write. The list may be empty if the request has `offsets` or `writer`.

    An empty batch of a writer uses up its `sequence`, so that no other batch with that number can be written later.
    """
    writer: WriterName | None = None
    """A name that the client keeps across restarts, so that the cluster can recognize a retried batch.

    A writer must send one batch at a time.
    """
    sequence: OffsetField | None = None
    """The number of this batch, required with `writer`. It must be higher than the number of the writer's last batch.

    A retry of the last batch, with the same number, writes nothing and gets the first response again.
    """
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

    @property
    def is_empty(self) -> bool:
        """Whether the batch has neither records nor offsets, so that it only uses up a writer's sequence."""
        return not self.entries and self.offsets is None


class SchemaAtomicEntry(AtomicEntry, gc=False, forbid_unknown_fields=True, omit_defaults=True, kw_only=True):
    key: SchemaData | UnsetType | None = UNSET  # type: ignore[assignment]  # until it is encoded
    value: SchemaData | UnsetType | None = UNSET  # type: ignore[assignment]  # as above


class SchemaAtomicBatch(AtomicBatch, forbid_unknown_fields=True, omit_defaults=True):
    """An atomic batch with keys or values that schemas must encode, which the faster `AtomicBatch` can't parse."""

    entries: list[SchemaAtomicEntry]  # type: ignore[assignment]  # as above


class AtomicBatchResponse(Answer):
    successes: list[ProduceBatchResponseSuccessEntry]
    """Where each entry was written, in the order of the request's entries."""
    duplicate: bool
    """True if an earlier request with this `writer` and `sequence` has written the records."""
    is_readable: bool
    """Whether readers of committed records can see the batch already.

    If false, they may have to wait for an older transaction that is open in one of the partitions.
    """


_decoder: Final = msgspec.json.Decoder(AtomicBatch)
_schema_decoder: Final = msgspec.json.Decoder(SchemaAtomicBatch)


async def parse_batch(body: bytes, *, entries_max: int) -> AtomicBatch:
    """Decode the body of an atomic batch, and raise ApiError for any mistake that shows without the metadata."""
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
    if batch.is_empty and batch.writer is None:
        raise ApiError(422, BATCH, "entries is empty: send at least one record, or offsets")
    if (count := len(batch.entries)) > entries_max:
        raise ApiError(422, BATCH, f"entries has {count} items, at most {entries_max} are allowed: send fewer")
    if batch.offsets is not None:
        _check_ranges(batch.offsets.partitions)
    return batch


def _check_ranges(ranges: list[ConsumedRange]) -> None:
    named = set()
    for index, consumed in enumerate(ranges):
        if consumed.end <= consumed.start:  # the committed offset would not show whether the batch was written
            raise bad_request(
                f"offsets.partitions[{index}] is from {consumed.start} to {consumed.end}: to must be higher,"
                " the offset after the last record; leave out a partition of which nothing was read"
            )
        if (consumed.topic_name, consumed.partition_id) in named:
            raise bad_request(f"offsets.partitions[{index}] names its partition a second time: name it once")
        named.add((consumed.topic_name, consumed.partition_id))
