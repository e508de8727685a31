"""The work of searches: find the records that a `RecordFilter` wants, without parsing all others.

The stored bytes of uncompressed batches hold keys and values as they are, so one search through many batches decides
whether any needs a look. Compressed batches are decompressed first, large ones in a thread. Of a node's searches,
`AT_ONCE` work at a time, in turns of one slice. Each pauses after its slice. While the node has requests to answer,
slices are smaller and pauses longer. Work on single batches and records is divided further, by its time.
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
"""A request that arrives during a slice waits for its end."""
BUSY_PAUSE_S: Final = 0.004
LONGEST_PAUSE_S: Final = 0.015
BUSY_SHARE: Final = 0.2
BUSY_WINDOW_S: Final = 0.05
"""The window over which the node measures whether work other than searches keeps it busy."""
WORK_S: Final = 0.002
"""After so much work on single batches and records, a search pauses."""
BUSY_WORK_S: Final = 0.00025
WORK_PAUSE_S: Final = 0.001
BUSY_FACTOR: Final = 6
"""On a busy node the pause is so many times the work: to parse a large batch takes milliseconds."""
RECORDS_AT_ONCE: Final = 20
RECORD_BYTES_AT_ONCE: Final = 4096
THREAD_BYTES_MIN: Final = 16 * 1024
"""From here on decompression takes longer than the way to a thread and back."""
THREAD_RECORD_BYTES_MIN: Final = 64 * 1024
"""A larger record is searched in a thread: that may take milliseconds, and a thread lets the loop run meanwhile."""
HEADER_WORK_BYTES: Final = 16
"""An empty header is as much work as so many bytes."""
# base_offset batch_length last_offset_delta record_count
_COUNTS: Final = struct.Struct(">qi11xi30xi")


class SearchTurns:
    """The searches of one node. Work is measured as CPU time of the loop's thread."""

    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(AT_ONCE)
        self._search_s = 0.0
        self._paused_at_s = 0.0
        """What `_search_s` was at the last pause."""
        self._is_busy = False
        self._next_slice_s = 0.0
        self._window_began_s, self._window_others_s = 0.0, 0.0

    @property
    def slice_bytes(self) -> int:
        """How much a search reads for its next turn."""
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
        """Return the batches of `data` that may hold a match, when it is this search's turn."""
        async with self._turns:
            await asyncio.sleep(0)  # other requests come between the read and the search
            found = await batches_to_parse(data, wanted, self)
            self._paused_at_s = self._search_s
            await asyncio.sleep(self._pause_s())
            self._note_load()
            return found

    async def matches_in(self, batches: Batches, wanted: RecordFilter) -> tuple[RecordRuns, int]:
        """As `records_in`, with only the records that match, when it is this search's turn."""
        async with self._turns:
            with self.counting():
                runs, following = records_in(batches, max_records=MAX_INT64)
            return [(kind, await self._select(records, wanted)) for kind, records in runs], following

    async def select(self, runs: RecordRuns, wanted: RecordFilter) -> RecordRuns:
        """Return the records that match, when it is this search's turn."""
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
        """Pause after enough work. One turn of the loop is too short: requests take several, and use threads."""
        worked_s = self._search_s - self._paused_at_s
        if worked_s >= (BUSY_WORK_S if self._is_busy else WORK_S):
            self._paused_at_s = self._search_s
            await asyncio.sleep(min(BUSY_FACTOR * worked_s, LONGEST_PAUSE_S) if self._is_busy else WORK_PAUSE_S)

    def _pause_s(self) -> float:
        """Return the pause after a slice.

        On a busy node searches take turns, so that no request waits for two slices.
        """
        if not self._is_busy:
            return PAUSE_S
        now_s = asyncio.get_running_loop().time()
        self._next_slice_s = max(self._next_slice_s, now_s) + BUSY_PAUSE_S
        return self._next_slice_s - now_s

    def _note_load(self) -> None:
        now_s, others_s = asyncio.get_running_loop().time(), thread_time() - self._search_s
        if (window_s := now_s - self._window_began_s) >= BUSY_WINDOW_S:
            self._is_busy = others_s - self._window_others_s > BUSY_SHARE * window_s
            self._window_began_s, self._window_others_s = now_s, others_s


SEARCH_TURNS: Final = web.AppKey("search_turns", SearchTurns)


def _portions(records: list[Record]) -> Iterator[tuple[list[Record], int]]:
    """Yield as many records as a search looks at without a pause, and about their bytes."""
    start = size_bytes = 0
    for end, (_, _, key, value, headers) in enumerate(records, 1):
        size_bytes += len(key or b"") + len(value or b"")
        for name, content in headers:
            size_bytes += HEADER_WORK_BYTES + len(name) + len(content or b"")
        if end - start == RECORDS_AT_ONCE or size_bytes >= RECORD_BYTES_AT_ONCE or end == len(records):
            yield records[start:end], size_bytes
            start, size_bytes = end, 0


def count_records(batches: Batches) -> int:
    """Return how many records a read has; offsets are no measure, since compaction and transactions leave gaps."""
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
        return True  # it is damaged, which the stream reports when it parses the batch
