"""The pure core of a queue: which records of one partition a share group has given out, to whom, and until when.

The core knows only offsets, and keeps the unfinished ones in runs (`offset_runs.py`). Its driver (`queue.py`) says
which offsets have records. Time is an argument, in milliseconds of a monotonic clock (S20). Only the stored form has
wall times.

Invariants:
- Q1: an accepted or rejected record is never available again, unless an operator retries its dead letter.
- Q2: a record ends by an accept, or is counted as dead, dropped, expired or cancelled. A cancelled record is never
  locked again.
- Q3: a record has at most one lock, and only the holder of that lock changes the record.
- Q5: a delayed record is not available before its time, unless an operator ends its delay. There are never more runs
  than unfinished records.
- Q7: a delivery that its worker can't have begun does not count, up to `LOST_DELIVERIES_MAX` times for a record.
- Q9: in an ordered queue, a blocked record becomes available as soon as it is the head of its key's line.
- Q11: each end of a record other than an accept is noted in `endings` or in `cancels`.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from enum import Enum, auto
from typing import Final, NamedTuple

from msgspec import structs

from broker.groups.share.cancels import Cancels
from broker.groups.share.endings import Endings
from broker.groups.share.state import CancelKind, Ending, RecordState, ShareState, StoredRange, Verdict
from broker.shares.deliveries import Deliveries, DeliveryTotals, Outcome
from broker.shares.key_order import KeyOrder
from broker.shares.limits import Backlog, Limits
from broker.shares.offset_runs import (
    ACQUIRED,
    AVAILABLE,
    BLOCKED,
    DELAYED,
    EXHAUSTED,
    NEVER_MS,
    NO_PAST,
    REJECTED,
    Lock,
    OffsetRun,
    OffsetRuns,
    Past,
)

_OUTCOMES: Final = {
    Verdict.ACCEPT: Outcome.ACCEPTED,
    Verdict.RELEASE: Outcome.RELEASED,
    Verdict.REJECT: Outcome.REJECTED,
    Verdict.GIVE_BACK: Outcome.GIVEN_BACK,
    Verdict.SNOOZE: Outcome.GIVEN_BACK,
}
LOST_DELIVERIES_MAX: Final = 10
"""How often a record's lock may expire before its promised first renewal, until that counts as a delivery too.

