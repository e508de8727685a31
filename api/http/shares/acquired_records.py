"""Converts acquired records to the structs of the JSON answer, each with its receipt.

The records are locked already, so no single record may fail the answer. A key or value that does not fit the format is
written as with `auto`. A record that can't be parsed is left out. Its lock then expires at each delivery, until the
record goes to the dead letters.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from msgspec import Struct

from api.http.reads.batch_records import CREATE_TIME, LOG_APPEND_TIME, TimestampType
from api.http.reads.record_rendering import (
    FetchedData,
    FetchedHeader,
    FetchedRecord,
    Form,
    FormatMismatchError,
    as_auto,
)
from api.http.shares.receipts import ReceiptLock, receipt_prefix
from broker.event_log import logger
from broker.shares.calls import AcquiredJobs
from wire.errors import RefusedError
from wire.record_batch import Record, iterate_batches
from wire.records import TooManyHeadersError


class AcquiredRecord(FetchedRecord, gc=False, forbid_unknown_fields=True):
    """A job: a record that is locked for this worker."""

    topic_name: str
    delivery_count: int
    """How often the job has been delivered, including this time. It is 1 for the first delivery."""
    is_last_delivery: bool
    """Whether the job gets no further delivery if it fails."""
    receipt: str
    """The text that identifies this delivery. Send it to `records:acknowledge`."""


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


def acquired_records(group_id: str, topic: str, jobs: AcquiredJobs, form: Form) -> list[AcquiredRecord]:
    prefix = receipt_prefix(group_id, ReceiptLock(jobs.partition, jobs.lock_id))
    partition = jobs.partition.partition
    counts = {offset: count for first, end, count in jobs.spans for offset in range(first, end)}
    render = form if form is as_auto else partial(_or_auto, form)
    return [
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
        for timestamp_type, records in _parse(topic, jobs)
        for offset, timestamp, key, value, headers in records
        # The batches may have records that are not locked, and `_parse` may repeat records. `pop` skips both.
        if (count := counts.pop(offset, 0))
    ]


def _or_auto(form: Form, content: bytes, offset: int) -> FetchedData:
    with suppress(FormatMismatchError):
        return form(content, offset)
    return as_auto(content, offset)


def _parse(topic: str, jobs: AcquiredJobs) -> Iterator[tuple[TimestampType, list[Record]]]:
    """Yield the records of the acquired batches. Records that can't be parsed are logged and skipped.

    After a record with too many headers the batch is parsed again, so earlier records may be yielded a second time.
    """
    for batch in iterate_batches(jobs.batches):
        offset = batch.base_offset
        while offset < batch.next_offset:
            first = offset
            offset = batch.next_offset
            try:
                for records in batch.record_runs(first):
                    yield (LOG_APPEND_TIME if batch.is_log_append_time else CREATE_TIME), records
            except TooManyHeadersError as error:
                offset = batch.base_offset + error.offset_delta + 1
                _log_unreadable(topic, jobs, offset - 1, "too many headers")
            except RefusedError as error:
                _log_unreadable(topic, jobs, first, error.message)


def _log_unreadable(topic: str, jobs: AcquiredJobs, offset: int, reason: str) -> None:
    logger(api="http").error("jobs unreadable", log=f"{topic}-{jobs.partition.partition}", offset=offset, reason=reason)
