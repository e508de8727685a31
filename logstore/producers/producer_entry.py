"""What a log remembers of one producer, packed into the same bytes that a snapshot file has for that producer.

Packed entries take half the memory of objects, and the garbage collector does not visit them. Writing a snapshot only
joins them, and loading a snapshot only splits them apart, so both are quick enough for the node's loop.

An entry consists of a head, the batches, oldest first, and the coordinators' writes if there were any.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from wire.markers import NO_COORDINATOR_EPOCH
from wire.record_batch import SEQUENCE_MAX

if TYPE_CHECKING:
    from collections.abc import Iterator

    from wire.record_batch import RecordBatch

BATCHES_REMEMBERED: Final = 5
"""How many of a producer's last batches are remembered.

This is the most requests that an idempotent client may have in flight (max.in.flight.requests.per.connection).
"""
RUN_MAX: Final = SEQUENCE_MAX // 2
UNKNOWN_RUN: Final = -1
UNPLACED: Final = -1

_HEAD: Final = struct.Struct(">qhiB")  # producer_id epoch run batch_count
_BATCH: Final = struct.Struct(">iiqqq")
_WRITES: Final = struct.Struct(">iqqq")
_HEAD_BYTES: Final = 15
_BATCH_BYTES: Final = 32
_COUNT_AT: Final = 14


@dataclass(slots=True)
class ProducedBatch:
    """A batch of an idempotent producer in the log; `timestamp_ms` is its greatest timestamp."""

    base_sequence: int
    last_sequence: int
    base_offset: int
    last_offset: int
    timestamp_ms: int


class CoordinatorWrites(NamedTuple):
    """The last writes that coordinators made in a producer's name: markers, and a group's offsets in a transaction.

    `coordinator_epoch` and `marker_offset` belong to the last marker. `last_offset` and `timestamp_ms` belong to the
    last write of either kind.
    """

    coordinator_epoch: int
    marker_offset: int
    last_offset: int
    timestamp_ms: int


NO_WRITES: Final = CoordinatorWrites(NO_COORDINATOR_EPOCH, UNPLACED, UNPLACED, -1)


class ProducerEntry:
    """Reads a packed entry: the producer's newest epoch, and its last batches in that epoch.

    There are no batches if only coordinators have written in that epoch.

    `run` is the number of consecutive sequences, ending with the newest, that are known to be in the log. It is at most
    half of all sequences, because sequences wrap around. UNKNOWN_RUN means that the log may have forgotten batches of
    this epoch, so that any sequence may come next.
    """

    __slots__ = ("batch_count", "batches_end", "epoch", "next_sequence", "packed", "run")

    def __init__(self, packed: bytes) -> None:
        head = _HEAD.unpack_from(packed)
        self.packed = packed
        self.epoch: int = head[1]
        self.run: int = head[2]
        self.batch_count: int = head[3]
        self.batches_end = end = _HEAD_BYTES + self.batch_count * _BATCH_BYTES
        last_sequence: int = _BATCH.unpack_from(packed, end - _BATCH_BYTES)[1] if self.batch_count else -1
        self.next_sequence = (last_sequence + 1) & SEQUENCE_MAX

    @property
    def batches(self) -> tuple[ProducedBatch, ...]:
        """The remembered batches, oldest first."""
        return tuple(
            ProducedBatch(*fields) for fields in _BATCH.iter_unpack(self.packed[_HEAD_BYTES : self.batches_end])
        )

    @property
    def last_batch_offset(self) -> int:
        """The last offset of the producer's own newest batch, or UNPLACED if it has no batch in the log."""
        if not self.batch_count:
            return UNPLACED
        offset: int = _BATCH.unpack_from(self.packed, self.batches_end - _BATCH_BYTES)[3]
        return offset

    @property
    def coordinated(self) -> CoordinatorWrites:
        if len(self.packed) == self.batches_end:
            return NO_WRITES
        return CoordinatorWrites(*_WRITES.unpack_from(self.packed, self.batches_end))

    @property
    def last_timestamp_ms(self) -> int:
        writes = self.coordinated
        if last_offset_of(self.packed) == writes.last_offset:
            return writes.timestamp_ms
        timestamp_ms: int = _BATCH.unpack_from(self.packed, self.batches_end - _BATCH_BYTES)[4]
        return timestamp_ms

    def names_offset(self, offset: int) -> bool:
        """Return whether a remembered batch ends at `offset`, or the last marker is there."""
        batches = _BATCH.iter_unpack(self.packed[_HEAD_BYTES : self.batches_end])
        return offset in [batch[3] for batch in batches] or offset == self.coordinated.marker_offset

    def duplicate_of(self, batch: RecordBatch) -> ProducedBatch | None:
        """Return the remembered batch that has the same first and last sequence as `batch`, or None."""
        sequences = batch.base_sequence, batch.last_sequence
        return next((known for known in self.batches if (known.base_sequence, known.last_sequence) == sequences), None)

    def has_written(self, batch: RecordBatch) -> bool:
        """Return whether `batch` was certainly written, but before the batches that are still remembered.

        That is so if all its sequences are within `run`, and older than those of the remembered batches.
        """
        # Sequences wrap around, so they are compared by their distance back from the next sequence.
        first_back = (self.next_sequence - batch.base_sequence) & SEQUENCE_MAX
        last_back = (self.next_sequence - batch.last_sequence) & SEQUENCE_MAX
        remembered = (self.next_sequence - self.batches[0].base_sequence) & SEQUENCE_MAX
        return remembered < last_back <= first_back <= self.run


