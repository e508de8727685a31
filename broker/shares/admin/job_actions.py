"""Carries out an operator's actions on jobs, at the leader of their partition: run now, and cancel.

An action on a single job names the delivery count that the operator saw. A job that has been delivered since is left
alone, so a repeated request can't skip the job's next delay (P4). No lock is touched, so workers may run meanwhile.
"""

from typing import Final

from broker.groups.share.cancels import AHEAD_MAX
from broker.shares.admin.letter_review import JobReader
from broker.shares.calls import CancelJob, CancelKey, KeyCancellation, RunJobsNow
from broker.shares.dead_letters import CANCELLED_BY, REASON_LENGTH_MAX
from broker.shares.offset_runs import ACQUIRED, AVAILABLE, BLOCKED, DELAYED, REJECTED
from broker.shares.partition import SharePartition
from broker.shares.queue import Queue
from broker.steps import Pace
from metadata.group_configs import DEAD_LETTER_TOPIC, SHARE_ORDER, SHARE_UNFINISHED_MAX
from wire.errors import ErrorCode, RefusedError

NO_DEAD_LETTERS: Final = f"the queue has no dead-letter queue, so the job would be lost: set {DEAD_LETTER_TOPIC}"


async def run_jobs_now(queue: Queue, call: RunJobsNow) -> dict[int, str]:
    """End the delays of these jobs, and store that. Return why, by offset, for each job that was left alone."""
    problems = {}
    pace = Pace()
    for offset, delivery_count in call.jobs:
        await pace.pause_if_due()
        if not queue.is_open:
            raise queue.unavailable_error()
        run = queue.core.run_at(offset)
        if run is not None and run.state is DELAYED and run.delivery_count == delivery_count:
            queue.core.end_delay(offset)
        else:
            problems[offset] = _problem(queue.core, offset, delivery_count)
    await queue.store()
    return problems


async def cancel_job(queue: Queue, call: CancelJob, now_ms: float) -> str | None:
    """Reject a delayed or waiting job in the operator's name, and store that. Return None, or why nothing was done.

    That may be a job that the queue has not reached.
    """
    core = queue.core
    offset = call.offset
    problem = None
    is_job_ahead = offset >= core.next_offset and await _is_job(queue, offset)
    run = core.run_at(offset)
    if not core.limits.has_dead_letters:
        problem = NO_DEAD_LETTERS
    elif is_job_ahead and offset >= core.next_offset and core.cancels.kind_at(offset) is None:
        problem = _cancel_ahead(queue, call)
    elif run is None or run.state not in (DELAYED, AVAILABLE, BLOCKED) or run.delivery_count != call.delivery_count:
        problem = _problem(core, offset, call.delivery_count)
    elif (problem := cancel_refusal(queue, offset)) is None:
        _cancel(queue, offset, offset + 1, call.operator, now_ms)
    await queue.store()
    return problem


async def _is_job(queue: Queue, offset: int) -> bool:
    """Return whether the log has a job at this offset. Raises RefusedError if the log or the queue can't say that."""
    is_written = offset < queue.replica.latest_offset(committed_only=False)
    is_job = is_written and await JobReader(queue).read(offset) is not None
    if not queue.is_open:
        raise queue.unavailable_error()
    return is_job


def _cancel_ahead(queue: Queue, call: CancelJob) -> str | None:
    if call.delivery_count:
        return f"its delivery count is 0, not {call.delivery_count}"
    if queue.settings.committed_only and call.offset >= queue.replica.log.last_stable_offset:
        return "it is in or behind a transaction that is still open: retry when that has ended"
    if (refusal := cancel_refusal(queue, call.offset)) is None:
        queue.core.reject_ahead(call.offset)
        queue.letters.note_reason([call.offset], (CANCELLED_BY + call.operator)[:REASON_LENGTH_MAX])
    return refusal


def cancel_refusal(queue: Queue, offset: int) -> str | None:
    """Return the limit that the cancel of this waiting or delayed job would exceed, or None."""
    if offset > queue.core.next_offset and len(queue.core.cancels.ahead) >= AHEAD_MAX:
        return (
            f"its partition has {AHEAD_MAX:,} cancelled jobs that the queue has not reached, which is the limit: "
            "let workers run, or skip the backlog with kraft group seek"
        )
    if _would_scatter(queue, offset):
        return "its partition's unfinished jobs are too scattered: cancel its whole key, or the key's earlier jobs"
    return None


async def cancel_key(queue: Queue, call: CancelKey, now_ms: float) -> KeyCancellation | str:
    """Reject the unlocked jobs of a key that the queue has reached, and store that. Or return why nothing was done."""
    await queue.catch_up()
    if not queue.is_open:
        raise queue.unavailable_error()
    core = queue.core
    if not core.limits.has_dead_letters:
        return NO_DEAD_LETTERS
    if core.order is None:
        return f"only a queue with {SHARE_ORDER}=key knows the keys of its jobs"
    if core.next_unread(core.order) is not None:
        raise RefusedError(ErrorCode.OFFSET_NOT_AVAILABLE, "the queue is still reading the keys of its jobs: retry")
    # This has no pause, because the key's next job would run as soon as the first dead letters are written.
    cancelled_count = running_count = 0
    for first, end in core.order.stretches(hash(call.key), call.end_offset):
        cancelled_count += (count := _cancel(queue, first, end, call.operator, now_ms))
        running_count += _running_count(core, first, end) if count < end - first else 0
    unreached_count = max(0, min(call.end_offset, queue.replica.high_watermark) - core.next_offset)
    await queue.store()
    return KeyCancellation(cancelled_count, running_count, unreached_count)


def _cancel(queue: Queue, first: int, end: int, operator: str, now_ms: float) -> int:
    """Reject the waiting and delayed jobs of one key in [first, end) in the operator's name. Return their number."""
    cancelled = queue.core.cancel(first, end, now_ms)
    reason = (CANCELLED_BY + operator)[:REASON_LENGTH_MAX]
    for offsets in cancelled:
        failure = queue.letters.reason(offsets.start)  # the later jobs of a run have been waiting for this one
        queue.letters.note_reason(offsets, reason)
        if failure:
            queue.letters.note_reason(offsets[:1], f"{reason}; its last failure: {failure}"[:REASON_LENGTH_MAX])
    return sum(map(len, cancelled))


def _running_count(core: SharePartition, first: int, end: int) -> int:
    count = 0
    while first < end and (run := core.run_at(first)) is not None:
        count += min(end, run.end) - first if run.state is ACQUIRED else 0
        first = run.end
    return count


def _would_scatter(queue: Queue, offset: int) -> bool:
    """Return whether the end of this job could leave too many stretches. Each dying job may still divide one too."""
    core = queue.core
    if core.order is None or not core.order.is_inside_stretch(offset):
        return False
    return core.limits.stretches_count(core.backlog()) + queue.letter_writer.dying_count >= SHARE_UNFINISHED_MAX


def _problem(core: SharePartition, offset: int, delivery_count: int) -> str:
    """Describe a job that is not in the state that an action needs."""
    if (run := core.run_at(offset)) is None:
        if offset < core.next_offset:
            return "it is finished or dead"
        return "the queue has not reached it yet" if core.cancels.kind_at(offset) is None else "it is cancelled already"
    if run.state is ACQUIRED:
        return "it is running"
    if run.state >= REJECTED:
        return "it is becoming a dead letter"
    if run.delivery_count != delivery_count:
        return f"its delivery count is {run.delivery_count}, not {delivery_count}"
    return "it is waiting, not delayed"
