"""An object: the batches of a range of a partition's offsets, byte for byte as in the log, after a head.

The head has all aborted transactions that overlap the range, so a reader of committed records needs no other object.
It divides the batches into blocks of about 1 MiB, each with a CRC, so a reader can download and check a part.
"""

import struct
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple
from uuid import UUID

from crc32c import crc32c
from msgspec import Struct

from archive.frames import damaged_file, decode_frame, encode_frame
from wire.record_batch import LENGTH_END, Buffer

OBJECT_BYTES: Final = 16 << 20
"""A writer ends an object at this size; a single batch may be larger."""
BLOCK_BYTES: Final = 1 << 20
NO_TIMESTAMP: Final = -1

_KIND: Final = b"KRob"
_BATCH: Final = struct.Struct(">qii7xi8xq")  # base offset, length, leader epoch, last offset delta, newest time


class Abort(Struct, frozen=True, array_like=True, gc=False):
    """An aborted transaction. Its first record and its marker may be in other objects."""

    producer_id: int
    first_offset: int
    marker_offset: int


class Block(Struct, frozen=True, array_like=True, gc=False):
    """Whole batches. `position` counts from the end of the head."""

    base_offset: int
    end_offset: int
    position: int
    size_bytes: int
    newest_ms: int
    crc: int


class ObjectHead(Struct, frozen=True, kw_only=True):
    """The object stands for the offsets [base_offset, end_offset), also for those that compaction has removed.

    So it may have no batch at all, and its first batch may begin below `base_offset`.
    """

    topic_id: UUID
    partition: int
    base_offset: int
    end_offset: int
    last_leader_epoch: int
    """Of the last batch; -1 without one."""
    blocks: tuple[Block, ...]
    aborts: tuple[Abort, ...]

    @property
    def size_bytes(self) -> int:
        """Of the batches."""
        return self.blocks[-1].position + self.blocks[-1].size_bytes if self.blocks else 0

    @property
    def newest_ms(self) -> int:
        return max((block.newest_ms for block in self.blocks), default=NO_TIMESTAMP)

    def block_index(self, offset: int) -> int:
        """The first block with a batch that ends after `offset`; `len(blocks)` if only a hole follows."""
        return bisect_right(self.blocks, offset, key=lambda block: block.end_offset)

    def aborted_transactions(self, offset: int, end_offset: int) -> tuple[tuple[int, int], ...]:
        """(producer id, first offset) of those that overlap [offset, end_offset), as a fetch answers."""
        return tuple(
            (abort.producer_id, abort.first_offset)
            for abort in self.aborts
            if abort.marker_offset >= offset and abort.first_offset < end_offset
        )


class StoredObject(NamedTuple):
    """An object's whole file in `data`, which begins with `head_bytes` of head."""

    head: ObjectHead
    head_bytes: int
    data: Buffer

    @property
    def batches(self) -> memoryview:
        return memoryview(self.data)[self.head_bytes :]


def build_object(
    parts: Sequence[Buffer],
    *,
    topic_id: UUID,
    partition: int,
    base_offset: int,
    end_offset: int,
    aborts: Iterable[tuple[int, int, int]],
) -> StoredObject:
    """Each part has whole batches whose CRCs were checked; `aborts` are as `PartitionLog.aborted_ranges` returns them.

    It visits every batch: call it in a thread.
    """
    blocks: list[Block] = []
    first_offset = next_offset = last_leader_epoch = -1
    position = size_bytes = crc = 0
    newest_ms = NO_TIMESTAMP
    for part in [memoryview(one) for one in parts]:
        at = summed = 0
        while at < len(part):
            offset, length, last_leader_epoch, last_offset_delta, timestamp_ms = _BATCH.unpack_from(part, at)
            assert offset >= next_offset, f"the batch at offset {offset} follows one that ends at {next_offset} (R2)"
            assert length > 0, f"the batch at offset {offset} has the length {length}"
            if not size_bytes:
                first_offset = offset
            next_offset = offset + last_offset_delta + 1
            newest_ms = max(newest_ms, timestamp_ms)
            at += LENGTH_END + length
            size_bytes += LENGTH_END + length
            if size_bytes >= BLOCK_BYTES:
                crc = crc32c(part[summed:at], crc)
                blocks.append(Block(first_offset, next_offset, position, size_bytes, newest_ms, crc))
                position, summed, size_bytes, crc, newest_ms = position + size_bytes, at, 0, 0, NO_TIMESTAMP
        assert at == len(part), "a part ends within a batch"
        crc = crc32c(part[summed:], crc)
    if size_bytes:
        blocks.append(Block(first_offset, next_offset, position, size_bytes, newest_ms, crc))
    assert max(base_offset, next_offset) <= end_offset, f"the batches end at {next_offset}, not by {end_offset}"
    head = ObjectHead(
        topic_id=topic_id,
        partition=partition,
        base_offset=base_offset,
        end_offset=end_offset,
        last_leader_epoch=last_leader_epoch,
        blocks=tuple(blocks),
        aborts=tuple(Abort(*abort) for abort in aborts),
    )
    frame = encode_frame(_KIND, head)
    return StoredObject(head, len(frame), b"".join((frame, *parts)))


def decode_head(data: Buffer, *, place: str) -> ObjectHead:
    """The head at the start of `data`; raises as `decode_frame`."""
    return decode_frame(_KIND, ObjectHead, data, place=place)[0]


def decode_object(data: Buffer, *, place: str) -> StoredObject:
    """Check every byte of a whole file; raises as `decode_frame`."""
    stored = StoredObject(*decode_frame(_KIND, ObjectHead, data, place=place), data)
    check_blocks(stored.head.blocks, stored.batches, place=place)
    return stored


def check_blocks(blocks: Sequence[Block], data: Buffer, *, place: str) -> None:
    """Raise DamagedFileError unless `data` is exactly these blocks, which follow each other."""
    view, expected_bytes = memoryview(data), sum(block.size_bytes for block in blocks)
    if len(view) != expected_bytes:
        raise damaged_file(place, f"it has {len(view)} bytes of batches, not {expected_bytes}")
    for block in blocks:
        at = block.position - blocks[0].position
        if crc32c(view[at : at + block.size_bytes]) != block.crc:
            raise damaged_file(
                place, f"the CRC of the offsets {block.base_offset} to {block.end_offset - 1} does not match"
            )
