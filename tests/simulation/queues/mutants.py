"""Bugs of share groups, put into real nodes one at a time."""

import contextlib
from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from msgspec import structs

from broker.errors import OutcomeUnknownError
from broker.groups.share import resets
from broker.groups.share.cancels import Cancels
from broker.groups.share.state import RecordState, ShareState, Verdict
from broker.shares import context, letter_writer, queue
from broker.shares.admin import letter_review
from broker.shares.job_log import JobLog
from broker.shares.key_order import KeyOrder
from broker.shares.partition import Form, SharePartition
from broker.shares.rate_limit import PermitBucket
from broker.shares.retention import finished_jobs, needs
from broker.shares.state_writer import StateWriter
from logstore.log.log_state import LogState
from logstore.segments.segment import Segment
from tests.simulation.harness.kinds import (
    CANCELLED_JOBS,
    EXPIRING_QUEUES,
    JOB_STATES,
    ORDERED_QUEUES,
    QUEUES,
    RESENT_JOBS,
    THROTTLED_QUEUES,
    TRIMMED_QUEUES,
)
from tests.simulation.harness.mutant import Mutants
from wire.errors import RefusedError

MUTANTS = Mutants()
mutant = MUTANTS.add


@contextlib.contextmanager
def _storing(change: Any) -> Iterator[None]:
    """Store the ranges that `change` makes of the true ones. A count of 0 removes a range."""
    stored = SharePartition.stored

    def wrongly(core: SharePartition, *args: Any, **kwargs: Any) -> Any:
        state = stored(core, *args, **kwargs)
        is_change = kwargs.get("form") is Form.CHANGE
        return structs.replace(state, ranges=[one for one in change(state.ranges) if one.count or is_change])

    with patch.object(SharePartition, "stored", wrongly):
        yield


@mutant("a verdict is answered before the state with it is stored", "Q1", "Q3", "Q5", kind=QUEUES)
def verdicts_before_the_commit() -> Iterator[None]:
    def call_at_once(writer: StateWriter, callback: Any) -> None:
        writer._loop.call_soon(callback)

    with (
        patch.object(StateWriter, "call_when_saved", call_at_once),
        patch.object(queue.Queue, "is_saved", lambda *_: True),
    ):
        yield


@mutant("a record is finished although its copy to the dead letters has failed", "Q2", kind=QUEUES)
def failed_copies_count() -> Iterator[None]:
    send = letter_writer.send_letters

    async def send_once(*args: Any) -> None:
        with contextlib.suppress(RefusedError, OutcomeUnknownError):
            await send(*args)

    with patch.object(letter_writer, "send_letters", send_once):
        yield


@mutant("a new leader takes the records that were given out for finished", "Q2", kind=QUEUES)
def locked_jobs_lost_after_failover() -> Iterator[None]:
    def removed_if_available(one: Any) -> Any:
        return structs.replace(one, count=0) if one.state == RecordState.AVAILABLE else one

    with _storing(lambda ranges: list(map(removed_if_available, ranges))):
        yield


@mutant("an accept with the receipt of a former lock ends the present one", "Q3", kind=QUEUES)
def former_receipts_count() -> Iterator[None]:
    settle = SharePartition.settle_by_lock

    def settle_any(core: SharePartition, span: Any, lock_id: Any, verdict: Verdict, *more: Any, **named: Any) -> Any:
        for run in core._runs:
            if run.first <= span[0] < run.end and run.lock is not None and verdict is Verdict.ACCEPT:
                lock_id = run.lock[:2]
        return settle(core, span, lock_id, verdict, *more, **named)

    with patch.object(SharePartition, "settle_by_lock", settle_any):
        yield


@mutant("a member's verdict succeeds after its lock has ended", "Q1", "Q3", "Q5", kind=QUEUES)
def former_locks_count() -> Iterator[None]:
    with patch.object(SharePartition, "is_held_by", lambda *_: True):
        yield


@mutant("a share group reads aborted and open transactions", "Q4", kind=QUEUES)
def jobs_of_open_transactions() -> Iterator[None]:
    with patch.object(JobLog, "set_isolation", lambda *_, **__: None):
        yield


@mutant("a new leader forgets delays", "Q5", kind=QUEUES)
def delays_forgotten_after_failover() -> Iterator[None]:
    def without_delay(one: Any) -> Any:
        return structs.replace(one, wait_ms=0) if one.state == RecordState.DELAYED else one

    with _storing(lambda ranges: list(map(without_delay, ranges))):
        yield


@mutant("a snoozed job is ready at once", "Q5", kind=QUEUES)
def snoozes_without_delay() -> Iterator[None]:
    settle = SharePartition._settle

    def at_once(core: SharePartition, runs: Any, verdict: Verdict, now_ms: float, delay_ms: int | None) -> None:
        settle(core, runs, verdict, now_ms, 0 if verdict is Verdict.SNOOZE else delay_ms)

    with patch.object(SharePartition, "_settle", at_once):
        yield


@mutant("leaders ignore a pause", "Q8", kind=THROTTLED_QUEUES)
def pause_ignored() -> Iterator[None]:
    settings_of = context.settings_of
    with patch.object(context, "settings_of", lambda values: settings_of(values)._replace(is_paused=False)):
        yield


