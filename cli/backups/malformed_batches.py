"""Lets a restore or a mirror go on past batches whose records are malformed.

The original cluster may have stored such a batch without reading its records. This cluster's leader refuses the batch,
because it would stop consumers and compaction. The command then leaves the batch out and reports it, and its offsets
stay unused (R5, M1).
"""

import asyncio
from collections.abc import Callable
from typing import Final

from cli.backups.partition_routes import PartitionWriter
from cli.client.http_client import RequestFailure
from wire.record_batch import RecordBatch, iterate_batches
from wire.record_check import malformed_reason

BAD_REQUEST: Final = 400


async def append_well_formed(
    writer: PartitionWriter, expected_offset: int, batches: bytearray, warn: Callable[[str], None]
) -> tuple[int, int]:
    """Append the batches as `writer.append` does, but leave out malformed batches and pass a message to `warn`.

    Returns the log's new end and the number of records that were left out. The records are checked in this process only
    after the leader has refused them, so that intact batches are not checked twice.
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
        # The last batch was left out. A marker takes its place, so that the log ends where the caller expects.
        await writer.end_at(expected_offset, end_offset)
    return end_offset, sum(batch.record_count for batch, reason in checked if reason is not None)


def _check_each(batches: bytes) -> list[tuple[RecordBatch, str | None]]:
    return [(batch, malformed_reason(batch)) for batch in iterate_batches(batches)]
