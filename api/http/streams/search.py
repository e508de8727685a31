"""Finds the records that match a `RecordFilter` without parsing all others, and keeps searches from slowing the node.

Uncompressed batches hold keys and values as they are. So one scan of the bytes of many batches shows whether any batch
needs to be parsed. Compressed batches are decompressed first, and large batches in a thread.

At most `AT_ONCE` of a node's searches work at a time. In each turn a search scans one slice of the log, and then
pauses. While the node has other requests to answer, the slices are smaller and the pauses longer. Work on single
batches and records is interrupted by further pauses, according to the time that it takes.
"""

from __future__ import annotations

import asyncio
import struct
from contextlib import contextmanager
from time import thread_time
from typing import TYPE_CHECKING, Final

from aiohttp import web

from api.http.reads.batch_records import RecordRuns, records_in
from metadata.integers import MAX_INT64
from wire.compression import Compression, decompress_stored
from wire.errors import RefusedError
from wire.record_batch import ATTRIBUTES_AT, CODEC_MASK, HEADER_BYTES, LENGTH_END, RecordBatch, iterate_batches

if TYPE_CHECKING:
    from collections.abc import Iterator

    from api.http.reads.leader_reads import Batches
    from api.http.streams.record_filter import RecordFilter
    from wire.records import Record

AT_ONCE: Final = 2
SLICE_BYTES: Final = 384 * 1024
PAUSE_S: Final = 0.001
BUSY_SLICE_BYTES: Final = 64 * 1024
"""The size of a slice on a busy node. It is small because a request that arrives during a slice waits for its end."""
BUSY_PAUSE_S: Final = 0.004
LONGEST_PAUSE_S: Final = 0.015
BUSY_SHARE: Final = 0.2
"""The node counts as busy if work other than searches takes more than this share of the event loop's time."""
BUSY_WINDOW_S: Final = 0.05
"""The window over which the node measures whether work other than searches keeps it busy."""
WORK_S: Final = 0.002
"""After this much CPU time on single batches and records, a search pauses. A busy node uses `BUSY_WORK_S`."""
BUSY_WORK_S: Final = 0.00025
WORK_PAUSE_S: Final = 0.001
BUSY_FACTOR: Final = 6
"""On a busy node, a pause is this many times as long as the work before it, up to `LONGEST_PAUSE_S`.

The pause grows with the work because parsing a single large batch can take milliseconds.
"""
RECORDS_AT_ONCE: Final = 20
RECORD_BYTES_AT_ONCE: Final = 4096
THREAD_BYTES_MIN: Final = 16 * 1024
"""A compressed batch above this size is scanned in a thread, because that takes longer than the switch of threads."""
THREAD_RECORD_BYTES_MIN: Final = 64 * 1024
"""Records of this size are searched in a thread, because that may take milliseconds and would block the loop."""
HEADER_WORK_BYTES: Final = 16
"""The work of searching an empty header, expressed as the number of bytes that cost as much."""
# base_offset batch_length last_offset_delta record_count
_COUNTS: Final = struct.Struct(">qi11xi30xi")


