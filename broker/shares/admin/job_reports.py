"""Describes single jobs to operators, from what their leader has in memory and in its log. It changes nothing."""

import math
from typing import Final, get_args

from msgspec import structs

from broker.groups.share.state import CancelKind, Ending, RecordState
from broker.shares.admin.letter_review import JobReader
from broker.shares.calls import CANCELLED_AHEAD, JobListing, JobReport, JobState, ListJobs
from broker.shares.offset_runs import ACQUIRED, AVAILABLE, BLOCKED, DELAYED, EXHAUSTED, REJECTED, OffsetRun
from broker.shares.queue import Queue
from broker.steps import Pace, sort
from metadata.group_configs import SHARE_RATE_LIMIT

_STATES: Final[dict[RecordState, JobState]] = {
    ACQUIRED: "running",
    AVAILABLE: "waiting",
    BLOCKED: "waiting",
    DELAYED: "delayed",
    REJECTED: "dying",
    EXHAUSTED: "dying",
}
_RANKS: Final = {state: rank for rank, state in enumerate(get_args(JobState))}
ACCEPTED_NOTE: Final = "it was accepted"
CANCELLED_NOTE: Final = "it was cancelled"
_CANCEL_REQUESTED_NOTE: Final = "it is cancelled, and gets no further delivery"
_ENDINGS: Final[dict[Ending | None, tuple[JobState, str]]] = {
    None: ("finished", ACCEPTED_NOTE),
    Ending.UNKNOWN: ("unknown", "it is older than the queue, or than the failures and cancels that it remembers"),
    Ending.DEAD: ("dead", "its dead letter waits"),
    Ending.DISCARDED: ("discarded", "it has failed, and its dead letter was discarded"),
    Ending.RESENT: ("unknown", "its record has been deleted, and its dead letter may have been resent as a new job"),
    Ending.DROPPED: ("discarded", "it has failed or could not be read, and was dropped without a dead letter"),
    Ending.SKIPPED: ("discarded", "a seek has skipped it"),
    Ending.SKIPPED_IN_REPLAY: ("unknown", "a seek has skipped it after a replay, and it may have succeeded before"),
    Ending.EXPIRED: ("discarded", "its record was missing or damaged when the queue needed it"),
}
"""The state and the note for each ending. None is a success."""


def is_cancelled(job: JobReport) -> bool:
    """Return whether the job was cancelled by its reference. Leaders say that in the note, so these notes must stay."""
    return job.note in (CANCELLED_NOTE, _CANCEL_REQUESTED_NOTE)


def position_in_list(job: JobReport) -> tuple[object, ...]:
    """Return the key that sorts jobs by state, and then puts the longest run and the earliest next try first.

    Blocked jobs come last, so that they do not push the jobs that block them out of a short list.
    """
    rank = _RANKS[job.state] if job.blocked_by_offset is None else len(_RANKS)
    return rank, -(job.running_ms or 0), job.next_try_ms or 0, job.partition, job.offset


async def list_jobs(queues: list[Queue], call: ListJobs, now_ms: float) -> JobListing:
    """Return the first jobs of these open queues, in the order of `position_in_list`."""
    pace = Pace()
    total_count = 0
    heads: list[tuple[JobReport, int, Queue]] = []  # the first job of each run, and the offset at which the run ends
    for queue in queues:
        offset = 0
        # The next run is looked up each time, because workers split and finish runs during a pause.
        while (run := queue.core.run_from(offset)) is not None:
            first = max(offset, run.first)
            offset = run.end
            if call.state in (None, _STATES[run.state]):
                heads.append((_report(queue, run, first, now_ms), run.end, queue))
                total_count += run.end - first
            await pace.pause_if_due()
        if len(heads) > 2 * call.limit or queue is queues[-1]:
            heads = (await sort(heads, key=lambda head: position_in_list(head[0])))[: call.limit]
    jobs: list[JobReport] = []
    for head, end, queue in heads:
        offsets = range(head.offset, end)[: call.limit - len(jobs)]
        jobs += await pace.collect(_of_same_run(queue, head, at) for at in offsets)
    answered = {queue.partition for queue in queues}
    return JobListing(jobs, total_count, [partition for partition in call.partitions if partition not in answered])


