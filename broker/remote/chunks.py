"""Chunks, which are the downloaded blocks of objects, and the cache that holds them.

A new chunk can't be evicted until it is first read, or until `KEPT_UNREAD_S` has passed. Unread chunks and running
downloads share a budget of memory, which is given out in the order of the requests. So however many readers there are,
each download is used, and each reader gets its turn.
"""

import asyncio
import struct
from array import array
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator
from typing import Final
from uuid import UUID

from archive import objects
from archive.manifests import Entry
from archive.objects import ObjectHead
from broker.remote.budget import ByteSemaphore
from wire.record_batch import HEADER_BYTES, LENGTH_END, Buffer

CACHE_BYTES: Final = 32 << 20
UNREAD_BYTES: Final = 20 << 20
KEPT_UNREAD_S: Final = 1.0
OVERHEAD_BYTES: Final = 4096
_PREFIX: Final = struct.Struct(">qi11xi")  # base offset, length, last offset delta

Source = tuple[UUID, int, int]
"""A topic id, a partition and a leader epoch. Within one epoch an offset keeps its record, so chunks stay valid."""


class Chunk:
    """One downloaded block: the batches for the offsets [base_offset, end_offset), except batches without records."""

    __slots__ = (
        "aborts", "ahead", "base_offset", "data", "end_offset", "ends", "following", "following_costs",
        "object_end_offset", "positions", "size_bytes", "source",
    )  # fmt: skip

    def __init__(
        self, source: Source, head: ObjectHead, index: int, data: Buffer, *, ahead: int, later: Iterable[Entry] = ()
    ) -> None:
        """Make the chunk for block number `index` of the object, from the block's `data`.

        `index` may be `len(head.blocks)`. The chunk then stands for the offsets without records at the object's end.
        `later` are some of the objects that follow, in order.
        """
        blocks = head.blocks
        self.source = source
        self.base_offset = blocks[index - 1].end_offset if index else head.base_offset
        self.end_offset = blocks[index].end_offset if index < len(blocks) else head.end_offset
        self.object_end_offset = head.end_offset
        offsets, costs = zip(*_chunks_after(head, index, later), strict=True)
        self.following = array("q", offsets)
        """The offsets at which the following chunks begin, also in later objects."""
        self.following_costs = array("q", costs)
        """The memory that each of the following chunks needs."""
        self.aborts = tuple(
            abort
            for abort in head.aborts
            if abort.marker_offset >= self.base_offset and abort.first_offset < self.end_offset
        )
        self.ahead = ahead
        """How many chunks to download in advance when a reader reaches the end of this chunk."""
        self.size_bytes = cost_of(head, index)
        self.positions = array("I", [0])
        """For each batch, the position at which it begins in `data`."""
        self.ends = array("q")
        """For each batch, the offset after its last record."""
        self.data = self._index(data)

    def _index(self, data: Buffer) -> bytes:
        """Fill `positions` and `ends`, and return a copy of `data` without the batches that have no records."""
        at = 0
        empty = []
        while at < len(data):
            base_offset, length, last_offset_delta = _PREFIX.unpack_from(data, at)
            if LENGTH_END + length > HEADER_BYTES:
                self.positions.append(self.positions[-1] + LENGTH_END + length)
                self.ends.append(base_offset + last_offset_delta + 1)
            else:
                empty.append(at)
            at += LENGTH_END + length
        starts = [0, *(position + HEADER_BYTES for position in empty)]
        # Joining views copies the data even if no batch is left out. If the downloaded bytes were kept instead, the
        # heap of each downloading thread would keep as much memory as the whole cache.
        view = memoryview(data)
        return b"".join(view[start:end] for start, end in zip(starts, [*empty, len(data)], strict=True))

    def batches(
        self, offset: int, *, max_bytes: int, upper_offset: int, enough_offset: int, at_least_one: bool
    ) -> tuple[memoryview, int]:
        """Return the batches from the batch that holds `offset` on, and the offset to read next.

        The limits work as in a read of a log. No further batch is added once the batches reach `enough_offset`.
        """
        positions = self.positions
        ends = self.ends
        first = bisect_right(ends, offset)
        fitting = max(bisect_right(positions, positions[first] + max_bytes) - 1, first + at_least_one)
        end = max(first, min(fitting, bisect_right(ends, upper_offset), bisect_left(ends, enough_offset) + 1))
        data = memoryview(self.data)[positions[first] : positions[end]]
        if end == len(ends):
            return data, max(offset, min(self.end_offset, upper_offset))
        return data, ends[end - 1] if end > first else offset


