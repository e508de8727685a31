"""The format of an object: a file with a head, followed by the batches of a range of a partition's offsets.

The batches are byte for byte as in the log. The head lists all aborted transactions that overlap the range, so that a
reader of committed records needs no other object. The head also divides the batches into blocks of about 1 MiB, each
with a CRC, so that a reader can download and check a part of the object.
"""

import struct
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple
from uuid import UUID

from crc32c import crc32c
from msgspec import Struct
from msgspec.structs import astuple

from archive.frames import damaged_file, decode_frame, encode_frame
from wire.record_batch import LENGTH_END, Buffer

OBJECT_BYTES: Final = 16 << 20
"""The size at which a writer ends an object. An object with a single larger batch exceeds it."""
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
    """A part of an object that consists of whole batches. `position` is in bytes from the end of the object's head."""

    base_offset: int
    end_offset: int
    position: int
    size_bytes: int
    newest_ms: int
    crc: int


class ObjectHead(Struct, frozen=True, kw_only=True):
    """The index at the start of an object, which lists the object's blocks and aborted transactions.

    The object covers all offsets [base_offset, end_offset), including offsets whose records compaction has removed. So
    it may have no batch at all, and its first batch may begin below `base_offset`.
    """

    topic_id: UUID
    partition: int
    base_offset: int
    end_offset: int
    last_leader_epoch: int
    """The leader epoch of the last batch, or -1 if the object has no batch."""
    blocks: tuple[Block, ...]
    aborts: tuple[Abort, ...]

    @property
    def size_bytes(self) -> int:
        """The total size of the object's batches, without the head."""
        return self.blocks[-1].position + self.blocks[-1].size_bytes if self.blocks else 0

    @property
    def newest_ms(self) -> int:
        return max((block.newest_ms for block in self.blocks), default=NO_TIMESTAMP)

    def block_index(self, offset: int) -> int:
        """Return the index of the first block that ends after `offset`, or `len(blocks)` if no block does."""
        return bisect_right(self.blocks, offset, key=lambda block: block.end_offset)

    def aborted_transactions(self, offset: int, end_offset: int) -> tuple[tuple[int, int], ...]:
        """Return (producer id, first offset) of each aborted transaction that overlaps [offset, end_offset).

        This is the form in which the answer to a fetch lists them.
        """
        return tuple(
            (abort.producer_id, abort.first_offset)
            for abort in self.aborts
            if abort.marker_offset >= offset and abort.first_offset < end_offset
        )


class ArchiveObject(NamedTuple):
    """An object in memory. `data` is its whole file, whose first `head_bytes` bytes are the encoded `head`."""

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
) -> ArchiveObject:
    """Build the object for the offsets [base_offset, end_offset) from pieces of a log.

    Each of the `parts` has whole batches whose CRCs were checked. `aborts` are as `PartitionLog.aborted_ranges` returns
    them. Call this function in a thread, because it visits every batch.
    """
    blocks: list[Block] = []
    first_offset = next_offset = last_leader_epoch = -1
    position = size_bytes = crc = 0
    newest_ms = NO_TIMESTAMP
    for part in [memoryview(buffer) for buffer in parts]:
        # A block may span several parts. `summed` is the position in this part up to which the CRC is computed.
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
                position += size_bytes
                summed = at
                size_bytes = 0
                crc = 0
                newest_ms = NO_TIMESTAMP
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
    return ArchiveObject(head, len(frame), b"".join((frame, *parts)))


def shorten_object(whole: ArchiveObject, start_offset: int) -> ArchiveObject:
    """Return the object from `start_offset` on. The batch with that offset stays whole. Call this in a thread."""
    head = whole.head
    batches = whole.batches
    at = 0
    while at < len(batches):
        offset, length, _, last_offset_delta, _ = _BATCH.unpack_from(batches, at)
        if offset + last_offset_delta >= start_offset:
            break
        at += LENGTH_END + length
    return build_object(
        [batches[at:]],
        topic_id=head.topic_id,
        partition=head.partition,
        base_offset=start_offset,
        end_offset=head.end_offset,
        aborts=[astuple(abort) for abort in head.aborts if abort.marker_offset >= start_offset],
    )


def is_part_at(whole: ArchiveObject, position: int, part: ArchiveObject) -> bool:
    """Return whether `part` is byte for byte the object that `whole` would give for the offsets of `part`.

    `position` is where these offsets begin in the batches of `whole`. Equal CRCs would not prove that an erased value
    is gone. Call this in a thread.
    """
    head = part.head
    batches = bytes(whole.batches[position : position + head.size_bytes])
    ends_with_hole = not head.blocks or head.blocks[-1].end_offset < head.end_offset  # `whole` may have a batch there
    if ends_with_hole or not batches.startswith(part.batches):  # `==` is slow for a memoryview
        return False
    aborts = (abort for abort in whole.head.aborts if abort.marker_offset >= head.base_offset)
    return head.aborts == tuple(abort for abort in aborts if abort.first_offset < head.end_offset)


def decode_head(data: Buffer, *, label: str) -> ObjectHead:
    """Return the object's head at the start of `data`. Raises DamagedFileError or NewerFormatError."""
    return decode_frame(_KIND, ObjectHead, data, label=label)[0]


def decode_object(data: Buffer, *, label: str) -> ArchiveObject:
    """Decode an object's whole file and check all its CRCs. Raises DamagedFileError or NewerFormatError."""
    decoded = ArchiveObject(*decode_frame(_KIND, ObjectHead, data, label=label), data)
    check_blocks(decoded.head.blocks, decoded.batches, label=label)
    return decoded


def check_blocks(blocks: Sequence[Block], data: Buffer, *, label: str) -> None:
    """Raise DamagedFileError unless `data` has exactly the size and the CRCs of these consecutive blocks."""
    view = memoryview(data)
    expected_bytes = sum(block.size_bytes for block in blocks)
    if len(view) != expected_bytes:
        raise damaged_file(label, f"it has {len(view)} bytes of batches, not {expected_bytes}")
    for block in blocks:
        at = block.position - blocks[0].position
        if crc32c(view[at : at + block.size_bytes]) != block.crc:
            raise damaged_file(
                label, f"the CRC of the offsets {block.base_offset} to {block.end_offset - 1} does not match"
            )
