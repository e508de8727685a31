"""Converts acquired records to the structs of the JSON answer, each with its receipt.

The records are locked already, so no single record may fail the answer. A key or value that does not fit the format is
written as with `auto`. A record that can't be parsed is listed apart with its reason, and the caller rejects it.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec import UNSET, Struct, UnsetType

from api.http.reads.batch_records import CREATE_TIME, LOG_APPEND_TIME, TimestampType
from api.http.reads.record_rendering import (
    FetchedData,
    FetchedHeader,
    FetchedRecord,
    Form,
    FormatMismatchError,
    as_auto,
)
from api.http.shares.acknowledge import AcknowledgeResponse
from api.http.shares.receipts import ReceiptLock, receipt_prefix
from broker.shares.calls import AcquiredJobs
from broker.shares.job_batch import JobBatch
from wire.errors import RefusedError
from wire.record_batch import Record, iterate_batches
from wire.records import RUN_HEADERS_MAX, TooManyHeadersError

TOO_MANY_HEADERS: Final = f"the record has more than {RUN_HEADERS_MAX:,} headers, so no HTTP worker can read it"
MALFORMED: Final = "the record or its batch is malformed, so no worker can read it"


class AcquiredRecord(FetchedRecord, gc=False, forbid_unknown_fields=True):
    """A job: a record that is locked for this worker."""

    topic_name: str
    delivery_count: int
    """How often the job has been delivered, including this time. It is 1 for the first delivery."""
    is_last_delivery: bool
    """Whether the job gets no further delivery if it fails."""
    receipt: str
    """The text that identifies this delivery. Send it to `records:acknowledge`."""


class UnreadableJob(Struct, gc=False, forbid_unknown_fields=True):
    topic_name: str
    partition_id: int
    offset: int
    reason: str


class AcquiredRecords(Struct, forbid_unknown_fields=True):
    records: list[AcquiredRecord]
    lock_ms: int | None
    """How long the records stay locked, or null if there are no records."""
    last_delivery_waits: bool
    """Whether a job that must run alone was withheld because of `is_busy`.

    Ask again when the other jobs have ended.
    """
    must_run_alone: bool
    """Whether the response's only job is at its last delivery and may crash its worker. Run no other job beside it."""
    is_paused: bool
    """Whether the queue is paused. Keep asking: a waiting request gets jobs as soon as the queue is resumed."""
    traceback_bytes_max: int
    """How much of an acknowledgement's `traceback` the dead letters of these records would keep. If 0, send none."""
    unreadable: list[UnreadableJob]
    """The jobs that the node rejects in the worker's place, because their records can't be read. Log them."""
    acknowledged: AcknowledgeResponse | UnsetType = UNSET
    """With `accept` or `request_id`, the outcomes of the accepts and of the renewals that the node has made."""
    offline_topics: list[str] | UnsetType = UNSET
    """The topics with a partition that has no leader, if there are any. Its jobs wait until it has one."""


def acquired_records(
    group_id: str, topic: str, jobs: AcquiredJobs, form: Form
) -> tuple[list[AcquiredRecord], list[UnreadableJob]]:
    """Return the locked jobs, each either as its record or as unreadable."""
    prefix = receipt_prefix(group_id, ReceiptLock(jobs.partition, jobs.lock_id))
    partition = jobs.partition.partition
    counts = {offset: count for first, end, count in jobs.spans for offset in range(first, end)}
    render = form if form is as_auto else partial(_or_auto, form)
    reasons: dict[int, str] = {}
    readable = [
        AcquiredRecord(
            partition,
            offset,
            timestamp,
            timestamp_type,
            [FetchedHeader(name, content) for name, content in headers] if headers else [],
            None if key is None else render(key, offset),
            None if value is None else render(value, offset),
            topic,
            count,
            count >= jobs.deliveries_max,
            f"{prefix}{offset}",
        )
        for timestamp_type, records in _parse(jobs, reasons)
        for offset, timestamp, key, value, headers in records
        # The batches may have records that are not locked, and `_parse` may repeat records. `pop` skips both.
        if (count := counts.pop(offset, 0))
    ]
    return readable, [UnreadableJob(topic, partition, offset, reasons.get(offset, MALFORMED)) for offset in counts]


def _or_auto(form: Form, content: bytes, offset: int) -> FetchedData:
    with suppress(FormatMismatchError):
        return form(content, offset)
    return as_auto(content, offset)


def _parse(jobs: AcquiredJobs, reasons: dict[int, str]) -> Iterator[tuple[TimestampType, list[Record]]]:
    """Yield the records of the acquired batches, some possibly twice. `reasons` gets why an offset was left out."""
    for batch in iterate_batches(jobs.batches):
        timestamp_type: TimestampType = LOG_APPEND_TIME if batch.is_log_append_time else CREATE_TIME
        try:
            for records in batch.record_runs(batch.base_offset):
                yield timestamp_type, records
        except (TooManyHeadersError, RefusedError):
            yield timestamp_type, list(_parse_singly(JobBatch(batch), reasons))


def _parse_singly(batch: JobBatch, reasons: dict[int, str]) -> Iterator[Record]:
    """Yield each record that can be parsed by itself, so that an unreadable record takes no other job with it."""
    offset = batch.first
    while offset < batch.end:
        try:
            offset, end = batch.records_from(offset, batch.end)
            parts = {own: batch.part([(own, own + 1)], is_plain=True) for own in range(offset, end)}
        except RefusedError:
            return  # it is unknown where the records begin
        for own, part in parts.items():
            (single,) = iterate_batches(part)
            try:
                yield from (record for run in single.record_runs(batch.first) for record in run if record.offset == own)
            except TooManyHeadersError:
                reasons[own] = TOO_MANY_HEADERS
            except RefusedError:
                reasons[own] = MALFORMED
        offset = end
