"""Writes the outbox's rows to the cluster, each exactly once (P8). Any number of relays may run.

A relay claims rows as a numbered batch in the database, writes them as an atomic batch with that number as its
sequence, and deletes them. Whoever finds an open batch may send it again, because the cluster recognizes the repeat.
Times only decide who does the work, and never whether a row is written twice.

An empty atomic batch asks the cluster two things. With the sequence of a refused batch, it makes sure that no copy of
that batch is ever written. With the sequence 0, it gets the writer's last sequence, or 0 if the cluster does not know
the writer. Each writer is used under one login only, because the cluster keeps the writers of different users apart.
"""

from __future__ import annotations

import logging
import math
import os
import time
from collections import deque
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from kraft_log._clock import monotonic
from kraft_log.core import vitals
from kraft_log.core.databases.database import BlockingUseError
from kraft_log.core.databases.own_connection import OwnConnection
from kraft_log.core.databases.selection import Selection
from kraft_log.core.logs import escaped
from kraft_log.core.outbox.bell import Bell
from kraft_log.core.outbox.inspection import KEEPALIVE_MS, LOCKING_PROBLEM, denied_names, missing_names, unread_tables
from kraft_log.core.outbox.paused_topics import PausedTopics
from kraft_log.core.outbox.schema_versions import SchemaVersions
from kraft_log.core.outbox.store import SETTINGS, Batch, Choice, Failure, Overview, SchemaReview, Store
from kraft_log.core.outbox.tables import FIRST_SEQUENCE, REFUSALS_TABLE, TRIGGER
from kraft_log.core.problems import Problems
from kraft_log.core.protocol.error_codes import MIRROR_STATE, STALE_SEQUENCE, TOPIC_NOT_FOUND
from kraft_log.core.queues.adoption import START, FirstJobs, is_denial
from kraft_log.core.queues.finished_jobs import settings_for
from kraft_log.core.queues.ref_texts import written_ref
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.core.tasks.task_declaration import declare_tasks
from kraft_log.errors import KraftError, OutcomeUnknown, Refused, Unavailable

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kraft_log.core.databases.places import Place
    from kraft_log.core.outbox.rows import Entry
    from kraft_log.core.queues.worker import Stop
    from kraft_log.core.requests.session import Session

log: Final = logging.getLogger("kraft_log")

TAKEOVER_MS: Final = 5000
"""For how long a batch is left to the relay that has claimed it."""
LOOK_S: Final = 1.0
"""How often a relay looks at the tables while it sleeps with a bell, or goes from batch to batch."""
STANDBY_S: Final = 2.0
"""How often a relay looks while another one sleeps with the bell."""
TRUSTED_S: Final = 10.0
"""After this time without a batch, a relay asks for its writer again, because the cluster may have been replaced."""
REQUEST_S: Final = 10.0
"""The longest wait for a silent cluster, and so for a relay that must stop."""
FIRST_PAUSE_S: Final = 0.1
PAUSE_S_MAX: Final = 2.0
STOP_POLL_S: Final = 0.1
ERROR_LENGTH_MAX: Final = 1000
TABLES_LOGGED_MAX: Final = 10

_UPGRADE: Final = (
    "Until then, a key's rows may leave in the wrong order. Call Outbox.create_tables, or run Django's migrate or the "
    "SQL of tables_sql."
)
_GRANT: Final = (
    "Grant it that. Without the sequence, delayed rows may leave in the wrong order. Without the table, a row that a "
    "schema has refused waits for Outbox.retry."
)
_WRITER_UNKNOWN: Final = (
    "it may have been written: its batch has no outcome, and the cluster no longer knows the batch's writer, as after "
    "a long pause, a change of the relay's login or a restore of the cluster"
)
_DATABASE_BEHIND: Final = (
    "it may have been written: the cluster has later batches of this outbox than the database knows, as after a "
    "restore of the database"
)
_ADVICE: Final = "`kraft outbox failed` lists such rows, and `kraft outbox retry` and `drop` release them"


Progress = Literal["busy", "drained", "idle", "waiting"]
"""A relay is `drained` after a batch that no rows have followed, and `waiting` while another relay's batch is open."""


class _Written(msgspec.Struct, gc=False):
    partition_id: int
    offset: int


class _Response(msgspec.Struct):
    """The part of a batch's response that a relay needs."""

    successes: list[_Written]


_decode_response: Final = msgspec.json.Decoder(_Response).decode