@mutant("each leader gets the whole rate of a queue", "Q8", kind=THROTTLED_QUEUES)
def rate_for_each_leader() -> Iterator[None]:
    take = PermitBucket.take

    def take_from_own(bucket: PermitBucket, broker_id: int, *args: Any, **kwargs: Any) -> Any:
        return take(vars(bucket).setdefault(f"own_{broker_id}", PermitBucket()), broker_id, *args, **kwargs)

    with patch.object(PermitBucket, "take", take_from_own):
        yield


@mutant("the rate of a queue is divided evenly between two leaders", "Q8", "Q2", kind=THROTTLED_QUEUES)
def rate_divided_among_leaders() -> Iterator[None]:
    take = PermitBucket.take

    def take_half(bucket: PermitBucket, broker_id: int, count: int, *, rate_per_s: float, now_ms: float) -> Any:
        own = vars(bucket).setdefault(f"own_{broker_id}", PermitBucket())
        return take(own, broker_id, count, rate_per_s=rate_per_s / 2, now_ms=now_ms)

    with patch.object(PermitBucket, "take", take_half):
        yield


@mutant("a new leader does not read the keys of the unfinished jobs", "Q9", kind=ORDERED_QUEUES)
def keys_forgotten_after_failover() -> Iterator[None]:
    begin = KeyOrder.__init__
    with patch.object(KeyOrder, "__init__", lambda order, _unread: begin(order, range(0))):
        yield


@mutant("a job that waits for its retry frees its key", "Q9", kind=ORDERED_QUEUES)
def retries_lose_their_position() -> Iterator[None]:
    release = SharePartition._release

    def release_and_free(core: SharePartition, runs: Any, *more: Any) -> None:
        release(core, runs, *more)
        for run in runs if core.order is not None else ():
            core._unblock(core.order.remove(run.first, run.end))

    with patch.object(SharePartition, "_release", release_and_free):
        yield


@mutant("cancels are not stored", "Q2", kind=CANCELLED_JOBS)
def cancels_stay_in_memory() -> Iterator[None]:
    with patch.object(Cancels, "stored", lambda *_, **__: []):
        yield


@mutant("the endings of jobs are not stored", "Q11", kind=JOB_STATES)
def endings_stay_in_memory() -> Iterator[None]:
    stored = SharePartition.stored

    def without_endings(core: SharePartition, *arguments: Any, **named: Any) -> ShareState:
        return structs.replace(stored(core, *arguments, **named), endings=[])

    with patch.object(SharePartition, "stored", without_endings):
        yield


@mutant("a replay forgets the cancels that the queue has passed", "Q2", kind=JOB_STATES)
def replays_forget_cancels() -> Iterator[None]:
    with patch.object(resets, "_kept_kind", lambda *_: None):
        yield


@mutant("a letter that has outlasted a replay revives its cancelled job", "Q2", kind=JOB_STATES)
def retries_forget_cancels() -> Iterator[None]:
    revive = SharePartition.revive

    def forget_and_revive(core: SharePartition, offset: int) -> None:
        core.cancels.forget(offset)
        revive(core, offset)

    with (
        patch.object(letter_review, "_is_obsolete", lambda *_: False),
        patch.object(SharePartition, "revive", forget_and_revive),
    ):
        yield


@mutant("a resent job counts as gone", "Q11", kind=RESENT_JOBS)
def resent_jobs_are_gone() -> Iterator[None]:
    with patch.object(letter_review, "has_expired", lambda *_: False):
        yield


@mutant("finished jobs are trimmed before the queue's state is stored", "Q10", kind=TRIMMED_QUEUES)
def trims_before_the_commit() -> Iterator[None]:
    async def begin_to_store(one: queue.Queue) -> None:
        one.changed()

    with patch.object(queue.Queue, "store", begin_to_store):
        yield


@mutant("the job of a dead letter without a copy is trimmed", "Q10", kind=TRIMMED_QUEUES)
def trims_ignore_dead_letters() -> Iterator[None]:
    with patch.object(finished_jobs, "first_kept_offset", lambda one: one.core.start_offset):
        yield


@mutant("the default retention does not wait for queues", "S37", kind=EXPIRING_QUEUES)
def retention_ignores_queues() -> Iterator[None]:
    with patch.object(needs, "_needed_jobs", lambda *_: ()), patch.object(LogState, "keep_from"):
        yield


@mutant("the default retention deletes waiting dead letters", "S37", kind=EXPIRING_QUEUES)
def retention_ignores_dead_letters() -> Iterator[None]:
    with patch.object(needs, "_letter_partitions", lambda *_: []):
        yield


@mutant("the default retention goes by timestamps alone", "S37", kind=EXPIRING_QUEUES)
def retention_ignores_file_times() -> Iterator[None]:
    with patch.object(Segment, "modified_ms", 1):
        yield


@mutant("a queue holds the jobs that it has finished", "S37", kind=EXPIRING_QUEUES)
def finished_jobs_stay() -> Iterator[None]:
    with patch.object(ShareState, "needed_offset", 0):
        yield
