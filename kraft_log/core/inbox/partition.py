"""Plans the transactions of one partition: which records run next, and which are parked.

Each record has its own transaction, unless the handler takes a list. A list that fails is halved until one record is
left.

A record may also kill the process. So a `Trial` is committed before the first transaction of an instance, and before
each retry. Whoever finds a trial of several records runs them one by one, and a trial of one record is its failure.

Invariant (P9): a record runs only if no earlier record of its key is parked.
"""

from __future__ import annotations

import functools
import itertools
import math
from bisect import bisect_left
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import structs

from kraft_log.core.inbox import stops
from kraft_log.core.inbox.late_schemas import encoded_part
from kraft_log.core.inbox.pages import Cursor, Page
from kraft_log.core.inbox.series import Failure, Work
from kraft_log.core.inbox.store import Change, MovedError, Trial, Verdict, hash_of
from kraft_log.core.inbox.verdicts import (
    DOUBTFUL_FAILURES_MAX,
    History,
    RetryRules,
    report,
    report_after_commit,
    verdict_of,
)
from kraft_log.core.logs import log
from kraft_log.core.outbox.repeats import present_repeat
from kraft_log.core.problems import first_line
from kraft_log.errors import KraftError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from kraft_log.core.databases.database import Execute
    from kraft_log.core.inbox.attempts import Attempts
    from kraft_log.core.inbox.facts import Commit, Facts, RepeatKind
    from kraft_log.core.inbox.handlers import Handler
    from kraft_log.core.inbox.held_rows import HeldRows
    from kraft_log.core.inbox.late_schemas import Encoded, LateSchemas
    from kraft_log.core.inbox.pages import Position
    from kraft_log.core.inbox.store import PositionRow, Store
    from kraft_log.core.outbox.repeats import Repeat
    from kraft_log.records import Record

RECORDS_MAX: Final = 500
DECODED_KEYS_MAX: Final = 100
"""How many parked keys are decoded in one turn."""


class Surroundings(NamedTuple):
    """What all partitions of an instance share."""

    name: str
    instance: int
    store: Store
    attempts: Attempts
    rules: RetryRules
    parked_max: int
    secrets: Callable[[], Sequence[str]]
    held_rows: HeldRows


class HeldUpError(Exception):
    """A transaction has failed, perhaps through no fault of a record. The cause is its error."""


class _Batch(NamedTuple):
    """The next records that may run, from the log or from the parked ones."""

    records: Sequence[Record]
    after_success: Callable[[range], Change]
    """Returns the change for a transaction with these of the records."""
    after_failure: Callable[[Verdict], Change]
    """Returns the change after a failure of the first record."""
    history: History = History()
    is_retry: bool = False


class _Saved(NamedTuple):
    change: Change
    row: PositionRow
    is_key_free: bool
    records_count: int = 0
    repeat: Repeat | None = None