def pack_after_batch(producer_id: int, known: ProducerEntry | None, epoch: int, batch: ProducedBatch) -> bytes:
    """Return a producer's entry after `batch` was appended. `known` is the entry before, or None for a new producer."""
    run = ((batch.last_sequence - batch.base_sequence) & SEQUENCE_MAX) + 1
    count = 0
    earlier = b""
    writes = b""
    if known is not None:
        end = known.batches_end
        writes = known.packed[end:]
        if known.epoch == epoch and known.batch_count:
            count = known.batch_count if known.batch_count < BATCHES_REMEMBERED else BATCHES_REMEMBERED - 1
            earlier = known.packed[end - count * _BATCH_BYTES : end]
            if batch.base_sequence == known.next_sequence:
                run += known.run
    head = _HEAD.pack(producer_id, epoch, min(run, RUN_MAX), count + 1)
    last = _BATCH.pack(
        batch.base_sequence, batch.last_sequence, batch.base_offset, batch.last_offset, batch.timestamp_ms
    )
    return head + earlier + last + writes


def pack_after_writes(
    producer_id: int, known: ProducerEntry | None, epoch: int, writes: CoordinatorWrites, *, may_be_forgotten: bool
) -> bytes:
    """Return a producer's entry after a coordinator has written in its name."""
    if known is not None and known.epoch == epoch:
        return known.packed[: known.batches_end] + _WRITES.pack(*writes)
    run = UNKNOWN_RUN if known is None and may_be_forgotten else 0
    return _HEAD.pack(producer_id, epoch, run, 0) + _WRITES.pack(*writes)


def last_offset_of(packed: bytes) -> int:
    """Return the offset of the last write by the producer or in its name."""
    end = _HEAD_BYTES + packed[_COUNT_AT] * _BATCH_BYTES
    own: int = _BATCH.unpack_from(packed, end - _BATCH_BYTES)[3] if end > _HEAD_BYTES else UNPLACED
    return max(own, int(_WRITES.unpack_from(packed, end)[2])) if len(packed) > end else own


def can_shrink(packed: bytes) -> bool:
    return packed[_COUNT_AT] > 1


def shrink(packed: bytes) -> bytes:
    """Return the entry with only its last batch. Its `run` still proves that the other batches were written."""
    return packed[:_COUNT_AT] + b"\x01" + packed[_HEAD_BYTES + (packed[_COUNT_AT] - 1) * _BATCH_BYTES :]


def append_entries(data: bytearray, entries: Iterator[bytes], *, has_writes: bool) -> None:
    """Append the entries to a snapshot. If that `has_writes` of coordinators, every entry must have them."""
    none = _WRITES.pack(*NO_WRITES)
    # No other thread runs during a join, so each join is short.
    while part := list(islice(entries, 2000)):
        if has_writes:
            part = [
                entry if len(entry) > _HEAD_BYTES + entry[_COUNT_AT] * _BATCH_BYTES else entry + none for entry in part
            ]
        data.extend(b"".join(part))


def split_entries(data: bytes, at: int, count: int, *, has_writes: bool) -> tuple[dict[int, bytes], int]:
    """Return `count` entries of a snapshot by producer id, and the position after them. Raises struct.error."""
    entries: dict[int, bytes] = {}
    fixed_bytes = _HEAD_BYTES + (_WRITES.size if has_writes else 0)
    read_head = _HEAD.unpack_from
    for _ in range(count):
        head = read_head(data, at)
        batch_count: int = head[3]
        if not batch_count and not has_writes:
            raise struct.error("a producer has no batch")
        end = at + fixed_bytes + batch_count * _BATCH_BYTES
        entries[head[0]] = data[at:end]
        at = end
    if at > len(data):
        raise struct.error("the last producer is incomplete")
    return entries, at
