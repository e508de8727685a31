"""Plans the transactions of one partition: which records run together, and which are parked.

A transaction that fails is rolled back as a whole. If it is known which record has failed, the earlier ones run again,
and that record is parked. Otherwise the records are halved until one is left.

A record may also kill the process. So a `Trial` is committed before the first transaction of an instance, and before
each retry. Whoever finds a trial of several records runs them one by one, and a trial of one record is its failure.

Invariant (P9): a record runs only if no earlier record of its key is parked.
"""

from __future__ import annotations

import functools
import math
from bisect import bisect_left
from contextvars import copy_context
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from kraft_log.core.inbox.attempts import Failure, Work, scope_of
from kraft_log.core.inbox.pages import Cursor, Page
from kraft_log.core.inbox.problems import first_line
from kraft_log.core.inbox.store import Change, MovedError, Trial, Verdict, hash_of, new_stamp
from kraft_log.core.queues.failure_texts import stored_reason
from kraft_log.core.queues.handlers import REASON_LENGTH_MAX, deciding_error, log
from kraft_log.errors import Reject, Retry

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kraft_log.core.databases.database import Execute
    from kraft_log.core.inbox.attempts import Attempts
    from kraft_log.core.inbox.handlers import Handler
    from kraft_log.core.inbox.pages import Position
    from kraft_log.core.inbox.store import PositionRow, Store
    from kraft_log.records import Record

RECORDS_MAX: Final = 500
LOCK_RETRY_S: Final = 10.0
"""When a record runs again whose handler has waited too long for a lock."""
LOST_CONNECTIONS_MAX: Final = 5
"""A record is at fault if the connection ends this often in a row while it runs."""


class Surroundings(NamedTuple):
    """What all partitions of an instance share."""

    name: str
    instance: int
    store: Store
    attempts: Attempts
    retry_delays_s: Sequence[float]
    parked_max: int
    secrets: Callable[[], Sequence[str]]
    decoded: Callable[[Record], Record]
    """Decodes a parked record whose schema could not be read earlier."""


class HeldUpError(Exception):
    """A transaction has failed through no fault of a record. The cause is its error."""


class _Batch(NamedTuple):
    """The next records that may run, from the log or from the parked ones."""

    records: Sequence[Record]
    after_success: Callable[[int], Change]
    """Returns the change after this many of the records."""
    after_failure: Callable[[Verdict], Change]
    """Returns the change after a failure of the first record."""
    failures_count: int = 0
    is_retry: bool = False