class Partition:
    """What an instance knows of a partition, as long as the database has the stamp of `row`."""

    def __init__(
        self, shared: Surroundings, handler: Handler, schemas: LateSchemas, row: PositionRow, facts: Facts
    ) -> None:
        self.row = row
        self.facts = facts
        self.unseen_commits: list[Commit] = []
        """The group's commits that `see_commits` must compare with the position, before anything is applied."""
        self.is_at_first_records = True
        """Whether no page has had a record, or has reached the log's end."""
        self.name = f"{row.topic}-{row.partition}"
        self.cursor = Cursor(row.position)
        """Where the next page begins."""
        self.has_read = False
        self.applied_count = 0
        self.failures_count = 0
        self._shared = shared
        self._handler = handler
        self._schemas = schemas
        self._page: Page | None = None
        self._blocked_keys = shared.store.blocked_keys(shared.attempts.read, row.id) if row.parked_count else set()
        self._encoded_keys: dict[str, Encoded] | None = None
        """The parked keys that are not decoded, by their hashes. They are read once a page has decoded keys."""
        self._keys_to_decode: list[str] | None = []
        """Those of them to try before the page is applied. None means all."""
        self._needs_trial = True
        self._alone_count = 0
        """How many of the next records run one by one, each with a trial."""
        self._suspects_count = 0
        """How many of the next records have failed together."""
        self._failures: dict[int, Failure] = {}
        """The failures that are still to be stored, by their record's offset."""
        self._doubtful_counts: dict[int, int] = {}
        """How often in a row each record has failed in a way that may be the database's fault, by its offset."""
        if (trial := row.trial) is not None and trial.instance != shared.instance:
            if trial.records_count == 1:
                self._failures[trial.offset] = Failure(ChildProcessError("its process has ended while it ran"))
            else:
                self._alone_count = trial.records_count

    @property
    def is_full(self) -> bool:
        return self.row.parked_count >= self._shared.parked_max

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
        self.is_at_first_records &= not (page.records or page.is_at_end)
        if page.records or page.end.position != self.row.position:
            self._page = page
            self._keys_to_decode = None if page.key_schema_ids else []

    def stop(self, reason: str) -> None:
        is_repeating = (self.row.position.offset or 0) < self.facts.in_log(self.row.position.topic_id).repeat_end
        self._write(self._unchanged._replace(stop_reason=stops.during_repeat(reason) if is_repeating else reason))

    def see_commits(self) -> None:
        """Store what the `unseen_commits` show: a restore of the database, or another consumer (P10, P11)."""
        position = self.row.position
        former = self.facts
        facts = former
        stop_reason = self.row.stop_reason
        for commit in self.unseen_commits:
            facts = facts.after_seeing(commit, position)
            if stop_reason is None and former.is_overtaken_by(commit, position):
                stop_reason = stops.overtaken(commit.offset, position.offset or 0)
        if (facts, stop_reason) != (former, self.row.stop_reason):
            self._write(Change(position, trial=self.row.trial, stop_reason=stop_reason, facts=facts))
        self.unseen_commits = []
        if facts.restored_end not in (None, former.restored_end):
            log.warning(
                "inbox %s: %s is read again from the stored offset %d, although it had reached offset %d, as after a "
                "restore of the database. Outbox rows that may have left before are held back as in_doubt.",
                self._shared.name,
                self.name,
                position.offset or 0,
                facts.restored_end,
            )

    # ---- the next transaction

    def apply_page(self) -> None:
        """Apply or park the next records of the page. Raises MovedError, HeldUpError or an error of the database."""
        assert self._page is not None
        page = self._page
        if self._decode_parked_keys(page):
            return
        if (facts := self.facts.at_loss_mark(page.end.loss_mark, self.row.position.offset or 0)) != self.facts:
            self._write(self._unchanged._replace(facts=facts, trial=self.row.trial))
        first = bisect_left(page.records, self.row.position.offset or 0, key=attrgetter("offset"))
        taken = page.records[first : first + RECORDS_MAX]
        blocked = (
            [index for index, record in enumerate(taken) if self._is_blocked(record)] if self._blocked_keys else []
        )
        if len(blocked) >= (room := self._shared.parked_max - self.row.parked_count):
            del blocked[room:]
            taken = taken[: blocked[-1] + 1]
        free = sorted(set(range(len(taken))).difference(blocked))

        starts = [0, *free[1:], len(taken)]  # a record's transaction parks the blocked ones up to the next record

        def change_of(start: int, end: int, *failed: tuple[Record, Verdict]) -> Change:
            parks = [(taken[index], None) for index in blocked[bisect_left(blocked, start) : bisect_left(blocked, end)]]
            return Change(self._position_after(page, first + end), [*parks, *failed])

        if free:
            self._run(
                _Batch(
                    [taken[index] for index in free],
                    lambda indexes: change_of(starts[indexes.start], starts[indexes.stop]),
                    lambda verdict: change_of(0, free[0] + 1, (taken[free[0]], verdict)),
                )
            )
        else:
            self._write(change_of(0, len(taken)))
        if self.row.position == page.end.position:
            self._page = None

    def retry_next(self) -> None:
        """Run the parked records of the key that has been due for the longest. Raises the same as `apply_page`."""
        shared = self._shared
        rows = shared.store.next_due(shared.attempts.read, self.row.id, RECORDS_MAX)
        if not rows:
            self.row = self.row._replace(has_due_records=False)
            return
        records = [row.record for row in rows]
        if keys := self._schemas.for_retry(records[:1], "key"):
            self._replace_keys({str(hash_of(records[0].key)): keys[0]})
            self._forget_page()  # it may have the key as it was
            return
        for index, value in self._schemas.for_retry(records, "value").items():
            records[index] = structs.replace(records[index], value=value)
        unchanged = self._unchanged
        self._run(
            _Batch(
                records,
                lambda indexes: unchanged._replace(applied=rows[indexes.start : indexes.stop]),
                lambda verdict: unchanged._replace(failed_again=(rows[0], verdict)),
                History(rows[0].failures_count, rows[0].error),
                is_retry=True,
            )
        )

    @property
    def _unchanged(self) -> Change:
        return Change(self.row.position, stop_reason=self.row.stop_reason)

    def _is_blocked(self, record: Record) -> bool:
        return hash_of(record.key) in self._blocked_keys

    @staticmethod
    def _position_after(page: Page, count: int) -> Position:
        return page.end.position if count == len(page.records) else page.end.position.after(page.records[count - 1])

    def _run(self, batch: _Batch) -> None:
        if (failure := self._failures.get(batch.records[0].offset)) is not None:
            self._park_first(batch, failure)
            return
        repeat_kind, records = self._with_one_repeat_kind(batch.records[: self._count_to_run(batch.records)])
        if batch.is_retry or self._needs_trial or self._alone_count:
            first_count = len(records) if self._handler.takes_list else 1
            self._write_trial(Trial(self._shared.instance, records[0].offset, first_count))
        row = self.row  # a series that was given up may still run after a later one has changed `self.row`
        commits: list[_Saved] = []
        repeats: list[Repeat] = []

        def store(execute: Execute, indexes: range) -> _Saved:
            change = batch.after_success(indexes)
            saved, is_key_free = self._shared.store.save(execute, commits[-1].row if commits else row, change)
            if repeat_kind is None:
                return _Saved(change, saved, is_key_free, len(indexes))
            repeats.append(self._shared.held_rows.repeat_for(repeat_kind, records[indexes.start : indexes.stop]))
            present_repeat.set(repeats[-1])  # each transaction has its own context
            return _Saved(change, saved, is_key_free, len(indexes), repeats[-1])

        former_count = self.applied_count
        try:
            is_known = functools.partial(batch.history.has_had, secrets=self._shared.secrets())
            work = Work(self._handler, records, store, commits.append, batch.history.failures_count + 1, is_known)
            failure = self._shared.attempts.run(work)
        finally:
            for repeat in repeats:
                repeat.is_over = True
            for commit in commits.copy():
                self._on_commit(commit)
            self._on_passed(applied := records[: self.applied_count - former_count], is_applied=True)
            if applied and not batch.is_retry:
                self._needs_trial = False
        if failure is not None and failure.is_after_commit:
            report_after_commit(self._shared.name, records[failure.suspects.start : failure.suspects.stop], failure)
        elif failure is not None and failure.suspects.start >= len(applied):  # or else its commit was only late
            self._on_failure(batch, len(records), failure)

    def _with_one_repeat_kind(self, records: Sequence[Record]) -> tuple[RepeatKind | None, Sequence[Record]]:
        """Return why the first record is applied again, and the first records for which the same holds."""
        facts = self.facts.in_log(self.cursor.position.topic_id or self.facts.repeat_topic_id)
        if not facts.repeat_end:
            return None, records
        kind, first_records = next(itertools.groupby(records, lambda record: facts.repeat_kind(record.offset)))
        return kind, list(first_records)

    def _count_to_run(self, records: Sequence[Record]) -> int:
        if self._alone_count:
            return 1
        count = math.ceil(self._suspects_count / 2) or len(records)
        if not self._failures:
            return count
        return min([count, *(index for index, record in enumerate(records) if record.offset in self._failures)])

    def _write_trial(self, trial: Trial | None) -> None:
        self._write(self._unchanged._replace(trial=trial))

    def _write(self, change: Change) -> None:
        row = self.row
        saved, is_key_free = self._shared.attempts.write(lambda execute: self._shared.store.save(execute, row, change))
        self._on_commit(_Saved(change, saved, is_key_free))

    def _on_commit(self, commit: _Saved) -> None:
        change = commit.change
        self.row = commit.row
        self.facts = change.facts or self.facts
        self.applied_count += commit.records_count
        if commit.repeat is not None:
            self._shared.held_rows.count(commit.repeat)
        for record, verdict in change.parks:
            if verdict is not None and (key_hash := hash_of(record.key)) is not None:
                self._blocked_keys.add(key_hash)
                self._note_if_encoded(record)
        if commit.is_key_free:
            self._free_key(str(hash_of(change.applied[0].record.key)))

    def _free_key(self, key_hash: str) -> None:
        self._blocked_keys.discard(key_hash)
        if self._encoded_keys:
            self._encoded_keys.pop(key_hash, None)

    def _on_passed(self, records: Sequence[Record], *, is_applied: bool) -> None:
        self._alone_count = max(0, self._alone_count - len(records))
        self._suspects_count = max(0, self._suspects_count - len(records))
        for record in records if is_applied and self._doubtful_counts else ():
            self._doubtful_counts.pop(record.offset, None)

    # ---- keys and values whose schema was not readable

    def _decode_parked_keys(self, page: Page) -> bool:
        """Decode some parked keys that the page may have in their decoded form. Return False if none is left to try."""
        if self._keys_to_decode == [] or not self._blocked_keys:
            return False
        if self._encoded_keys is None:
            found = self._shared.store.parked_records(self._shared.attempts.read, self.row.id, only_first=True)
            encoded = ((str(hash_of(record.key)), encoded_part(record, "key")) for record in found)
            self._encoded_keys = {key_hash: key for key_hash, key in encoded if key is not None}
        if self._keys_to_decode is None:
            self._keys_to_decode = list(self._encoded_keys)
        hashes = self._keys_to_decode[-DECODED_KEYS_MAX:]
        keys = {key_hash: self._encoded_keys[key_hash] for key_hash in hashes if key_hash in self._encoded_keys}
        try:
            decoded = self._schemas.decoded(keys, "key", page.key_schema_ids)
        except KraftError as error:
            self._forget_page()  # its schemas may no longer be readable
            raise HeldUpError from error
        if decoded:
            self._replace_keys(decoded)
        del self._keys_to_decode[-DECODED_KEYS_MAX:]
        return bool(hashes)

    def _note_if_encoded(self, record: Record) -> None:
        if self._encoded_keys is not None and (key := encoded_part(record, "key")) is not None:
            self._encoded_keys[str(hash_of(record.key))] = key

    def _replace_keys(self, keys: Mapping[str, bytes]) -> None:
        # A trial stays, because it may name a record that has killed its process.
        self._write(self._unchanged._replace(decoded_keys=list(keys.items()), trial=self.row.trial))
        for key_hash, key in keys.items():
            self._free_key(key_hash)
            self._blocked_keys.add(str(hash_of(key)))

    def _forget_page(self) -> None:
        self._page = None
        self.cursor = Cursor(self.row.position)

    # ---- failures

    def _on_failure(self, batch: _Batch, run_count: int, failure: Failure) -> None:
        self.failures_count += 1
        suspects = failure.suspects
        offset = batch.records[suspects.start].offset
        if run_count < len(batch.records):  # these records may have made the next one fail
            self._failures.pop(batch.records[run_count].offset, None)
        if len(suspects) > 1:
            self._divide(offset, failure)
            is_parked = False
        else:
            self._suspects_count = 0
            is_parked = self._count_failure(offset, failure)
        if is_parked:
            self._failures[offset] = failure
            if suspects.start == 0:
                self._park_first(batch, failure)
        elif failure.cause == "database":
            if self.row.trial is not None and not failure.is_overdue:  # the next owner would take it for a death
                self._write_trial(None)
            raise HeldUpError from failure.error

    def _divide(self, offset: int, failure: Failure) -> None:
        """Let the records of a list that has failed run in smaller lists."""
        count = len(failure.suspects)
        if failure.is_overdue:  # each half would cost the time limit again
            self._alone_count = count
            self._write_trial(Trial(self._shared.instance, offset, count))
            return
        if not self._suspects_count and failure.cause != "database":
            text = "inbox %s: %d records of %s have failed together, and run in smaller transactions: %s"
            log.warning(text, self._shared.name, count, self.name, first_line(failure.error))
        self._suspects_count = count

    def _count_failure(self, offset: int, failure: Failure) -> bool:
        """Return whether a record that has failed by itself is to be parked. Otherwise it runs again after a pause."""
        if failure.cause == "record":
            self._doubtful_counts.pop(offset, None)
            return True
        count = self._doubtful_counts.get(offset, 0) + 1
        if failure.cause == "lock":  # each further run would hold up the instance for as long
            count = max(count, DOUBTFUL_FAILURES_MAX)
        self._doubtful_counts[offset] = count
        return count >= DOUBTFUL_FAILURES_MAX

    def _park_first(self, batch: _Batch, failure: Failure) -> None:
        shared = self._shared
        record = batch.records[0]
        history = batch.history._replace(doubtful_count=self._doubtful_counts.get(record.offset, 0))
        verdict = verdict_of(failure, history, shared.rules, shared.secrets())
        is_repeat = history.has_had(failure.error, shared.secrets())
        report_with = functools.partial(report, shared.name, record, failure, history.failures_count + 1)
        if failure.cause != "record":  # if it can't be parked either, the database is at fault
            del self._failures[record.offset]
        try:
            self._store_verdict(batch, verdict)
        except MovedError:
            report_with(None, is_repeat=is_repeat)
            raise
        self._failures.pop(record.offset, None)
        self._on_passed([record], is_applied=False)
        report_with(verdict, is_repeat=is_repeat)

    def _store_verdict(self, batch: _Batch, verdict: Verdict) -> None:
        try:
            self._write(batch.after_failure(verdict))
        except MovedError:
            raise
        except Exception:
            if verdict.error.isascii():
                raise
            escaped = verdict.error.encode("ascii", "backslashreplace").decode()  # the database may lack a character
            self._write(batch.after_failure(verdict._replace(error=escaped)))
