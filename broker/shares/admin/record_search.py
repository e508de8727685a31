"""Finds the record of a schedule, or the dead letter of a job, by its headers. It changes nothing.

The time index says where to begin. Nodes write such records without compression, so a search for bytes rules out
nearly all batches, and only the others are parsed.
"""

from contextlib import suppress
from typing import Final

from broker.replication.fetched import visible_batches
from broker.replication.replica import Replica
from broker.shares.calls import SearchPage, SearchRecords
from broker.steps import Pace
from kraft_log.core.queues.ref_texts import value_digest
from logstore.log_answers import DamagedRangeError
from logstore.log_config import TimestampType
from metadata.deciding.clock_comparison import APART_MS_MAX
from wire.errors import RefusedError
from wire.record_batch import CODEC_MASK, RecordBatch
from wire.records import TooManyHeadersError, encode_headers

PAGE_BYTES: Final = 2**20


async def search_records(replica: Replica, call: SearchRecords) -> SearchPage:
    """Return the next page of the search. Raises RefusedError unless the replica leads, and can read its log."""
    first = max(call.offset, replica.earliest_offset)
    end = call.end_offset
    may_have_lost = False
    if end is None:
        end = replica.latest_offset(committed_only=False)
        has_own_times = replica.log.config.message_timestamp_type is TimestampType.LOG_APPEND_TIME
        since_ms = call.since_ms - (APART_MS_MAX if has_own_times else 0)
        first = max(first, await _offset_at(replica, since_ms, end))
        may_have_lost = first == replica.earliest_offset > 0
        if call.until_ms is not None and first < end:
            end = min(end, await _offset_at(replica, call.until_ms, end))
    if first >= end:
        return SearchPage([], first, end, may_have_lost)
    try:
        fetched = await replica.fetch(first, max_bytes=PAGE_BYTES)
    except DamagedRangeError as damaged:
        return SearchPage([], damaged.next_offset, end, may_have_lost=True)
    encoded = [encode_headers([header])[1:] for header in call.headers]  # without the number of headers
    matches = []
    pace = Pace()
    for batch in visible_batches(fetched):
        if not batch.attributes & CODEC_MASK and all(map(bytes(batch.buffer).__contains__, encoded)):
            matches += await _matches_in(batch, call.headers, pace)
        await pace.pause_if_due()
    return SearchPage(matches, fetched.slice.next_offset, end, may_have_lost)


async def _offset_at(replica: Replica, timestamp_ms: int, end_offset: int) -> int:
    found = await replica.find_timestamp(max(0, timestamp_ms))
    return end_offset if found is None else found.offset


async def _matches_in(batch: RecordBatch, headers: list[tuple[str, bytes]], pace: Pace) -> list[tuple[int, str]]:
    matches = []
    with suppress(RefusedError, TooManyHeadersError):  # no node has written such a batch
        for records in batch.record_runs(batch.base_offset):
            for record in records:
                if all(header in record.headers for header in headers):
                    matches.append((record.offset, value_digest(record.value)))  # noqa: PERF401 - it may raise later
            await pace.pause_if_due()
    return matches