def _of_same_run(queue: Queue, head: JobReport, offset: int) -> JobReport:
    """Return the report of another job of the run that `head` describes. Each job has its own reason and key."""
    job = structs.replace(head, offset=offset, reason=queue.letters.reason(offset))
    if head.state != "waiting":
        return job
    return structs.replace(job, note=_obstacle(queue, offset), blocked_by_offset=_blocked_by(queue, offset))


async def find_job(queue: Queue, offset: int, now_ms: float) -> JobReport:
    """Return the state of the record at `offset`. Raises RefusedError if the log can't be read now."""
    core = queue.core
    position = (queue.partition, offset)
    if core.is_unfinished(offset):
        return report_job(queue, offset, now_ms)
    if offset >= core.next_offset and offset >= (end_offset := queue.replica.latest_offset(committed_only=False)):
        return JobReport(*position, "unwritten", note=f"the next record of this partition gets the offset {end_offset}")
    if await JobReader(queue).read(offset) is None:
        note = "its record was removed, was aborted with its transaction, or is the marker of a transaction"
        return JobReport(*position, "gone", note=note)
    return report_job(queue, offset, now_ms)


def report_job(queue: Queue, offset: int, now_ms: float) -> JobReport:
    """Return the state of a job that is unfinished, or whose record the log has."""
    core = queue.core
    position = (queue.partition, offset)
    if (run := core.run_at(offset)) is not None:
        return _report(queue, run, offset, now_ms)
    cancel = core.cancels.kind_at(offset)
    if cancel is CancelKind.FINISHED:
        return JobReport(*position, "finished", note=CANCELLED_NOTE)
    if cancel is CancelKind.REJECTED:
        return JobReport(*position, "dying", 0, reason=queue.letters.reason(offset), note=CANCELLED_AHEAD)
    if offset < core.next_offset:
        return report_ending(queue, offset)
    if queue.settings.committed_only and offset >= queue.replica.log.last_stable_offset:
        return JobReport(*position, "waiting", 0, note="it is in or behind a transaction that is still open")
    return JobReport(*position, "waiting", 0, note=_obstacle(queue, offset))


def report_ending(queue: Queue, offset: int) -> JobReport:
    """Return the state of a job that has ended without a cancel (Q11)."""
    state, note = _ENDINGS[queue.core.endings.at(offset)]
    return JobReport(queue.partition, offset, state, note=note)


def _report(queue: Queue, run: OffsetRun, offset: int, now_ms: float) -> JobReport:
    is_waiting = run.state in (AVAILABLE, BLOCKED)
    note: str | None = None
    if run.state >= REJECTED:
        note = queue.letter_writer.obstacle
    elif is_waiting:
        note = _obstacle(queue, offset)
    elif offset in queue.core.cancels.requested:
        note = _CANCEL_REQUESTED_NOTE
    return JobReport(
        queue.partition,
        offset,
        _STATES[run.state],
        run.delivery_count,
        running_ms=int(max(0, now_ms - run.locked_ms)) if run.state is ACQUIRED else None,
        next_try_ms=math.ceil(max(0, run.due_ms - now_ms)) if run.state is DELAYED else None,
        worker=queue.http_workers.holder_text(run.lock or run.past.last_lock),
        reason=queue.letters.reason(offset),
        note=note,
        blocked_by_offset=_blocked_by(queue, offset) if is_waiting else None,
    )


def _blocked_by(queue: Queue, offset: int) -> int | None:
    return None if queue.core.order is None else queue.core.order.blocked_by(offset)


def _obstacle(queue: Queue, offset: int) -> str | None:
    """Return what a waiting job needs besides a free slot at a worker, if anything."""
    core = queue.core
    if queue.settings.is_paused:
        return "the queue is paused"
    if (head := _blocked_by(queue, offset)) is not None:
        return f"it waits for offset {head}, which has the same key"
    if (span := core.next_span()) is None:
        return f"its partition has {queue.describe_limit()}"
    if core.must_run_alone(offset):
        return "its last delivery must run alone, and needs an idle worker"
    if core.must_run_alone(span.first):
        return f"it is behind offset {span.first}, whose last delivery needs an idle worker"
    return (
        None
        if queue.settings.rate_per_s is None
        else f"the queue hands out jobs only as fast as {SHARE_RATE_LIMIT} allows"
    )