class Partition:
    """What an instance knows of a partition, as long as the database has the stamp of `row`."""

    def __init__(self, shared: Surroundings, handler: Handler, row: PositionRow) -> None:
        self.row = row
        self.name = f"{row.topic}-{row.partition}"
        self.cursor = Cursor(row.position)
        """Where the next page begins."""
        self.has_read = False
        self.applied_count = 0
        self.paused_until_s = -math.inf
        self._shared = shared
        self._handler = handler
        self._page: Page | None = None
        self._blocked_keys = shared.store.blocked_keys(shared.attempts.read, row.id) if row.parked_count else set()
        self._needs_trial = True
        self._alone_count = 0
        """How many of the next records run one by one, each with a trial."""
        self._suspects_count = 0
        """How many of the next records have failed together."""
        self._failures: dict[int, Failure] = {}
        """The failures that are still to be stored, by their record's offset."""
        self._lost_connections = (-1, 0)
        """The offset of a record, and how often in a row the connection has ended while it ran."""
        self._has_failed_again = False
        """Whether the last commit was for a retry that has failed."""
        if (trial := row.trial) is not None and trial.instance != shared.instance:
            if trial.records_count == 1:
                self._failures[trial.offset] = Failure(ChildProcessError("its process has ended while it ran"))
            else:
                self._alone_count = trial.records_count

    @property
    def is_full(self) -> bool:
        return self.row.parked_count >= self._shared.parked_max

    @property
    def wants_retry(self) -> bool:
        """Whether parked records run next. They go first, or a busy key would park records faster than they leave."""
        has_had_turn = self._has_failed_again and self.has_page and not self.is_full
        return self.row.has_due_records and not has_had_turn

    @property
    def has_page(self) -> bool:
        return self._page is not None

    @property
    def has_unstored_failure(self) -> bool:
        return bool(self._failures)

    def take(self, page: Page) -> None:
        """Take the page that begins at `cursor`."""
        self.cursor = page.end
        self.has_read = True
        if page.records or page.end.position != self.row.position:
            self._page = page

    def stop(self, reason: str) -> None:
        self._write(Change(self.row.position, stop_reason=reason))

    # ---- the next transaction

    def apply_page(self) -> None:
        """Apply or park the next records of the page. Raises MovedError, HeldUpError or an error of the database."""
        assert self._page is not None
        page = self._page
        first = bisect_left(page.records, self.row.position.offset or 0, key=attrgetter("offset"))
        taken = page.records[first : first + RECORDS_MAX]
        blocked = (
            [index for index, record in enumerate(taken) if self._is_blocked(record)] if self._blocked_keys else []
        )
        if len(blocked) >= (room := self._shared.parked_max - self.row.parked_count):
            del blocked[room:]
            taken = taken[: blocked[-1] + 1]
        free = sorted(set(range(len(taken))).difference(blocked))

        def change_before(end: int, *failed: tuple[Record, Verdict]) -> Change:
            parks = [(taken[index], None) for index in blocked if index < end]
            return Change(self._position_after(page, first + end), [*parks, *failed])

        self._run(
            _Batch(
                [taken[index] for index in free],
                lambda count: change_before(free[count] if count < len(free) else len(taken)),
                lambda verdict: change_before(free[0] + 1, (taken[free[0]], verdict)),
            )
        )
        if self.row.position == page.end.position:
            self._page = None

    def retry_next(self) -> None:
        """Run the parked records of the key that has been due for the longest. Raises the same as `apply_page`."""
        shared = self._shared
        rows = shared.store.next_due(shared.attempts.read, self.row.id, RECORDS_MAX)
        if not rows:
            self.row = self.row._replace(has_due_records=False)
            return
        unchanged = Change(self.row.position, stop_reason=self.row.stop_reason)
        self._run(
            _Batch(
                [shared.decoded(row.record) for row in rows],
                lambda count: unchanged._replace(applied=rows[:count]),
                lambda verdict: unchanged._replace(failed_again=(rows[0], verdict)),
                rows[0].failures_count,
                is_retry=True,
            )
        )

    def _is_blocked(self, record: Record) -> bool:
        return hash_of(record.key) in self._blocked_keys

    @staticmethod
    def _position_after(page: Page, count: int) -> Position:
        return page.end.position if count == len(page.records) else page.end.position.after(page.records[count - 1])

    def _run(self, batch: _Batch) -> None:
        if not batch.records:
            self._write(batch.after_success(0))
            return
        if (failure := self._failures.get(batch.records[0].offset)) is not None:
            self._park_first(batch, failure)
            return
        records = batch.records[: self._count_to_run(batch.records)]
        if batch.is_retry or self._needs_trial or self._alone_count:
            self._write_trial(Trial(self._shared.instance, records[0].offset, len(records)))
        stamp = new_stamp()

        def end(execute: Execute, count: int) -> tuple[Change, PositionRow, bool]:
            change = batch.after_success(count)
            return change, *self._shared.store.save(execute, row, stamp, change)

        row = self.row  # an attempt that was given up may still run after a later one has changed `self.row`
        begin = functools.partial(self._shared.store.lock, row=row, stamp=stamp)
        outcome = self._shared.attempts.run(Work(self._handler, records, begin, end, batch.failures_count + 1))
        if isinstance(outcome, Failure):
            self._on_failure(batch, len(records), outcome)
            return
        count, (change, saved, is_key_free) = outcome
        self._on_commit(change, saved, is_key_free=is_key_free)
        self._on_passed(count)
        self.applied_count += count
        if not batch.is_retry:
            self._needs_trial = False

    def _count_to_run(self, records: Sequence[Record]) -> int:
        if self._alone_count:
            return 1
        count = math.ceil(self._suspects_count / 2) or len(records)
        if not self._failures:
            return count
        return min([count, *(index for index, record in enumerate(records) if record.offset in self._failures)])

    def _write_trial(self, trial: Trial | None) -> None:
        self._write(Change(self.row.position, trial=trial, stop_reason=self.row.stop_reason))

    def _write(self, change: Change) -> None:
        store = self._shared.store
        row = self.row
        stamp = new_stamp()

        def work(execute: Execute) -> tuple[PositionRow, bool]:
            store.lock(execute, row, stamp)
            return store.save(execute, row, stamp, change)

        saved, is_key_free = self._shared.attempts.write(work)
        self._on_commit(change, saved, is_key_free=is_key_free)

    def _on_commit(self, change: Change, saved: PositionRow, *, is_key_free: bool) -> None:
        self.row = saved
        self._has_failed_again = change.failed_again is not None
        for record, verdict in change.parks:
            if verdict is not None and (key_hash := hash_of(record.key)) is not None:
                self._blocked_keys.add(key_hash)
        if is_key_free:
            self._blocked_keys.discard(hash_of(change.applied[0].record.key))

    def _on_passed(self, count: int) -> None:
        self._alone_count = max(0, self._alone_count - count)
        self._suspects_count = max(0, self._suspects_count - count)
        self._lost_connections = (-1, 0)

    # ---- failures

    def _on_failure(self, batch: _Batch, run_count: int, failure: Failure) -> None:
        suspects = failure.suspects
        last_offset = batch.records[suspects[-1]].offset
        if failure.cause == "connection":
            former_offset, former_count = self._lost_connections
            self._lost_connections = (last_offset, former_count + 1 if last_offset == former_offset else 1)
        is_passing = failure.cause == "connection" and self._lost_connections[1] < LOST_CONNECTIONS_MAX
        if is_passing or failure.cause == "conflict":
            if failure.cause == "conflict":  # a smaller transaction holds fewer locks
                self._suspects_count = suspects.stop
                if self.row.trial is not None:  # the next owner would take it for a death
                    self._write_trial(None)
            raise HeldUpError from failure.error
        if run_count < len(batch.records):  # these records may have made the next one fail
            self._failures.pop(batch.records[run_count].offset, None)
        if len(suspects) > 1 and failure.is_overdue:  # each half would cost the time limit again
            self._alone_count = suspects.stop
            self._write_trial(Trial(self._shared.instance, batch.records[0].offset, suspects.stop))
            return
        if len(suspects) > 1:
            if not self._suspects_count:
                text = "inbox %s: %d records of %s have failed together, and run in smaller transactions: %s"
                log.warning(text, self._shared.name, len(suspects), self.name, first_line(failure.error))
            self._suspects_count = suspects.stop
            return
        self._suspects_count = 0
        self._failures[last_offset] = failure
        if suspects[0] == 0:
            self._park_first(batch, failure)

    def _park_first(self, batch: _Batch, failure: Failure) -> None:
        record = batch.records[0]
        verdict = self._verdict(failure, batch.failures_count)
        try:
            self._write(batch.after_failure(verdict))
        except MovedError:
            fate = "but its position has changed meanwhile, as when a function fails after the commit"
            self._report(record, failure, batch.failures_count + 1, fate)
            raise
        del self._failures[record.offset]
        self._on_passed(1)
        fate = "and waits for a person" if verdict.delay_s is None else f"and runs again in {verdict.delay_s:g} s"
        self._report(record, failure, batch.failures_count + 1, fate)

    def _verdict(self, failure: Failure, earlier_count: int) -> Verdict:
        error = deciding_error(failure.error)
        try:
            text = f"{type(error).__name__}: {str(error)[:REASON_LENGTH_MAX]}".removesuffix(": ")
        except Exception:  # noqa: BLE001 - its `__str__` is the application's
            text = type(error).__name__
        text = stored_reason(text, self._shared.secrets()).replace("\0", "\\x00")  # PostgreSQL refuses that character
        if failure.cause == "lock":
            return Verdict(earlier_count, LOCK_RETRY_S, text)
        chosen_s: float | None = getattr(error, "delay_s", None) if isinstance(error, Retry) else None
        if isinstance(error, Retry) and not error.uses_delivery:
            return Verdict(earlier_count, chosen_s, text)
        delays_s = self._shared.retry_delays_s
        if isinstance(error, Reject) or earlier_count >= len(delays_s):
            return Verdict(earlier_count + 1, None, text)
        return Verdict(earlier_count + 1, delays_s[earlier_count] if chosen_s is None else chosen_s, text)

    def _report(self, record: Record, failure: Failure, run: int, fate: str) -> None:
        """Log a failure. The application's tools get one error event for it, unless the handler has planned it."""
        name = self._shared.name
        line = f"inbox {name}: {self.name} offset {record.offset} has failed, {fate}"
        if failure.cause == "lock" or isinstance(deciding_error(failure.error), Reject | Retry):
            log.warning("%s: %s", line, first_line(deciding_error(failure.error)))
            return

        def report() -> None:
            scope = None if failure.context is not None else scope_of(record, name, run)
            if scope is not None:
                scope.report(failure.error)
            log.error("%s", line, exc_info=failure.error)
            if scope is not None:
                scope.end("release", is_too_late=False)

        (copy_context() if failure.context is None else failure.context).run(report)