class SearchTurns:
    """Lets the searches of one node take turns and pause, so that they do not delay other requests.

    Work is measured as the CPU time of the event loop's thread.
    """

    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(AT_ONCE)
        self._search_s = 0.0
        """The total CPU time that searches have used."""
        self._paused_at_s = 0.0
        """The value of `_search_s` at the last pause."""
        self._is_busy = False
        self._next_slice_s = 0.0
        self._window_began_s, self._window_others_s = 0.0, 0.0

    @property
    def slice_bytes(self) -> int:
        """How many bytes a search should read for its next turn."""
        return BUSY_SLICE_BYTES if self._is_busy else SLICE_BYTES

    @contextmanager
    def counting(self) -> Iterator[None]:
        """Count the block's CPU time as work of searches, so that searches alone do not make the node look busy."""
        began_s = thread_time()
        try:
            yield
        finally:
            self._search_s += thread_time() - began_s

    async def search(self, data: bytes | memoryview, wanted: RecordFilter) -> list[RecordBatch]:
        """Wait for this search's turn, then return the batches in `data` that may have a matching record."""
        async with self._turns:
            # Other requests get a turn between the read and the scan.
            await asyncio.sleep(0)
            found = await batches_to_parse(data, wanted, self)
            self._paused_at_s = self._search_s
            await asyncio.sleep(self._pause_s())
            self._note_load()
            return found

    async def matches_in(self, batches: Batches, wanted: RecordFilter) -> tuple[RecordRuns, int]:
        """Wait for this search's turn, then parse the batches. Return the matching records and the next offset."""
        async with self._turns:
            with self.counting():
                runs, following = records_in(batches, max_records=MAX_INT64)
            return [(kind, await self._select(records, wanted)) for kind, records in runs], following

    async def select(self, runs: RecordRuns, wanted: RecordFilter) -> RecordRuns:
        """Wait for this search's turn, then return the records in `runs` that match."""
        async with self._turns:
            return [(kind, await self._select(records, wanted)) for kind, records in runs]

    async def _select(self, records: list[Record], wanted: RecordFilter) -> list[Record]:
        found: list[Record] = []
        for some, size_bytes in _portions(records):
            await self.pause_if_due()
            if size_bytes >= THREAD_RECORD_BYTES_MIN:
                found += await asyncio.to_thread(list, filter(wanted.matches, some))
                continue
            with self.counting():
                found += filter(wanted.matches, some)
        return found

    async def pause_if_due(self) -> None:
        """Sleep for a moment if searches have done enough work since the last pause.

        Yielding for one turn of the loop would not be enough, because a request takes several turns and uses threads.
        """
        worked_s = self._search_s - self._paused_at_s
        if worked_s >= (BUSY_WORK_S if self._is_busy else WORK_S):
            self._paused_at_s = self._search_s
            await asyncio.sleep(min(BUSY_FACTOR * worked_s, LONGEST_PAUSE_S) if self._is_busy else WORK_PAUSE_S)

    def _pause_s(self) -> float:
        """Return how long a search must pause after a slice.

        On a busy node the pauses of all searches end at different times, so that no request waits for two slices.
        """
        if not self._is_busy:
            return PAUSE_S
        now_s = asyncio.get_running_loop().time()
        self._next_slice_s = max(self._next_slice_s, now_s) + BUSY_PAUSE_S
        return self._next_slice_s - now_s

    def _note_load(self) -> None:
        """Decide again whether the node is busy with other work, at most once in each `BUSY_WINDOW_S`."""
        now_s, others_s = asyncio.get_running_loop().time(), thread_time() - self._search_s
        if (window_s := now_s - self._window_began_s) >= BUSY_WINDOW_S:
            self._is_busy = others_s - self._window_others_s > BUSY_SHARE * window_s
            self._window_began_s, self._window_others_s = now_s, others_s


SEARCH_TURNS: Final = web.AppKey("search_turns", SearchTurns)


def _portions(records: list[Record]) -> Iterator[tuple[list[Record], int]]:
    """Divide the records into portions that a search tests without a pause. Yield each with its approximate size."""
    start = size_bytes = 0
    for end, (_, _, key, value, headers) in enumerate(records, 1):
        size_bytes += len(key or b"") + len(value or b"")
        for name, content in headers:
            size_bytes += HEADER_WORK_BYTES + len(name) + len(content or b"")
        if end - start == RECORDS_AT_ONCE or size_bytes >= RECORD_BYTES_AT_ONCE or end == len(records):
            yield records[start:end], size_bytes
            start, size_bytes = end, 0


def count_records(batches: Batches) -> int:
    """Count the records in the batches from `start_offset` on, using only the batches' headers.

    The difference of two offsets would not do, because compaction and transactions leave offsets without a record.
    """
    data, count, position = batches.data, 0, 0
    while position < len(data):
        base_offset, length, last_delta, record_count = _COUNTS.unpack_from(data, position)
        count += min(record_count, max(base_offset + last_delta + 1 - batches.start_offset, 0))
        position += LENGTH_END + length
    return count


async def batches_to_parse(data: bytes | memoryview, wanted: RecordFilter, turns: SearchTurns) -> list[RecordBatch]:
    with turns.counting():
        stored = bytes(data)
        if not has_compressed_batch(stored) and not wanted.may_match(stored):
            return []
    found = []
    for batch in iterate_batches(stored):
        await turns.pause_if_due()
        if await _may_match(batch, wanted, turns):
            found.append(batch)
    return found


def has_compressed_batch(stored: bytes) -> bool:
    position, end = 0, len(stored) - HEADER_BYTES
    while position <= end:
        if stored[position + ATTRIBUTES_AT + 1] & CODEC_MASK:
            return True
        position += LENGTH_END + int.from_bytes(stored[position + 8 : position + LENGTH_END])
    return False


async def _may_match(batch: RecordBatch, wanted: RecordFilter, turns: SearchTurns) -> bool:
    with turns.counting():
        data, codec = batch.buffer[HEADER_BYTES:], batch.attributes & CODEC_MASK
        if not codec:
            return wanted.may_match(data)
        if len(data) <= THREAD_BYTES_MIN:
            return _may_match_compressed(codec, bytes(data), wanted)
    return await asyncio.to_thread(_may_match_compressed, codec, bytes(data), wanted)


def _may_match_compressed(codec: int, data: bytes, wanted: RecordFilter) -> bool:
    try:
        return wanted.may_match(decompress_stored(Compression(codec), data))
    except (RefusedError, ValueError):
        # The batch is damaged. It is passed on, so that the stream reports the damage when it parses the batch.
        return True
