"""Finds the records that match a `RecordFilter` without parsing all others, and keeps searches from slowing the node.

Uncompressed batches hold keys and values as they are. So one scan of the bytes of many batches shows whether any batch
needs to be parsed. Compressed batches are decompressed first, and large batches in a thread.

At most `AT_ONCE` of a node's searches work through a backlog at a time, so that they come to an end. A further search
waits a moment, and is then refused. Searches last long, so they work in short steps, and rest between them while other
clients send requests.
"""

from __future__ import annotations

import asyncio
import struct
from functools import partial
from typing import TYPE_CHECKING, Final

from aiohttp import web

from broker.steps import Pace
from runtime.background.client_tasks import pause
from runtime.background.client_threads import in_thread
from runtime.background.slots import Slots
from wire.compression import Compression, decompress_stored
from wire.errors import RefusedError
from wire.record_batch import ATTRIBUTES_AT, CODEC_MASK, HEADER_BYTES, LENGTH_END, RecordBatch, iterate_batches

if TYPE_CHECKING:
    from collections.abc import Iterator

    from api.http.reads.batch_records import RecordRuns
    from api.http.reads.leader_reads import Batches
    from broker.metrics import BrokerCounts
    from broker.search.record_filter import RecordFilter
    from runtime.background.work_queue import WorkQueue
    from wire.records import Record

AT_ONCE: Final = 8
SLICE_BYTES: Final = 128 * 1024
"""How much a search reads and scans between two pauses. A request that arrives meanwhile waits for that."""
STEP_S: Final = 0.00025
"""How long a search works on single batches and records between two pauses."""
REST_S: Final = 0.002
"""While other clients send requests, all searches together do one step in this time.

Yielding for one iteration of the loop would not be enough, because a write takes a dozen iterations.
"""
QUIET_S: Final = 0.02
"""Searches stop resting when no request has come for this long."""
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


class Searches:
    """Limits how many searches of one node work through a backlog, and how much they delay other requests."""

    def __init__(self, queue: WorkQueue, counts: BrokerCounts) -> None:
        self._queue = queue
        self._counts = counts
        self._requests_count = 0
        self._quiet_from_s = self._next_step_s = 0.0
        self.slots = Slots(queue, AT_ONCE, "searches")

    async def pause(self) -> Pace:
        """Pause between two steps of a search, and return the `Pace` of the next step."""
        now_s = asyncio.get_running_loop().time()
        if (requests_count := self._counts.client_requests) != self._requests_count:
            self._requests_count = requests_count
            self._quiet_from_s = now_s + QUIET_S
        # A rest would waste the core while searches wait for a slot, or while the queue divides the core anyway.
        if now_s < self._quiet_from_s and not (self.slots.has_waiters or self._queue.is_in_use):
            self._next_step_s = max(self._next_step_s, now_s) + REST_S
            await asyncio.sleep(self._next_step_s - now_s)
        else:
            await pause()
        return Pace(STEP_S)


SEARCHES: Final = web.AppKey("searches", Searches)


async def select(runs: RecordRuns, wanted: RecordFilter, searches: Searches) -> RecordRuns:
    """Return the records in `runs` that match."""
    pace = Pace(STEP_S)
    selected = []
    for kind, records in runs:
        found: list[Record] = []
        for some, size_bytes in _portions(records):
            pace = await searches.pause() if pace.is_due else pace
            if size_bytes >= THREAD_RECORD_BYTES_MIN:
                found += await in_thread(partial(list, filter(wanted.matches, some)))
            else:
                found += filter(wanted.matches, some)
        selected.append((kind, found))
    return selected


def _portions(records: list[Record]) -> Iterator[tuple[list[Record], int]]:
    """Divide the records into portions that a search tests without a pause. Yield each with its approximate size."""
    start = size_bytes = 0
    for end, (_, _, key, value, headers) in enumerate(records, 1):
        size_bytes += len(key or b"") + len(value or b"")
        for name, content in headers:
            size_bytes += HEADER_WORK_BYTES + len(name) + len(content or b"")
        if end - start == RECORDS_AT_ONCE or size_bytes >= RECORD_BYTES_AT_ONCE or end == len(records):
            yield records[start:end], size_bytes
            start = end
            size_bytes = 0


def count_records(batches: Batches) -> int:
    """Count the records in the batches from `start_offset` on, using only the batches' headers.

    The difference of two offsets would not do, because compaction and transactions leave offsets without a record.
    """
    data = batches.data
    count = 0
    position = 0
    while position < len(data):
        base_offset, length, last_delta, record_count = _COUNTS.unpack_from(data, position)
        count += min(record_count, max(base_offset + last_delta + 1 - batches.start_offset, 0))
        position += LENGTH_END + length
    return count


async def batches_to_parse(data: bytes | memoryview, wanted: RecordFilter, searches: Searches) -> list[RecordBatch]:
    """Return the batches in `data` that may have a matching record."""
    pace = await searches.pause()  # other requests run between the read and the scan
    stored = bytes(data)
    if not has_compressed_batch(stored) and not wanted.may_match(stored):
        return []
    found = []
    for batch in iterate_batches(stored):
        pace = await searches.pause() if pace.is_due else pace
        if await _may_match(batch, wanted):
            found.append(batch)
    return found


def has_compressed_batch(stored: bytes) -> bool:
    position = 0
    end = len(stored) - HEADER_BYTES
    while position <= end:
        if stored[position + ATTRIBUTES_AT + 1] & CODEC_MASK:
            return True
        position += LENGTH_END + int.from_bytes(stored[position + 8 : position + LENGTH_END])
    return False


async def _may_match(batch: RecordBatch, wanted: RecordFilter) -> bool:
    data = batch.buffer[HEADER_BYTES:]
    codec = batch.attributes & CODEC_MASK
    if not codec:
        return wanted.may_match(data)
    if len(data) <= THREAD_BYTES_MIN:
        return _may_match_compressed(codec, bytes(data), wanted)
    return await in_thread(partial(_may_match_compressed, codec, bytes(data), wanted))


def _may_match_compressed(codec: int, data: bytes, wanted: RecordFilter) -> bool:
    try:
        return wanted.may_match(decompress_stored(Compression(codec), data))
    except (RefusedError, ValueError):
        # The batch is damaged. It is passed on, so that the stream reports the damage when it parses the batch.
        return True