def cost_of(head: ObjectHead, index: int) -> int:
    """Return the approximate memory in bytes of the chunk for block number `index` of an object."""
    return OVERHEAD_BYTES + (head.blocks[index].size_bytes if index < len(head.blocks) else 0)


def is_small(entry: Entry) -> bool:
    """Return whether the object has at most one block, so that it is downloaded whole."""
    return entry.size_bytes <= objects.BLOCK_BYTES


def _chunks_after(head: ObjectHead, index: int, later: Iterable[Entry]) -> Iterator[tuple[int, int]]:
    """Yield the first offset and the cost of each chunk after block number `index`, as far as these are known.

    Only its head says where the blocks of a large object begin, so the first block of such an object comes last.
    """
    for at, block in enumerate(head.blocks[index:], index + 1):
        if block.end_offset < head.end_offset:
            yield block.end_offset, cost_of(head, at)
    offset = head.end_offset
    for entry in later:
        if not is_small(entry):
            break
        yield offset, OVERHEAD_BYTES + entry.size_bytes
        offset = entry.end_offset
    yield offset, OVERHEAD_BYTES + objects.BLOCK_BYTES


class ChunkCache:
    def __init__(self) -> None:
        self.budget = ByteSemaphore(UNREAD_BYTES)
        """The memory for running downloads and unread chunks.

        A download takes its chunk's cost before it begins. After `add`, it is the cache that gives the cost back.
        """
        self._by_source: dict[Source, list[Chunk]] = {}
        """The chunks in the order of their offsets. They never overlap, because `find` looks at only one of them."""
        self._unread: dict[Chunk, asyncio.TimerHandle] = {}
        self._begun: dict[Chunk, None] = {}
        self._finished: dict[Chunk, None] = {}
        """The chunks that were read to their end.

        They are evicted before the partly read chunks in `_begun`. Both dicts are in the order of the chunks' last
        reads.
        """
        self._read_bytes = 0

    def find(self, source: Source, offset: int) -> Chunk | None:
        chunks = self._by_source.get(source, ())
        at = bisect_right(chunks, offset, key=_base_offset)
        return chunks[at - 1] if at and offset < chunks[at - 1].end_offset else None

    def add(self, chunk: Chunk) -> None:
        """Add a downloaded chunk, so that `find` has an answer for each of its offsets.

        A repair can store the same records again in blocks with other borders. The new chunk then replaces the cached
        chunks that it overlaps. If it were dropped instead, its reader would download it again for ever (R4).
        """
        cached = self.find(chunk.source, chunk.base_offset)
        if cached is not None and cached.end_offset >= chunk.end_offset:
            self.budget.give_back(chunk.size_bytes)
            return
        chunks = self._by_source.get(chunk.source, [])
        first = bisect_left(chunks, (cached or chunk).base_offset, key=_base_offset)
        for overlapped in chunks[first : bisect_left(chunks, chunk.end_offset, key=_base_offset)]:
            self.on_read(overlapped)  # returns the cost of an unread chunk to the budget
            self._remove(overlapped)
        insort(self._by_source.setdefault(chunk.source, []), chunk, key=_base_offset)
        self._unread[chunk] = asyncio.get_running_loop().call_later(KEPT_UNREAD_S, self.on_read, chunk)
        self._evict()

    def on_read(self, chunk: Chunk, *, is_finished: bool = False) -> None:
        """Note a read of the chunk. After the first read, its cost returns to the budget and it may be evicted."""
        self._begun.pop(chunk, None)
        self._finished.pop(chunk, None)
        (self._finished if is_finished else self._begun)[chunk] = None
        if (timer := self._unread.pop(chunk, None)) is not None:
            timer.cancel()
            self._read_bytes += chunk.size_bytes
            self.budget.give_back(chunk.size_bytes)

    def _evict(self) -> None:
        while self._read_bytes and self._read_bytes + self.budget.taken_bytes > CACHE_BYTES:
            self._remove(next(iter(self._finished or self._begun)))

    def _remove(self, chunk: Chunk) -> None:
        """Remove a chunk that has been read."""
        del (self._finished if chunk in self._finished else self._begun)[chunk]
        self._read_bytes -= chunk.size_bytes
        chunks = self._by_source[chunk.source]
        del chunks[bisect_left(chunks, chunk.base_offset, key=_base_offset)]
        if not chunks:
            del self._by_source[chunk.source]


def _base_offset(chunk: Chunk) -> int:
    return chunk.base_offset