A limit is needed because the record itself may be the cause, as when a worker has too little memory to receive it.
"""
DELAYS_ENDED_AT_ONCE: Final = 10_000
"""How many runs one call of `expire` makes available. After an outage, far more may be due."""


class Span(NamedTuple):
    """The offsets from `first` to below `end`, and how often each was delivered."""

    first: int
    end: int
    delivery_count: int


class JobCount(NamedTuple):
    """A lower and an upper bound for a number of jobs.

    They differ if some offsets may have been markers or aborted records.
    """

    at_least: int
    at_most: int


class Form(Enum):
    """The forms in which a state is stored."""

    WHOLE = auto()
    """The whole state with one range for each run, so that a later change can name the ranges."""
    CHANGE = auto()
    """Only what has changed since the previous write (`broker/groups/share/updates.py`)."""


class SharePartition(OffsetRuns):
    """The delivery state of one share group in one partition, in the memory of the leader that has opened it."""

    def __init__(
        self, stored: ShareState, limits: Limits, now_ms: float, wall_ms: int = 0, totals: DeliveryTotals | None = None
    ) -> None:
        """Load the stored state.

        Stored locks get their full duration again from `now_ms`, and delays go on. `wall_ms` is the same moment as
        `now_ms`, on the wall clock. The deliveries that end from now on are added to `totals`.
        """
        super().__init__(stored.next_offset)
        self.limits = limits
        self.epoch = stored.epoch
        self.reset_epoch = stored.reset_epoch
        self.endings = Endings(stored)
        self.cancels = Cancels(stored, self.endings)
        self.cancelled_count = stored.cancelled_count
        self.has_rejected_ahead = False
        """Set when the queue has reached a job of `reject_ahead`. The driver resets it, and stores the state."""
        self.dead_count = stored.dead_count
        self.dropped_count = stored.dropped_count
        self.expired_count = stored.expired_count
        self.expired_at_ms = stored.expired_at_ms
        self.expired_count_min = stored.expired_count_min
        self.whole_from_offset = stored.whole_from_offset
        self.order: KeyOrder | None = None
        """The lines of the keys, if the group has `share.order=key`."""
        self.deliveries = Deliveries(totals or DeliveryTotals(), now_ms)
        self.unconfirmed_locks: set[Lock] = set()
        """The locks whose promised first renewal is not stored yet. The driver removes them when it is."""
        self._stored = stored
        self._lock_number = 0
        for stored_range in stored.ranges:
            run = self._add(
                stored_range.first_offset, stored_range.first_offset + stored_range.count, stored_range.delivery_count
            )
            state = RecordState(stored_range.state)
            rest_ms = stored_range.rest_ms(max(wall_ms, stored.written_at_ms))
            self._set(run, state, now_ms + rest_ms if state in (ACQUIRED, DELAYED) else NEVER_MS)
            # A delay whose stored end is missing or too late stays changed, or the next leader would begin it again.
            if (
                state is not DELAYED
                or stored_range.due_at_ms == wall_ms + rest_ms
                or 0 < stored_range.due_at_ms < wall_ms
            ):
                del self._changed[run.first]
            if state is ACQUIRED:
                run.lock = Lock(stored_range.lock_epoch, stored_range.lock_number, None, stored_range.wait_ms)
                run.is_stored = True
                run.locked_ms = now_ms
        self._end_unlocked_requests()
        self._pass_cancelled()

    def begin_at(self, offset: int) -> None:
        """Let a group that has given out nothing yet begin at a later offset."""
        # A deleted queue with the same name may have run the earlier jobs.
        self.endings.note(max(0, self.next_offset), offset, Ending.UNKNOWN)
        self.next_offset = max(self.next_offset, offset)
        self._pass_cancelled()

    # ---- giving records out

    def new_lock(
        self, member_id: str | None, duration_ms: int, *, renews_first: bool = False, number: int | None = None
    ) -> Lock:
        """Return a lock with the next number, or with a worker's random `number`, which is far above all of those."""
        self._lock_number += 1
        return Lock(self.epoch, number or self._lock_number, member_id, duration_ms, renews_first)

    def next_span(self) -> Span | None:
        """Return the lowest range of offsets that may be acquired, whether or not the log has them yet.

        Records that are available again come before new offsets. Return None if the limits allow no further job.
        """
        if self.counts[AVAILABLE]:
            run = self._first_available()
            if self.limits.frees_delayed:
                # Delays that end together make far more jobs available than the limit.
                free = self.limits.unfinished_max - self.counts[ACQUIRED]
            elif run.delivery_count or self.order is not None:
                return Span(run.first, run.end, run.delivery_count)
            else:  # so does switching the order off
                free = self.limits.unfinished_max - self.unfinished_count + self.counts[AVAILABLE]
            return Span(run.first, min(run.end, run.first + free), run.delivery_count) if free > 0 else None
        has_waiting = self.counts[BLOCKED] or self.counts[DELAYED]
        free = self.free_count() if has_waiting else self.limits.unfinished_max - self.unfinished_count
        if self.cancels.ahead:
            free = min(free, self.cancels.ahead[0] - self.next_offset)
        return Span(self.next_offset, self.next_offset + free, 0) if free > 0 else None

    def free_count(self) -> int:
        """Return how many new offsets the limits allow, whatever their keys are. The number may be negative."""
        return self.limits.free_count(self.backlog())

    def backlog(self) -> Backlog:
        joined_count = 0 if self.order is None else self.order.joined_count
        stretches_count = self.unfinished_count - joined_count
        return Backlog(self.unfinished_count, self.counts[BLOCKED], stretches_count, self.counts[DELAYED])

    def must_run_alone(self, offset: int) -> bool:
        """Return whether the next delivery of this available record is its last, and may crash its worker.

        A record is harmless only if it has run before, and each of its failures is known to have been ordinary.
        """
        run = self.run_at(offset)
        count, ordinary_count = (0, 0) if run is None else (run.delivery_count, run.past.ordinary_count)
        return count + 1 >= self.limits.deliveries_max and not 0 < count == ordinary_count

    def acquire(self, first: int, end: int, lock: Lock) -> None:
        """Lock the offsets [first, end), which must be the beginning of `next_span`, and count a delivery for them.

        The lock can't expire until `start_lock` starts its time.
        """
        if first == self.next_offset:
            self.next_offset = end
            last = self._runs[-1] if self._runs else None
            if last and last.end == first and last.lock is lock and last.delivery_count == 1 and last.past is NO_PAST:
                last.end = end
                self._changed[last.first] = last
                self.counts[ACQUIRED] += end - first
                self.unfinished_count += end - first
                if self.cancels.ahead:
                    self._pass_cancelled()
                return
            run = self._add(first, end, 0)
        else:
            (run,) = self._slice_runs(first, end)
        assert run.state is AVAILABLE, (first, end, run.state)
        self._set(run, ACQUIRED, NEVER_MS)
        run.lock = lock
        run.delivery_count += 1
        if self.cancels.ahead:
            self._pass_cancelled()

    def start_lock(self, first: int, end: int, lock: Lock, now_ms: float) -> None:
        """Start the time of the lock on the offsets [first, end), because their records are sent to the worker now."""
        for run in self._slice_runs(first, end):
            if run.lock is lock:
                run.locked_ms = now_ms
                self._set_due(run, now_ms + lock.duration_ms)

    def give_back(self, first: int, end: int, lock: Lock) -> None:
        """Undo `acquire` for records that never reached the worker, so that this does not count as a delivery."""
        self._give_back([run for run in self._slice_runs(first, end) if run.lock is lock])

    def _give_back(self, runs: list[OffsetRun]) -> None:
        for run in self._end_requested(runs):
            run.delivery_count -= 1
            self._set(run, AVAILABLE, NEVER_MS)

    def pass_over(self, first: int, end: int, new_jobs: JobCount, wall_ms: int) -> bool:
        """Finish the offsets [first, end), at which the log has no record for workers.

        Return whether any offset was finished by this call. `first` must be at most `next_offset`. Locked offsets stay
        unfinished, because their workers have the records.

        Offsets that were given out before are counted as expired. For the offsets from `next_offset` on, `new_jobs`
        says how many were jobs, and those are counted as expired too.
        """
        new_count = max(0, end - self.next_offset)
        if cancelled_count := self.cancels.finished_ahead_count(end):
            new_jobs = JobCount(*(max(0, bound - cancelled_count) for bound in new_jobs))
        if new_jobs.at_most:  # markers alone must not use up the endings
            self.endings.note(self.next_offset, end, Ending.EXPIRED)
        known_count = self._finish_unlocked(first, end, Ending.EXPIRED) - new_count
        if known_count or new_jobs.at_most:
            self.expired_count += known_count + new_jobs.at_most
            self.expired_count_min += known_count + new_jobs.at_least
            self.expired_at_ms = wall_ms
        return known_count + new_count > 0

    def drop(self, first: int, end: int) -> None:
        """Finish the offsets [first, end) and count them as dropped. Locked offsets stay unfinished."""
        cancelled_count = self.cancels.finished_ahead_count(end)
        self.endings.note(self.next_offset, end, Ending.DROPPED)
        self.dropped_count += self._finish_unlocked(first, end, Ending.DROPPED) - cancelled_count

    def truncate(self, end: int) -> None:
        """Forget all offsets from `end` on, because the log was truncated there and other records get these offsets."""
        self.cancels.truncate(end)
        self.endings.truncate(end)
        if end < self.next_offset:
            self._remove(self._slice_runs(end, self.next_offset))
            self.next_offset = end

    def _fail(self, runs: list[OffsetRun], ending: Ending) -> int:
        """Finish the runs without success, and return the number of their records."""
        if runs:
            self.endings.note_all(sorted((run.first, run.end) for run in runs), ending)
        return self._remove(runs)

    def _finish_unlocked(self, first: int, end: int, ending: Ending) -> int:
        """Finish the offsets [first, end) that have no lock, including new offsets, and return their number.

        `ending` is not noted for the new offsets, because only the caller knows whether they were jobs.
        """
        assert first <= self.next_offset, (first, self.next_offset)
        count = self._fail([run for run in self._slice_runs(first, end) if run.state is not ACQUIRED], ending)
        if end > self.next_offset:
            count += end - self.next_offset
            self.next_offset = end
            self._pass_cancelled()
        return count

    # ---- the order of each key

    def set_order(self, *, is_ordered: bool) -> None:
        """Switch the order of each key on or off. After switching it on, the keys of all unfinished jobs are unread."""
        if is_ordered != (self.order is not None):
            self.order = KeyOrder(range(self.start_offset, self.next_offset)) if is_ordered else None
            for run in self._runs:
                if run.state is BLOCKED:
                    self._set(run, AVAILABLE, NEVER_MS)

    def next_unread(self, order: KeyOrder) -> range | None:
        """Return the next consecutive unfinished offsets whose keys must be read, or None if all keys are known."""
        while order.unread:
            offsets = order.unread[-1]
            run = self.run_from(offsets.start)
            if run is not None and (unread := range(max(offsets.start, run.first), min(offsets.stop, run.end))):
                return unread
            order.unread.pop()
        return None

    def note_keys(self, order: KeyOrder, first: int, keys: list[int | None]) -> None:
        """Note the keys of the unfinished jobs from `first` on, which are new or begin `next_unread`."""
        order.add(first, keys, self._is_locked)
        if order.unread:
            order.unread[-1] = range(first + len(keys), order.unread[-1].stop)

    def _is_locked(self, offset: int) -> bool:
        return (run := self.run_at(offset)) is not None and run.state is ACQUIRED

    def block(self, first: int, end: int) -> None:
        """Block the offsets [first, end), which must be the beginning of `next_span`, until their keys are free."""
        (run,) = [self._add(first, end, 0)] if first == self.next_offset else self._slice_runs(first, end)
        self.next_offset = max(self.next_offset, end)
        self._set(run, BLOCKED, NEVER_MS)
        self._join_blocked(end)
        self._join_blocked(first)
        self._pass_cancelled()

    def _join_blocked(self, offset: int) -> None:
        """Join the blocked runs that meet at `offset`, or each job of a busy key would be stored as its own range."""
        if not 0 < (index := bisect_left(self._firsts, offset)) < len(self._runs):
            return
        low = self._runs[index - 1]
        high = self._runs[index]
        is_alike = low.state is high.state and low.delivery_count == high.delivery_count and low.past == high.past
        if is_alike and low.end == high.first:
            del self._runs[index], self._firsts[index]
            low.end = high.end
            self._changed[low.first] = low
            self._changed[offset] = None

    def _unblock(self, offsets: list[int]) -> None:
        for offset in offsets:
            if (run := self.run_at(offset)) is not None and run.state is BLOCKED:
                self._set(self._slice_runs(offset, offset + 1)[0], AVAILABLE, NEVER_MS)

    def _on_removed(self, runs: list[OffsetRun]) -> None:
        if self.order is not None:
            for run in reversed(runs):  # a long line is cheapest to shorten at its end
                self._unblock(self.order.remove(run.first, run.end))

    # ---- an operator's actions

    def end_delay(self, offset: int) -> None:
        """Make a delayed record available now."""
        (run,) = self._slice_runs(offset, offset + 1)
        assert run.state is DELAYED, (offset, run.state)
        self._set(run, AVAILABLE, NEVER_MS)

    def cancel(self, first: int, end: int, now_ms: float) -> list[range]:
        """Reject the waiting and the delayed records among the offsets [first, end), and return their offsets."""
        runs = [run for run in self._slice_runs(first, end) if run.state in (AVAILABLE, BLOCKED, DELAYED)]
        self._give_up(runs, REJECTED, now_ms)
        return [range(run.first, run.end) for run in runs]

    # ---- cancelled jobs

    def withdraw(self, offset: int) -> None:
        """Finish an unfinished job without a dead letter. A locked job is finished when its delivery ends.

        The job must not be dying, and not be in `cancels`.
        """
        if offset >= self.next_offset:
            self.cancels.add_ahead(offset, CancelKind.FINISHED)
            self.cancelled_count += 1
            self._pass_cancelled()
            return
        (run,) = self._slice_runs(offset, offset + 1)
        assert run.state < REJECTED, (offset, run.state)
        self.cancels.request(offset)
        if run.state is not ACQUIRED:
            self._end_requested([run])

    def reject_ahead(self, offset: int) -> None:
        """Have a job that the queue has not reached rejected on arrival. It must not be in `cancels`."""
        assert offset >= self.next_offset, (offset, self.next_offset)
        self.cancels.add_ahead(offset, CancelKind.REJECTED)
        self._pass_cancelled()

    def _pass_cancelled(self) -> None:
        """Move `next_offset` past the cancelled jobs that it has come to, so that `next_span` never begins with one."""
        while self.cancels.ahead and self.cancels.ahead[0] <= self.next_offset:
            offset, kind = self.cancels.pop_ahead()
            if offset < self.next_offset:  # its record has left the log
                self.finished.append(range(offset, offset + 1))
                continue
            self.next_offset += 1
            if kind is CancelKind.REJECTED:
                self.has_rejected_ahead = True
                self._give_up([self._add(offset, offset + 1, 0)], REJECTED, NEVER_MS)

    def _end_requested(self, runs: list[OffsetRun]) -> list[OffsetRun]:
        """Finish the runs whose cancel was requested, and return the others. Such a run has only one record."""
        requested = self.cancels.requested
        if not requested:
            return runs
        others = [run for run in runs if run.first not in requested]
        ended = [run for run in runs if run.first in requested]
        self.cancelled_count += self._remove(ended)
        for run in ended:
            self.cancels.finish(run.first)
        return others

    def _end_unlocked_requests(self) -> None:
        """Finish the loaded jobs whose cancel was requested, and whose locks have ended with the former leader."""
        for offset in list(self.cancels.requested):
            runs = self._slice_runs(offset, offset + 1)
            if offset >= self.next_offset:
                self.cancels.forget(offset)
            elif not runs:  # an operator has skipped the job
                self.cancelled_count += 1
                self.cancels.finish(offset)
            elif runs[0].state is not ACQUIRED:
                self._end_requested(runs)

    # ---- verdicts

    def is_held_by(self, member_id: str, first: int, end: int) -> bool:
        """Return whether the member has locked all offsets [first, end). Offsets below `start_offset` are ignored."""
        at = max(first, self.start_offset)
        index = bisect_right(self._firsts, at) - 1
        while at < end:
            run = self._runs[index] if 0 <= index < len(self._runs) else None
            if run is None or not run.first <= at < run.end or run.lock is None or run.lock.member_id != member_id:
                return False
            at = run.end
            index = index + 1
        return True

    def settle(self, member_id: str, spans: list[tuple[int, int]], verdict: Verdict, now_ms: float) -> None:
        """Apply a member's verdict to the offsets in `spans` that the member has locked. Spans must not overlap."""
        held = [
            run
            for first, end in spans
            for run in self._slice_runs(first, end)
            if run.lock is not None and run.lock.member_id == member_id
        ]
        self._settle(held, verdict, now_ms, None)

    def settle_by_lock(
        self,
        span: tuple[int, int],
        lock_id: tuple[int, int],
        verdict: Verdict,
        now_ms: float,
        delay_ms: int | None,
        *,
        is_ordinary_failure: bool = False,
    ) -> list[tuple[int, int]]:
        """Apply an HTTP worker's verdict to the offsets in `span` that have the lock `lock_id` (epoch and number).

        Return the ranges of offsets for which the verdict fails. `delay_ms`, if given, replaces the group's delay for a
        release. A verdict on a finished record does not fail, so that a worker can repeat its request. Only the renewal
        of a finished record fails.
        """
        first, end = span
        # A lock from before the group's last reset is void, and offsets from `next_offset` on have no lock.
        if lock_id[0] < self.reset_epoch or first >= self.next_offset:
            return [span]
        held: list[OffsetRun] = []
        failed = [(self.next_offset, end)] if end > self.next_offset else []
        end = min(end, self.next_offset)
        at = first
        is_renewal = verdict is Verdict.RENEW
        for run in self._slice_runs(first, end):
            if is_renewal and at < run.first:
                failed.append((at, run.first))
            at = run.end
            lock = run.lock
            if lock is not None and lock.member_id is None and (lock.epoch, lock.number) == lock_id:
                held.append(run)
            # A rejected or exhausted record only waits for its dead letter, so for the worker it is finished.
            elif is_renewal or run.state < REJECTED:
                failed.append((run.first, run.end))
        if is_renewal and at < end:
            failed.append((at, end))
        if is_ordinary_failure and verdict is Verdict.RELEASE:
            for run in held:
                run.past = run.past._replace(ordinary_count=run.past.ordinary_count + 1)
        self._settle(held, verdict, now_ms, delay_ms)
        return failed

    def give_back_by_lock(self, lock_id: tuple[int, int]) -> None:
        """Make all records under an HTTP worker's lock available again, without counting a delivery."""
        for run in list(self._locked):
            if (lock := run.lock) is not None and lock.member_id is None and (lock.epoch, lock.number) == lock_id:
                self.give_back(run.first, run.end, lock)

    def set_lock_duration(self, member_id: str, span: tuple[int, int], duration_ms: int) -> None:
        """Set the duration that the member's locks on the offsets in `span` get at their next renewal."""
        for run in self._slice_runs(*span):
            if run.lock is not None and run.lock.member_id == member_id and run.lock.duration_ms != duration_ms:
                run.lock = run.lock._replace(duration_ms=duration_ms)

    def release_all(self, member_id: str, now_ms: float) -> bool:
        """Release all records that the member has locked, without a delay. Return whether it had any."""
        runs = [run for run in self._locked if run.lock is not None and run.lock.member_id == member_id]
        self._settle(runs, Verdict.RELEASE, now_ms, 0)
        return bool(runs)

    def gives_up(self, offset: int, verdict: Verdict) -> bool:
        """Return whether this verdict on a locked record would be its final failure."""
        is_last = (run := self.run_at(offset)) is not None and run.delivery_count >= self.limits.deliveries_max
        return verdict is Verdict.REJECT or (verdict is Verdict.RELEASE and is_last)

    def _settle(self, runs: list[OffsetRun], verdict: Verdict, now_ms: float, delay_ms: int | None) -> None:
        if verdict is not Verdict.RENEW:
            self._count_deliveries(runs, _OUTCOMES[verdict], now_ms)
        if verdict is Verdict.ACCEPT:
            self._remove(runs)
            if self.cancels.requested:
                for offset in self.cancels.requested.keys() & {run.first for run in runs}:
                    self.cancels.forget(offset)
        elif verdict is Verdict.RELEASE:
            self._release(runs, now_ms, delay_ms)
        elif verdict is Verdict.REJECT:
            self._give_up(self._end_requested(runs), REJECTED, now_ms)
        elif verdict is Verdict.GIVE_BACK:
            self._give_back(runs)
        elif verdict is Verdict.SNOOZE:
            for run in self._end_requested(runs):
                wait_ms = self._retry_delay_ms(run, delay_ms)
                run.delivery_count -= 1
                self._set(run, DELAYED if wait_ms else AVAILABLE, now_ms + wait_ms if wait_ms else NEVER_MS)
        else:
            for run in runs:
                assert run.lock is not None
                if run.lock.renews_first and not run.is_stored:
                    self.unconfirmed_locks.add(run.lock)
                # A renewal. From now on an HTTP worker's lock is stored, so that it survives a change of leader.
                run.is_stored = run.lock.member_id is None
                self._changed[run.first] = run
                self._set_due(run, now_ms + run.lock.duration_ms)

    def _count_deliveries(self, runs: list[OffsetRun], outcome: Outcome, now_ms: float) -> None:
        for run in runs:
            if run.locked_ms != NEVER_MS:  # otherwise the records have not been sent to the worker
                self.deliveries.add(outcome, run.end - run.first, now_ms - run.locked_ms)

    def _release(self, runs: list[OffsetRun], now_ms: float, delay_ms: int | None) -> None:
        """Make the runs available again after their delay, or give them up if they have used all their deliveries."""
        exhausted = []
        for run in self._end_requested(runs):
            if run.delivery_count >= self.limits.deliveries_max:
                exhausted.append(run)
                continue
            wait_ms = self._retry_delay_ms(run, delay_ms)
            self._set(run, DELAYED if wait_ms else AVAILABLE, now_ms + wait_ms if wait_ms else NEVER_MS)
        self._give_up(exhausted, EXHAUSTED, now_ms)

    def _retry_delay_ms(self, run: OffsetRun, chosen_ms: int | None) -> int:
        """Return the delay that the worker has chosen, or else the group's delay for the run's delivery count."""
        if chosen_ms is None and (delays_ms := self.limits.delays_ms):
            return delays_ms[min(run.delivery_count, len(delays_ms)) - 1]
        return chosen_ms or 0

    def _give_up(self, runs: list[OffsetRun], state: RecordState, now_ms: float) -> None:
        """Let the runs wait for their dead letters in `state`, or drop them if the group has no dead letters."""
        if self.limits.has_dead_letters:
            for run in runs:
                run.past = Past(last_lock=run.lock, given_up_ms=now_ms)
                self._set(run, state, NEVER_MS)
        else:
            self.dropped_count += self._fail(runs, Ending.DROPPED)

    # ---- time

    def expire(self, now_ms: float) -> bool:
        """End the locks and delays whose time has come; returns whether there were any."""
        if now_ms < self.due_ms:
            return False
        unlocked = []
        ended = [run for run in self._locked if run.due_ms <= now_ms]
        ended += self._pop_due_delays(now_ms, DELAYS_ENDED_AT_ONCE)
        self.due_ms = min([run.due_ms for run in self._locked if run.due_ms > now_ms], default=NEVER_MS)
        if self._delays:
            self.due_ms = min(self.due_ms, self._delays[0][0])
        for run in ended:
            if run.lock is None:
                self._set(run, AVAILABLE, NEVER_MS)
            elif (
                run.lock.renews_first
                and (not run.is_stored or run.lock in self.unconfirmed_locks)
                and run.past.lost_count < LOST_DELIVERIES_MAX
            ):
                # The job has not run: the answer with the record was lost, or its renewal could not be stored.
                run.past = run.past._replace(lost_count=run.past.lost_count + 1)
                self._give_back([run])
            else:
                unlocked.append(run)
        self._count_deliveries(unlocked, Outcome.LOCK_EXPIRED, now_ms)
        self._release(unlocked, now_ms, 0)
        return bool(ended)

    def skip_time(self, skipped_ms: int) -> None:
        """Move the ends of all locks and delays `skipped_ms` earlier, as if that time had passed."""
        for run in self._runs:
            run.locked_ms -= skipped_ms
            self._set_due(run, run.due_ms - skipped_ms)
            self._changed[run.first] = run

    def longest_run_ms(self, now_ms: float) -> int | None:
        """Return for how long the job with the oldest lock has been with its worker, or None if no worker has a job."""
        since_ms = min((run.locked_ms for run in self._locked), default=NEVER_MS)
        return None if since_ms == NEVER_MS else int(now_ms - since_ms)

    def http_locks_end_ms(self, now_ms: float) -> float:
        """Return the time at which the last lock of an HTTP worker ends unless renewed, or `now_ms` without locks."""
        end_ms = now_ms
        for run in self._locked:
            if run.lock is not None and run.lock.member_id is None:
                end_ms = max(end_ms, min(run.due_ms, now_ms + run.lock.duration_ms))
        return end_ms

    def all_http_locks(self) -> Iterator[tuple[tuple[int, int], range]]:
        """Yield the same as `http_locks`, for all offsets and in any order."""
        for run in self._locked:
            if run.lock is not None and run.lock.member_id is None:
                yield (run.lock.epoch, run.lock.number), range(run.first, run.end)

    def http_locks(self, first: int, end: int) -> Iterator[tuple[tuple[int, int], range]]:
        """Yield the lock's (epoch, number) and the offsets of each run in [first, end) that an HTTP worker holds."""
        for index in range(max(0, bisect_right(self._firsts, first) - 1), bisect_right(self._firsts, end - 1)):
            run = self._runs[index]
            if run.lock is not None and run.lock.member_id is None:
                yield (run.lock.epoch, run.lock.number), range(max(first, run.first), min(end, run.end))

    # ---- dead letters

    def is_unfinished(self, offset: int) -> bool:
        """Return whether the record at `offset` is still unfinished. `offset` must be below `next_offset`."""
        return self.run_at(offset) is not None

    def revive(self, offset: int) -> None:
        """Make a finished record available again, with a delivery count of 0."""
        assert offset < self.next_offset, (offset, self.next_offset)
        assert not self.is_unfinished(offset), offset
        assert not self.cancels.is_by_reference(offset), offset
        index = bisect_right(self._firsts, offset)
        self.endings.note(offset, offset + 1, None)
        self._set(self._add(offset, offset + 1, 0), AVAILABLE, NEVER_MS)
        # `_add` has appended the run, so move it to its position in the order of offsets.
        self._runs.insert(index, self._runs.pop())
        self._firsts.insert(index, self._firsts.pop())
        if self.order is not None:
            self.order.unread.append(range(offset, offset + 1))

    def dead_letters(self) -> list[tuple[Span, RecordState]]:
        """Return the rejected and the exhausted records, which wait to be copied to the topic of dead letters."""
        return sorted((Span(run.first, run.end, run.delivery_count), run.state) for run in self._dying)

    def last_locks(self) -> list[Lock]:
        """Return the locks under which the records that wait for their dead letters were given up."""
        return [run.past.last_lock for run in self._dying if run.past.last_lock is not None]

    def finish_dead_letters(self, first: int, end: int) -> None:
        """Finish the records in [first, end) whose dead letters have been written, and count them as dead."""
        dying = [run for run in self._slice_runs(first, end) if run.state >= REJECTED]
        self.dead_count += self._fail(dying, Ending.DEAD)

    # ---- the stored form

    def stored(
        self, now_ms: float, *, sequence: int, log_epoch: int, wall_ms: int, form: Form = Form.WHOLE
    ) -> ShareState:
        """Return the state to store at the coordinator, from which the next leader would go on."""
        if form is Form.CHANGE:
            changed = self._changed.items()
            ranges = [StoredRange(at) if run is None else run.stored(now_ms, wall_ms) for at, run in changed]
            endings = list(self.endings.changed.values())
        else:
            ranges = [run.stored(now_ms, wall_ms) for run in self._runs]
            endings = list(self.endings.ranges)
        return structs.replace(
            self._stored,
            sequence=sequence,
            log_epoch=log_epoch,
            next_offset=self.next_offset,
            ranges=ranges,
            dead_count=self.dead_count,
            dropped_count=self.dropped_count,
            expired_count=self.expired_count,
            expired_at_ms=self.expired_at_ms,
            expired_count_min=self.expired_count_min,
            whole_from_offset=self.whole_from_offset,
            written_at_ms=wall_ms if self.counts[DELAYED] else 0,
            endings=endings,
            endings_known_from=self.endings.known_from,
            cancels_known_from=self.endings.cancels_known_from,
            cancels=self.cancels.stored(is_change=form is Form.CHANGE) if self.cancels.is_used else [],
            cancelled_count=self.cancelled_count,
        )

    def forget_changes(self) -> None:
        """Make the present state the base of the next change that `stored` returns."""
        self._changed = {}
        self.finished = []
        self.cancels.changed = {}
        self.endings.changed = {}
