"""Lets a restore or a mirror go on past batches whose records are malformed.

A source may have stored such a batch unread. The leader here refuses it, because it would stop consumers and
compaction. The copy then leaves it out, so its offsets become a hole, and names it (R5, M1).
"""

import asyncio
from collections.abc import Callable
from typing import Final

from cli.client.http_client import RequestFailure
from cli.copying.partition_routes import PartitionWriter
from wire.record_batch import RecordBatch, iterate_batches
from wire.record_check import malformed_reason

BAD_REQUEST: Final = 400


async def append_well_formed(
    writer: PartitionWriter, expected_offset: int, batches: bytearray, warn: Callable[[str], None]
) -> tuple[int, int]:
    """As `writer.append`; returns the log's end, and how many records were left out.

    The records are read here only after a refusal, so a sound copy does not pay for the check twice.
    """
    try:
        return await writer.append(expected_offset, batches), 0
    except RequestFailure as failure:
        if failure.status != BAD_REQUEST:
            raise
        checked = await asyncio.to_thread(_check_each, bytes(batches))
        if not any(reason for _, reason in checked):
            raise
    for batch, reason in checked:
        if reason is not None:
            warn(f"offsets {batch.base_offset} to {batch.last_offset} are left out, since they are malformed: {reason}")
    if kept := bytearray().join(batch.buffer for batch, reason in checked if reason is None):
        expected_offset = await writer.append(expected_offset, kept)
    end_offset = checked[-1][0].next_offset
    if expected_offset < end_offset:
        await writer.end_at(expected_offset, end_offset)
    return end_offset, sum(batch.record_count for batch, reason in checked if reason is not None)


def _check_each(batches: bytes) -> list[tuple[RecordBatch, str | None]]:
    return [(batch, malformed_reason(batch)) for batch in iterate_batches(batches)]
