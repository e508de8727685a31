"""Reports and cancels the job that a reference names, at the leader of its partition.

Invariant (Q2, Q11): a job is reported as cancelled or ended only after that is stored. Nothing is reported or changed
unless the record at the offset has the reference's digest, because a recreated topic or a log loss gives offsets to
other jobs.
"""

from msgspec import structs

from broker.clock import Clock
from broker.groups.share.state import ENDINGS_WITHOUT_LETTER, NOT_REPLAYED, Ending
from broker.shares.admin.job_actions import cancel_refusal
from broker.shares.admin.job_reports import CANCELLED_NOTE, report_ending, report_job
from broker.shares.admin.letter_review import JobReader, has_expired
from broker.shares.calls import CancelRef, FindRef, JobReport, RefReport
from broker.shares.queue import Queue
from kraft_log.core.queues.ref_texts import value_digest
from wire.records import read_varint


async def find_ref(queue: Queue, call: FindRef, clock: Clock) -> RefReport:
    """Return the job's state. Raises RefusedError if the log can't be read now."""
    record = await _read(queue, call.offset)
    report = _report(queue, call, record, clock.monotonic_ms())
    is_final = report.is_cancelled or report.job.state in ("finished", "discarded")
    if is_final and not queue.is_saved(queue.sequence):
        await queue.wait_until_stored(queue.sequence)
    return report


async def cancel_ref(queue: Queue, call: CancelRef, clock: Clock) -> RefReport:
    """Cancel the job if it is unfinished, and return its state once that is stored. Raises RefusedError."""
    record = await _read(queue, call.offset)
    now_ms = queue.end_due_locks()
    report = _report(queue, call, record, now_ms)
    if report.job.state in ("waiting", "delayed", "running") and not report.is_cancelled:
        is_running = report.job.state == "running"
        if not is_running and (refusal := cancel_refusal(queue, call.offset)) is not None:
            report = structs.replace(report, refusal=refusal)
        else:
            queue.core.withdraw(call.offset)
            # The queue may have passed so many later cancelled jobs now that it has forgotten this one already.
            ended = JobReport(queue.partition, call.offset, "finished", note=CANCELLED_NOTE)
            job = report_job(queue, call.offset, clock.monotonic_ms()) if is_running else ended
            report = structs.replace(report, job=job, is_cancelled=True)
    await queue.store()  # also without a change, because a replaced leader would not know the job's state (S23)
    return report


async def _read(queue: Queue, offset: int) -> tuple[int, bytes] | None:
    """Return the record's timestamp and fields, even if it is behind an open transaction, or None if it is gone."""
    record = None
    if offset < queue.replica.latest_offset(committed_only=False):
        record = await JobReader(queue).read_record(offset)
    if not queue.is_open:
        raise queue.unavailable_error()
    return record


def _report(queue: Queue, call: FindRef, record: tuple[int, bytes] | None, now_ms: float) -> RefReport:
    offset = call.offset
    if record is None:
        return RefReport(_without_record(queue, offset), may_be_dead=_may_be_dead(queue, offset))
    timestamp_ms, fields = record
    if _digest_of(fields) != call.digest:
        note = "another record has its offset: its topic was recreated, or has lost records"
        return RefReport(JobReport(queue.partition, offset, "gone", note=note))
    job = report_job(queue, offset, now_ms)
    is_cancelled = queue.core.cancels.is_by_reference(offset)
    may_be_dead = (
        job.state in ("finished", "dead", "discarded", "unknown") and not is_cancelled and _may_be_dead(queue, offset)
    )
    return RefReport(job, is_cancelled, may_be_dead, timestamp_ms)


def _without_record(queue: Queue, offset: int) -> JobReport:
    """Return `gone`, or `unknown` if a copy of the job may have been resent."""
    if has_expired(queue, offset) and (ended := report_ending(queue, offset)).state == "unknown":
        return ended
    return JobReport(queue.partition, offset, "gone", note="its record has been deleted")


def _may_be_dead(queue: Queue, offset: int) -> bool:
    if (ending := queue.core.endings.at(offset)) is not Ending.UNKNOWN:
        if ending not in ENDINGS_WITHOUT_LETTER:
            return ending is Ending.DEAD
        return any(NOT_REPLAYED < letters.replayed_from <= offset for letters in queue.letters.waiting)
    return bool(queue.unsealed_count) or any(letters.lowest_offset <= offset for letters in queue.letters.waiting)


def _digest_of(fields: bytes) -> str | None:
    """Return the digest of the value among a record's encoded key, value and headers, or None if they are malformed."""
    try:
        key_bytes, at = read_varint(fields, 0)
        value_bytes, at = read_varint(fields, at + max(key_bytes, 0))
    except IndexError:
        return None
    return value_digest(fields[at : at + max(value_bytes, 0)])