class Relay:
    """One relay. It is blocking code."""

    def __init__(self, place: Place, session: Session, stop: Stop, *, drain: bool, poll_s: float) -> None:
        """With `drain`, the relay ends when no row is due, and raises the first error."""
        self.written_count = 0
        self._session = session
        self._stop = stop
        self._drains = drain
        self._poll_s = poll_s
        self._look_s = max(LOOK_S, poll_s)
        database = place.database
        self._is_in_test = database.is_in_test
        self._connection = OwnConnection(database, settings=SETTINGS)
        # SQLite has a time limit of its own, and may be in the memory of one connection.
        self._store = Store(place, database if database.dialect == "sqlite" or self._is_in_test else self._connection)
        self._bell = Bell(self._connection, self._look_s)
        self._has_trigger = False
        self._schemas = SchemaVersions(self._store, session, REQUEST_S)
        self._first_jobs = FirstJobs()
        self._writer: str | None = None
        """A writer that the cluster knows under this relay's login."""
        self._adopted_writer: str | None = None
        """The name from the database whose first batch this relay has claimed."""
        self._trusted_until_s = -math.inf
        self._unknown_writer: str | None = None
        """The last writer about which this relay has warned."""
        self._claim: str | None = None
        """The last batch that this relay has sent."""
        self._has_claimed = False
        self._next: Batch | None = None
        """A batch that is claimed already. It is sent even after a stop."""
        self._last: Batch | None = None
        """The batch that this relay has finished last, if no rows have followed it."""
        self._choices: deque[Choice] = deque()
        """The next claims, while they divide a refused batch to find the rows at fault, or avoid paused topics."""
        self._problems = Problems()
        self._paused = PausedTopics(self._problems)
        self._sequence = 0
        """That of the last batch that any relay has claimed, as far as this one knows."""
        self._next_look_s = -math.inf
        self._has_inspected = False

    def run(self) -> None:
        """Relay until `stop` is set."""
        try:
            self._run()
        finally:
            self._connection.close()
            self._problems.end_all()

    def _run(self) -> None:
        while self._next is not None or not self._stop.is_set():
            try:
                former = self._sequence, self.written_count
                progress = self._step()
                self._connection.reset_time_limit()
                # Relays that all fail take turns at one batch, and each finds the others at work in between.
                if progress in ("idle", "drained") or (self._sequence, self.written_count) != former:
                    self._problems.end("relay", "the outbox's relay continues")
                self._remind_of_failed_rows()
                self._inspect()
                if self._schemas.retry_refused():
                    continue
                if self._drains and progress == "idle":
                    break
                if progress != "busy":
                    self._rest(progress)
            except Exception as error:
                if self._drains or isinstance(error, BlockingUseError):
                    raise
                # The drivers' errors have no common base, and the application's rows must leave after any outage.
                self._problems.note("relay", "the outbox's relay can't continue, and retries", error)
                self._trusted_until_s = -math.inf
                self._bell.reset()
                _sleep(self._stop, self._problems.pause("relay", FIRST_PAUSE_S, PAUSE_S_MAX))
        if self._drains:
            self._problems.raise_lasting(0)

    def _step(self) -> Progress:
        if (batch := self._next) is None:
            return self._look()
        self._next = None
        self._last = None
        self._send(batch)
        return "busy" if self._last is None else "drained"

    def _look(self) -> Progress:
        """Choose the next step by the tables, and take it or prepare it."""
        overview = self._store.look()
        former_sequence = self._sequence
        self._sequence = overview.sequence
        vitals.note_milestone("started")
        if overview.claim not in (None, self._claim) and 0 < former_sequence < overview.sequence:
            vitals.note_milestone("worked")  # another relay keeps the batches coming, and may never leave one to this
        due_in_s = math.inf if overview.next_due_in_ms is None else overview.next_due_in_ms / 1000
        self._next_look_s = monotonic() + (min(self._look_s, due_in_s) if due_in_s > 0 else self._look_s)
        if overview.has_old_jobs:
            self._store.forget_old_jobs()
        if overview.claim is not None:
            self._bell.disarm()
            if overview.claim != self._claim and overview.claim_age_ms < TAKEOVER_MS:
                return "waiting"
            if (batch := self._store.resume(overview.claim)) is not None:
                self._send_again(batch)
            return "busy"
        if overview.writer is None:
            self._store.draw_writer()
            return "busy"
        # The first batch shows at once whether the login works, and whether anything was restored.
        needs_batch = not self._has_claimed or overview.claim_age_ms > KEEPALIVE_MS
        choice = self._choose_rows(overview)
        if choice is None and not needs_batch:
            if overview.writer == self._writer and monotonic() > self._trusted_until_s - 2 * LOOK_S:
                self._trusted_until_s = -math.inf
                self._choose_writer(overview)  # now, so that the next row does not wait for it
            return "idle"
        self._bell.disarm()
        if (writer := self._choose_writer(overview)) is not None:
            self._next = self._store.claim(writer, choice or Choice(rows_max=0), may_be_empty=needs_batch)
            self._has_claimed |= self._next is not None
        return "busy"

    def _choose_rows(self, overview: Overview) -> Choice | None:
        """Return which rows the next batch takes, or None if no row may leave now."""
        if not overview.has_waiting_rows and not overview.has_ended_delays:
            self._choices.clear()
            self._paused.ready([])
            return None
        if self._paused and not self._choices:
            topics = self._store.waiting_topics(ends_delays=overview.has_ended_delays)
            self._choices.extend(map(Choice, self._paused.ready(topics)))
            if not self._choices and not overview.has_ended_delays:
                return None
            if not self._choices:
                return Choice(rows_max=0)  # further delays may have ended
        return self._choices.popleft() if self._choices else Choice()

    def _rest(self, progress: Progress) -> None:
        """Wait until there may be work."""
        if self._drains:
            _sleep(self._stop, self._poll_s if progress == "waiting" else 0)
        elif progress == "waiting":
            _sleep(self._stop, self._look_s if self._has_trigger else self._poll_s)
        elif self._bell.is_armed:
            self._wait_for_ring()
        elif (arming := self._bell.arm(self._store.prefix) if self._has_trigger else "unavailable") != "armed":
            _sleep(self._stop, max(STANDBY_S, self._poll_s) if arming == "taken" else self._poll_s)

    def _wait_for_ring(self) -> None:
        while not self._stop.is_set() and (left_s := self._next_look_s - monotonic()) > 0:
            if self._bell.wait(min(left_s, STOP_POLL_S)):
                self._bell.disarm()
                if self._last is not None and self._may_follow(self._last):
                    self._next = self._store.claim_after(self._last)
                return

    def _may_follow(self, batch: Batch) -> bool:
        """Whether the batch after this one needs no look at the tables or the cluster."""
        is_trusted = batch.writer == self._writer and monotonic() < self._trusted_until_s
        return is_trusted and not (self._choices or self._paused or self._stop.is_set())

    # ---- writers

    def _choose_writer(self, overview: Overview) -> str | None:
        """Return the stored writer if the cluster knows it, and otherwise this relay's own.

        Return None if the tables have changed instead, and need another look.
        """
        stored = overview.writer
        assert stored is not None
        if stored != self._writer or monotonic() > self._trusted_until_s:
            # A test's rollback brings the unused name back, which would look like a restore in the next test.
            last_sequence = 0 if overview.is_writer_unused and self._is_in_test else self._last_sequence(stored)
            if overview.is_writer_unused and last_sequence == 0 and not self._is_in_test:
                self._adopt(stored)
                return None
            if last_sequence < overview.sequence and not overview.is_writer_unused:
                self._report_lost_batches(stored, is_known=last_sequence > 0)
            if last_sequence > overview.sequence:
                self._doubt_if_restored(last_sequence)
                return None
            if last_sequence > 0:
                self._writer = stored
                self._trusted_until_s = monotonic() + TRUSTED_S
            elif stored == self._writer:
                self._writer = None
        if self._writer is None:
            writer = f"outbox-{os.urandom(12).hex()}"
            self._write(writer, FIRST_SEQUENCE, [])
            self._writer = writer
        return self._writer

    def _adopt(self, writer: str) -> None:
        """Claim the empty batch with which the cluster learns the name that the database has drawn."""
        self._next = self._store.claim_unused(writer)
        if self._next is not None:
            self._adopted_writer = writer
            self._has_claimed = True

    def _last_sequence(self, writer: str) -> int:
        try:
            self._write(writer, 0, [])
        except Refused as error:
            if error.code != STALE_SEQUENCE:
                raise
            return error.details["sequence"]
        return 0

    def _report_lost_batches(self, writer: str, *, is_known: bool) -> None:
        if writer == self._unknown_writer:
            return
        self._unknown_writer = writer
        cause = "" if is_known else "That is harmless after a long pause or a change of the relay's login. "
        log.warning(
            "the cluster does not remember the outbox's last batch. %sIf the cluster was restored or replaced, it "
            "lacks the rows that were sent since its backup, and the outbox no longer has them.",
            cause,
        )

    def _doubt_if_restored(self, last_sequence: int, overtaken_claim: str | None = None) -> None:
        count = self._store.doubt_if_restored(last_sequence, _DATABASE_BEHIND, overtaken_claim=overtaken_claim)
        if count is None:
            return
        self._writer = None  # the original of a copied database may still use it
        if count:
            log.error(
                "the outbox holds back %s. For each, %s. %s.",
                "1 row" if count == 1 else f"{count} rows",
                _DATABASE_BEHIND,
                _ADVICE,
            )

    # ---- batches

    def _send_again(self, batch: Batch) -> None:
        """Send a batch that may have been written, if the cluster would recognize the repeat."""
        self._claim = batch.claim
        is_first = batch.writer == self._adopted_writer and not batch.rows
        if is_first or self._last_sequence(batch.writer) > 0:
            self._send(batch)
        else:
            self._fail(batch, "in_doubt", dict.fromkeys(range(len(batch.rows)), _WRITER_UNKNOWN))

    def _send(self, claimed: Batch) -> None:
        self._claim = claimed.claim
        if (batch := self._schemas.pin_latest(claimed)) is None:
            return
        entries = [row.entry(batch.schema_versions or {}) for row in batch.rows]
        topics = list(dict.fromkeys(row.topic for row in batch.rows))
        try_s = self._paused.try_s(topics[0]) if len(topics) == 1 else None
        try:
            response = self._write(batch.writer, batch.sequence, entries, try_s or REQUEST_S)
        except (Unavailable, OutcomeUnknown) as error:
            if error.status is None or not topics:  # no node has responded, so no topic is at fault
                raise
            self._pause_topics(batch, topics, error)
            return
        except Refused as refusal:
            if refusal.status is None:  # no node has seen the batch
                raise
            self._settle_refusal(batch, refusal)
            return
        self._trusted_until_s = monotonic() + TRUSTED_S
        if batch.writer == self._adopted_writer:
            self._writer = batch.writer
        for topic in topics:
            self._paused.resume(topic)
        vitals.note_milestone("worked")
        jobs: list[Mapping[str, object]] = [
            {
                "id": row.id,
                "queue": row.details.queue.wanted.name,
                "ref": written_ref(row.topic, written.partition_id, written.offset, row.value),
            }
            for row, written in zip(batch.rows, response.successes, strict=True)
            if row.details.queue is not None
        ]
        self._enlist_topics(batch)  # first, because a job's place is of use only once its queue exists
        claims_next = self._may_follow(batch) and monotonic() < self._next_look_s + self._look_s
        self._next = self._store.finish(batch, jobs, claims_next=claims_next)
        self._last = batch if claims_next and self._next is None else None
        self.written_count += len(batch.rows)

    def _write(self, writer: str, sequence: int, entries: list[Entry], wait_s: float = REQUEST_S) -> _Response:
        session = self._session
        timeout_s = min(session.timeout_s, wait_s)
        call = CALLS.produce_records_atomically({"atomic": True, "entries": []}, timeout=max(1, int(timeout_s * 900)))
        body = msgspec.json.encode({"atomic": True, "entries": entries, "writer": writer, "sequence": sequence})
        call = call._replace(body=body, is_repeatable=True)
        # A batch can't be made smaller once it is claimed, so on a slow link it must get the time that it needs (P6).
        return _decode_response(run(session.request(call, timeout_s=timeout_s, _limits_whole_call=False)).body)

    def _enlist_topics(self, batch: Batch) -> None:
        """Add the topics of written jobs to their queues, so that retention keeps the jobs until a worker comes."""
        for row in batch.rows:
            wanted = row.details.queue and row.details.queue.wanted
            if wanted and self._first_jobs.is_due(wanted.name, row.topic):
                settings = settings_for(wanted.name) if wanted.delete_finished else {}
                run(self._first_jobs.enlist(self._session, wanted.name, row.topic, settings, wanted.configs.get(START)))

    def _pause_topics(self, batch: Batch, topics: list[str], error: KraftError) -> None:
        """Close a batch that the cluster can't write at present, so that the rows of other topics can leave."""
        try:
            self._write(batch.writer, batch.sequence, [])
        except Refused as refusal:
            if refusal.code != STALE_SEQUENCE:
                raise
            return  # a copy was written after all, and a repeat gets its response
        if not self._store.give_up(batch, "refused", {}):
            return
        self._choices.clear()
        if len(topics) > 1:
            self._paused.suspect(topics)
            return
        self._paused.pause(topics[0], error)

    # ---- refusals

    def _settle_refusal(self, batch: Batch, refusal: Refused) -> None:
        """Close a refused batch. A refusal speaks for one copy only (P2), so an empty batch takes the sequence."""
        try:
            self._write(batch.writer, batch.sequence, [])
        except Refused as error:
            if error.code != STALE_SEQUENCE:
                raise
            last_sequence = error.details["sequence"]
            if refusal.code == STALE_SEQUENCE or last_sequence > batch.sequence:
                self._doubt_if_restored(last_sequence, batch.claim)
            else:
                reason = f"it was probably written, but the cluster has refused the repeat of its batch: {refusal}"
                self._fail(batch, "in_doubt", dict.fromkeys(range(len(batch.rows)), reason))
            return
        # With a stale sequence, it was another relay that has got the real refusal.
        is_of_rows = bool(batch.rows) and refusal.code != STALE_SEQUENCE
        errors = self._blame(batch, refusal) if is_of_rows else {}
        review = self._schemas.review(batch, {batch.rows[index].number for index in errors})
        lasting = {index: error for index, error in errors.items() if batch.rows[index].number not in review.repaired}
        self._fail(batch, "refused", lasting, review)

    def _blame(self, batch: Batch, refusal: Refused) -> dict[int, str]:
        """Return the errors of the rows that are at fault, by their index. If that is unclear, divide the batch."""
        rows = batch.rows
        if named := refusal.details.get("record_errors"):
            return {error["index"]: error["message"] for error in named}
        topics = dict.fromkeys(row.topic for row in rows)
        if len(topics) > 1:
            self._choices.extendleft(map(Choice, reversed(topics)))
            return {}
        reason = str(refusal)
        declarations = [queue.wanted for row in rows if (queue := row.details.queue) and queue.declares]
        if refusal.code == TOPIC_NOT_FOUND and declarations:
            try:
                run(declare_tasks(self._session, declarations[-1]))
            except Refused as error:
                reason = f"{refusal}; the relay has tried to declare the queue: {error}"
            else:
                return {}
        has_one_subject = len({row.details.schema for row in rows}) == 1  # a subject has its own permissions
        is_of_topic = refusal.code in (TOPIC_NOT_FOUND, MIRROR_STATE) or (is_denial(refusal) and has_one_subject)
        if is_of_topic or len(rows) == 1:
            return dict.fromkeys(range(len(rows)), reason)
        self._choices.extendleft(2 * [Choice(rows[0].topic, (len(rows) + 1) // 2)])
        return {}

    def _fail(
        self, batch: Batch, failure: Failure, errors: Mapping[int, str], review: SchemaReview | None = None
    ) -> None:
        """Close the batch, in which the rows at the indexes of `errors` have failed, and report them."""
        texts = {batch.rows[index].number: escaped(error[:ERROR_LENGTH_MAX]) for index, error in errors.items()}
        if self._store.give_up(batch, failure, texts, review) and errors:
            first = batch.rows[min(errors)]
            others = f" and {len(errors) - 1} more" if len(errors) > 1 else ""
            text = "the outbox holds back row %s%s for topic %s: %s. %s."
            log.error(text, first.id, others, escaped(first.topic), texts[first.number], _ADVICE)
            self._problems.take_reminder("failed rows")

    # ---- reports

    def _inspect(self) -> None:
        """Log what is wrong with the set-up."""
        if not self._problems.take_reminder("set-up"):
            return
        database = self._store.place.database
        if missing := missing_names(self._store):
            log.warning("the outbox's tables need an upgrade, because they lack %s. %s", ", ".join(missing), _UPGRADE)
        self._has_trigger = self._store.access is self._connection and TRIGGER.name not in missing
        if denied := denied_names(self._store):
            log.warning("the relay's role may not use %s. %s", " and ".join(denied), _GRANT)
        self._schemas.has_refusals_table = REFUSALS_TABLE not in (*missing, *denied)
        if not self._has_inspected and (advice := database.locking_advice()):
            log.warning("%s %s", LOCKING_PROBLEM, advice)
        self._has_inspected = True
        if unread := unread_tables(self._store):
            listed = ", ".join(f"{table.rows_count} in {escaped(table.name)}" for table in unread[:TABLES_LOGGED_MAX])
            log.warning("other outboxes have rows that no relay reads: %s. Run a relay for each table.", listed)

    def _remind_of_failed_rows(self) -> None:
        if not self._problems.take_reminder("failed rows"):
            return
        if (oldest := next(self._store.select(Selection(("refused", "in_doubt"))), None)) is not None:
            log.warning("the outbox has failed rows, and the oldest is %s: %s. %s.", oldest.id, oldest.error, _ADVICE)


def _sleep(stop: Stop, seconds: float) -> None:
    end_s = monotonic() + seconds
    while not stop.is_set() and (left_s := end_s - monotonic()) > 0:
        time.sleep(min(left_s, STOP_POLL_S))
