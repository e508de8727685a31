"""The receipt of an atomic batch, from which the answer can be built again when the request is repeated.

If the batch has a `writer`, its receipt is stored as MessagePack with the decision to commit (T2). The receipt's size
grows with the number of partitions, not with the number of entries. A later release may add fields at its end.
"""

import hashlib
from typing import Final, NamedTuple

import msgspec
from msgspec import Struct

from api.http.atomic.bodies import AtomicBatch
from api.http.atomic.plan import Partitioning, entries_by_partition
from api.http.protocol.errors import STALE_SEQUENCE, ApiError
from api.http.protocol.fields import date_time
from api.http.routing.context import Context
from api.http.writes.records_v3 import ProduceBatchResponseSuccessEntry, data_receipt, fields_of
from broker.appends.transaction_calls import Placement

DIGEST_BYTES: Final = 16


class BatchIdentity(NamedTuple):
    """The sequence of a writer's batch and a digest of its content. A repeat of the batch has the same values."""

    sequence: int
    digest: bytes


class Receipt(Struct, frozen=True, array_like=True):
    identity: BatchIdentity | None
    time_ms: int
    partitionings: list[Partitioning]
    placements: list[Placement]
    """Where the records were appended in each partition, in the order that `entries_by_partition` returns."""


def identity_of(batch: AtomicBatch) -> BatchIdentity | None:
    """Return what identifies a repeat of this batch, or None if the batch has no writer.

    The digest covers neither the layout of the JSON nor the consumer instance, so a repeat may differ in these.
    """
    if batch.sequence is None:
        return None
    destinations = [(entry.topic_name, entry.named_partition) for entry in batch.entries]
    offsets = batch.offsets and (batch.offsets.consumer_group_id, batch.offsets.partitions)
    content = msgspec.msgpack.encode((destinations, fields_of(batch.entries, -1), offsets))
    return BatchIdentity(batch.sequence, hashlib.sha256(content).digest()[:DIGEST_BYTES])


def find_repeat(stored: bytes, identity: BatchIdentity | None) -> Receipt | None:
    """Return the writer's stored receipt if it belongs to this batch, or None if this batch is new.

    Raise 409 if the batch's sequence is below the stored sequence, or is the same but with other content.
    """
    if identity is None or not stored:
        return None
    receipt = msgspec.msgpack.decode(stored, type=Receipt)
    if receipt.identity is None or identity.sequence > (last := receipt.identity.sequence):
        return None
    if identity == receipt.identity:
        return receipt
    wrong = "was used for other content" if identity.sequence == last else f"is below its last one, {last}"
    message = f"sequence {identity.sequence} of this writer {wrong}: give a new batch a sequence above {last}"
    raise ApiError(409, STALE_SEQUENCE, message, details={"sequence": last})


def successes_of(context: Context, batch: AtomicBatch, receipt: Receipt) -> list[ProduceBatchResponseSuccessEntry]:
    """Return the partition, offset and timestamp of each entry for the answer, in the order of the entries."""
    records = fields_of(batch.entries, receipt.time_ms)
    shares = entries_by_partition(batch.entries, records, receipt.partitionings)
    found = {}
    for ((topic, partition), indexes), placement in zip(shares.items(), receipt.placements, strict=True):
        for offset, index in enumerate(indexes, placement.base_offset):
            entry = batch.entries[index]
            key, value, _, own_ms = records[index]
            time_ms = own_ms if placement.append_time_ms < 0 else placement.append_time_ms
            found[index] = ProduceBatchResponseSuccessEntry(
                id=entry.id or str(index),
                error_code=200,
                cluster_id=context.node.cluster_id,
                topic_name=topic,
                partition_id=partition,
                offset=offset,
                timestamp=date_time(time_ms) if context.settings.receipts_have_date_times else time_ms,
                key=data_receipt(entry.key, key),
                value=data_receipt(entry.value, value),
            )
    return [found[index] for index in range(len(records))]
