"""Appends copied batches to a topic with `mirror.source`, at the offsets that the batches already have.

Only committed records are copied, so a batch has no producer and the log gets no foreign transaction (R5, M3). Offsets
may be missing between batches. The topic's limits on size and time do not apply, because the source has accepted the
records. Malformed batches are refused all the same, because they would stop consumers and compaction. The leader takes
these appends only while the topic has the setting, and takes no other appends during that time (M2).
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from broker.backups.append_limits import BATCHES_MAX, BYTES_MAX, OFFSET_SPAN_MAX
from broker.batch_checks import Rests, is_quick_to_check
from broker.errors import OutcomeUnknownError
from logstore.log_config import DAY_MS
from runtime.background.client_tasks import pause
from runtime.background.client_threads import in_thread
from wire.errors import ErrorCode, RefusedError
from wire.markers import Marker, build_marker
from wire.record_batch import NO_PRODUCER_ID, Buffer, RecordBatch, iterate_batches, stamp
from wire.record_check import malformed_reason
from wire.records import invalid

if TYPE_CHECKING:
    from collections.abc import Callable

    from broker.controller.producer_ids import ProducerIds
    from broker.replication.replica import Replica
    from logstore.partition_log import PartitionLog

WAIT_MS: Final = 10_000
"""How long an append of copied batches waits for the in-sync replicas."""
OFFSET_MAX: Final = 2**62


def check_copied(
    buffer: Buffer, *, expected_offset: int, rest: Callable[[], object] = lambda: None
) -> list[RecordBatch]:
    """Check the copied batches of one append and return them, or raise RefusedError.

    The batches must begin at `expected_offset` or later. `rest` is called now and then, so that a thread can pause (see
    `check_records`).
    """
    batches: list[RecordBatch] = []
    offset = expected_offset
    size_bytes = 0
    for batch in iterate_batches(buffer):
        batches.append(batch)
        if len(batches) > BATCHES_MAX or (len(batches) > 1 and len(buffer) > BYTES_MAX):
            raise RefusedError(
                ErrorCode.RECORD_LIST_TOO_LARGE,
                f"send one batch, or at most {BATCHES_MAX} with at most {BYTES_MAX} bytes together",
            )
        if not batch.crc_is_valid():
            raise RefusedError(ErrorCode.CORRUPT_MESSAGE, f"the CRC of the batch at byte {batch.position} is wrong")
        if (reason := _invalid_reason(batch, offset, first_offset=batches[0].base_offset)) is not None:
            raise invalid(f"the batch at byte {batch.position} {reason}")
        if (reason := malformed_reason(batch, rest=rest)) is not None:
            raise invalid(f"the batch of offsets {batch.base_offset} to {batch.last_offset} is malformed: {reason}")
        offset = batch.next_offset
        size_bytes = size_bytes + batch.size_bytes
    if size_bytes < len(buffer):
        raise RefusedError(ErrorCode.CORRUPT_MESSAGE, f"the batch at byte {size_bytes} is incomplete")
    return batches


def _invalid_reason(batch: RecordBatch, offset: int, *, first_offset: int) -> str | None:
    _ = batch.compression  # raises for an unknown codec
    if batch.producer_id != NO_PRODUCER_ID or batch.is_transactional or batch.is_control:
        return "has a producer or is part of a transaction: send only committed records, without their producer"
    if not 0 < batch.record_count <= batch.last_offset_delta + 1:
        return f"has {batch.record_count} records in {batch.last_offset_delta + 1} offsets: leave empty batches out"
    if not offset <= batch.base_offset <= OFFSET_MAX:
        return f"begins at offset {batch.base_offset}: it must be from {offset} to {OFFSET_MAX}"
    if batch.next_offset - first_offset > OFFSET_SPAN_MAX:
        return f"ends more than {OFFSET_SPAN_MAX} offsets after the first one begins: send it in the next request"
    return None


async def append_batches(replica: Replica, batches: Buffer, *, expected_offset: int) -> int:
    """Check and append copied batches, and return the log's end once they are committed.

    Batches that span a long time take several appends. Raise as `check_copied` and `Replica.append_copied` do, but
    OutcomeUnknownError for a refusal that comes after the first append (S15).
    """
    if is_quick_to_check(batches):
        checked = check_copied(batches, expected_offset=expected_offset)
    else:
        rest = Rests().rest_if_due
        checked = await in_thread(
            partial(check_copied, batches, expected_offset=expected_offset, rest=rest), is_batch_check=True
        )
    end_offset = expected_offset
    start = 0
    while True:
        try:
            count = _count_for_segment(replica.log, checked)
            run = checked[:count]
            checked = checked[count:]
            end = checked[0].position if checked else len(batches)
            buffer = bytearray(memoryview(batches)[start:end])
            run = list(iterate_batches(buffer)) if start else run  # for their positions in `buffer`
            end_offset = await replica.append_copied(buffer, run, expected_offset=end_offset, timeout_ms=WAIT_MS)
        except RefusedError as refused:
            if not start:
                raise
            message = f"{replica.name}: the batches before offset {end_offset} were written; retry to continue"
            raise OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, message) from refused
        if not checked:
            return end_offset
        start = end
        await pause()  # a sole replica with `flush.messages` commits without any wait


def _count_for_segment(log: PartitionLog, batches: list[RecordBatch]) -> int:
    """Return how many of the first batches are close enough in time for one append. Raises KAFKA_STORAGE_ERROR.

    A log rolls only between appends, and retention counts from a segment's newest record. So a month of records in one
    append would expire up to a month late (E1). An append may always span half a day, which limits the number of rolls.
    """
    if not batches or not log.config.deletes_old_segments:
        return len(batches)
    first_ms = batches[0].max_timestamp
    for count, batch in enumerate(batches):
        span_ms = batch.max_timestamp - first_ms
        if span_ms > DAY_MS // 2 and (span_ms > log.config.roll_ms or _outlasts_active(log, batches[0], batch)):
            return count
    return len(batches)


def _outlasts_active(log: PartitionLog, first: RecordBatch, later: RecordBatch) -> bool:
    """Return whether an append that begins with `first` goes to the active segment, for which `later` is too new."""
    return not log.is_closed and log.fits_active_segment([first]) and not log.fits_active_segment([later])


async def end_log_at(
    replica: Replica, end_offset: int, *, expected_offset: int, producer_ids: ProducerIds, now_ms: int
) -> int:
    """Make the log end at `end_offset` without adding a record, and return that end once it is committed.

    Unless the log ends there already, a transaction marker is appended at `end_offset - 1`. A marker is used because
    readers skip it, whereas kafka-go fails on an empty batch. Raise as `append_batches` does.
    """
    if end_offset == expected_offset:
        return await append_batches(replica, b"", expected_offset=expected_offset)
    producer = await producer_ids.allocate()
    marker = build_marker(Marker(*producer, commits=True, coordinator_epoch=0), timestamp_ms=now_ms)
    stamp(marker, 0, base_offset=end_offset - 1, leader_epoch=0)
    batches = [RecordBatch(marker, 0)]
    return await replica.append_copied(marker, batches, expected_offset=expected_offset, timeout_ms=WAIT_MS)
