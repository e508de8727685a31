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
from kraft_log.core.outbox.databases import BlockingUseError
from kraft_log.core.outbox.store import FIRST_SEQUENCE, Batch, Choice, Failure, Overview, Store
from kraft_log.core.protocol.error_codes import MIRROR_STATE, STALE_SEQUENCE, TOPIC_NOT_FOUND
from kraft_log.core.queues.adoption import START, FirstJobs, is_denial
from kraft_log.core.queues.finished_jobs import settings_for
from kraft_log.core.queues.handlers import escaped
from kraft_log.core.queues.ref_texts import written_ref
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.core.tasks.task_declaration import declare_tasks
from kraft_log.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kraft_log.api_types import AtomicBatchRequestEntry, AtomicBatchResponse
    from kraft_log.core.queues.worker import Stop
    from kraft_log.core.requests.session import Session

log: Final = logging.getLogger("kraft_log")

TAKEOVER_MS: Final = 5000
"""For how long a batch is left to the relay that has claimed it."""
KEEPALIVE_MS: Final = 3_600_000
"""How often an idle outbox sends an empty batch, so that the cluster keeps its writer."""
TRUSTED_S: Final = 10.0
"""After this time without a batch, a relay asks for its writer again, because the cluster may have been replaced."""
REQUEST_S: Final = 10.0
"""The longest wait for a silent cluster, and so for a relay that must stop."""
FIRST_PAUSE_S: Final = 0.1
PAUSE_S_MAX: Final = 2.0
STOP_POLL_S: Final = 0.1
REMINDER_S: Final = 60.0
"""How often a lasting problem is logged."""
ERROR_LENGTH_MAX: Final = 1000

_WRITER_UNKNOWN: Final = (
    "it may have been written: its batch has no outcome, and the cluster no longer knows the batch's writer, as after "
    "a long pause, a change of the relay's login or a restore of the cluster"
)
_DATABASE_BEHIND: Final = (
    "it may have been written: the cluster has later batches of this outbox than the database knows, as after a "
    "restore of the database"
)
_ADVICE: Final = "Outbox.failed_rows lists such rows, and Outbox.retry and Outbox.drop release them"


class Relay:
    """One relay. It is blocking code."""

    def __init__(self, store: Store, session: Session) -> None:
        self.written_count = 0
        self._store = store
        self._session = session
        self._first_jobs = FirstJobs()
        self._writer: str | None = None
        """A writer that the cluster knows under this relay's login."""
        self._trusted_until_s = -math.inf
        self._unknown_writer: str | None = None
        """The last writer about which this relay has warned."""
        self._claim: str | None = None
        """The last batch that this relay has sent."""
        self._has_claimed = False
        self._choices: deque[Choice] = deque()
        """The next claims, while they divide a refused batch to find the rows at fault."""
        self._reminder_s = -math.inf

    def run(self, stop: Stop, *, drain: bool, poll_s: float) -> None:
        """Relay until `stop` is set. With `drain`, end when no row is due, and raise the first error."""
        pause_s = FIRST_PAUSE_S
        logged_s = -math.inf
        while not stop.is_set():
            try:
                progress = self._step()
                self._remind_of_failed_rows()
            except Exception as error:
                if drain or isinstance(error, BlockingUseError):
                    raise
                # The drivers' errors have no common base, and the application's rows must leave after any outage.
                if monotonic() >= logged_s + REMINDER_S:
                    logged_s = monotonic()
                    log.error("the outbox's relay can't continue, and retries: %s", _text_of(error))  # noqa: TRY400 - an outage needs no traceback
                self._trusted_until_s = -math.inf
                _sleep(stop, pause_s)
                pause_s = min(2 * pause_s, PAUSE_S_MAX)
                continue
            if pause_s > FIRST_PAUSE_S:
                log.info("the outbox's relay continues")
                pause_s = FIRST_PAUSE_S
            if drain and progress == "idle":
                return
            if progress != "busy":
                _sleep(stop, poll_s)

    def _step(self) -> Literal["busy", "waiting", "idle"]:
        overview = self._store.look()
        if overview.has_old_jobs:
            self._store.forget_old_jobs()
        if overview.claim is not None:
            if overview.claim != self._claim and overview.claim_age_ms < TAKEOVER_MS:
                return "waiting"
            if (batch := self._store.resume(overview.claim)) is not None:
                self._send_again(batch)
            return "busy"
        # The first batch shows at once whether the login works, and whether anything was restored.
        needs_batch = not self._has_claimed or overview.claim_age_ms > KEEPALIVE_MS
        if not overview.has_due_rows and not needs_batch:
            self._choices.clear()
            return "idle"
        writer = self._choose_writer(overview)
        choice = self._choices.popleft() if self._choices else Choice()
        if (batch := self._store.claim(writer, choice, may_be_empty=needs_batch)) is not None:
            self._has_claimed = True
            self._send(batch)
        return "busy"

    # ---- writers

    def _choose_writer(self, overview: Overview) -> str:
        """Return the writer of the last batch if the cluster knows it, and otherwise this relay's own."""
        stored = overview.writer
        if stored is not None and (stored != self._writer or monotonic() > self._trusted_until_s):
            last_sequence = self._last_sequence(stored)
            if last_sequence < overview.sequence:
                self._report_lost_batches(stored, is_known=last_sequence > 0)
            if last_sequence == 0:
                if stored == self._writer:
                    self._writer = None
            elif last_sequence <= overview.sequence or not self._doubt_if_restored(last_sequence):
                self._writer = stored
        if self._writer is None:
            writer = f"outbox-{os.urandom(12).hex()}"
            self._write(writer, FIRST_SEQUENCE, [])
            self._writer = writer
        return self._writer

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

    def _doubt_if_restored(self, last_sequence: int, overtaken_claim: str | None = None) -> bool:
        count = self._store.doubt_if_restored(last_sequence, _DATABASE_BEHIND, overtaken_claim=overtaken_claim)
        if count is None:
            return False
        self._writer = None  # the original of a copied database may still use it
        if count:
            log.error("the outbox holds back %d rows. For each, %s. %s.", count, _DATABASE_BEHIND, _ADVICE)
        return True

    # ---- batches

    def _send_again(self, batch: Batch) -> None:
        """Send a batch that may have been written, if the cluster would recognize the repeat."""
        self._claim = batch.claim
        if self._last_sequence(batch.writer) > 0:
            self._send(batch)
        else:
            self._fail(batch, "in_doubt", dict.fromkeys(range(len(batch.rows)), _WRITER_UNKNOWN))

    def _send(self, claimed: Batch) -> None:
        self._claim = claimed.claim
        if (batch := self._with_schema_versions(claimed)) is None:
            return
        entries = [row.entry(batch.schema_versions or {}) for row in batch.rows]
        try:
            response = self._write(batch.writer, batch.sequence, entries)
        except Refused as refusal:
            if refusal.status is None:  # no node has seen the batch
                raise
            self._settle_refusal(batch, refusal)
            return
        self._trusted_until_s = monotonic() + TRUSTED_S
        jobs: list[Mapping[str, object]] = [
            {
                "id": row.id,
                "queue": row.details.queue.wanted.name,
                "ref": written_ref(row.topic, written["partition_id"], written["offset"], row.value),
            }
            for row, written in zip(batch.rows, response["successes"], strict=True)
            if row.details.queue is not None
        ]
        self._enlist_topics(batch)  # first, because a job's place is of use only once its queue exists
        self._store.finish(batch, jobs)
        self.written_count += len(batch.rows)

    def _write(self, writer: str, sequence: int, entries: list[AtomicBatchRequestEntry]) -> AtomicBatchResponse:
        session = self._session
        timeout_s = min(session.timeout_s, REQUEST_S)
        call = CALLS.produce_records_atomically({"atomic": True, "entries": []}, timeout=max(1, int(timeout_s * 900)))
        body = msgspec.json.encode({"atomic": True, "entries": entries, "writer": writer, "sequence": sequence})
        call = call._replace(body=body, is_repeatable=True)
        # A batch can't be made smaller once it is claimed, so on a slow link it must get the time that it needs (P6).
        return run(session.ask(call, timeout_s=timeout_s, _limits_whole_call=False))

    def _with_schema_versions(self, batch: Batch) -> Batch | None:
        """Fix which version is each subject's latest. Encoded with a newer one, a repeat would be another batch."""
        schemas = (row.details.schema for row in batch.rows)
        subjects = {schema.subject for schema in schemas if schema is not None and schema.version is None}
        if not subjects or batch.schema_versions is not None:
            return batch
        versions = {}
        for subject in subjects:
            try:
                latest = run(self._session.ask(CALLS.get_subject_version(subject, "latest"), timeout_s=REQUEST_S))
            except Refused as error:  # the node then refuses the subject's rows, and says why
                log.debug("the outbox finds no version of the subject %s: %s", subject, error)
            else:
                versions[subject] = latest["version"]
        return self._store.pin_schemas(batch, versions)

    def _enlist_topics(self, batch: Batch) -> None:
        """Add the topics of written jobs to their queues, so that retention keeps the jobs until a worker comes."""
        for row in batch.rows:
            wanted = row.details.queue and row.details.queue.wanted
            if wanted and self._first_jobs.is_due(wanted.name, row.topic):
                settings = settings_for(wanted.name) if wanted.delete_finished else {}
                run(self._first_jobs.enlist(self._session, wanted.name, row.topic, settings, wanted.configs.get(START)))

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
        self._fail(batch, "refused", self._blame(batch, refusal) if is_of_rows else {})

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

    def _fail(self, batch: Batch, failure: Failure, errors: Mapping[int, str]) -> None:
        """Close the batch, in which the rows at the indexes of `errors` have failed, and report them."""
        texts = {batch.rows[index].number: escaped(error[:ERROR_LENGTH_MAX]) for index, error in errors.items()}
        if self._store.give_up(batch, failure, texts) and errors:
            first = batch.rows[min(errors)]
            others = f" and {len(errors) - 1} more" if len(errors) > 1 else ""
            text = "the outbox holds back row %s%s for topic %s: %s. %s."
            log.error(text, first.id, others, escaped(first.topic), texts[first.number], _ADVICE)
            self._reminder_s = monotonic() + REMINDER_S

    def _remind_of_failed_rows(self) -> None:
        if monotonic() < self._reminder_s:
            return
        self._reminder_s = monotonic() + REMINDER_S
        for row_id, _, _, _, error in self._store.failed_rows(1):
            log.warning("the outbox has failed rows, and the oldest is %s: %s. %s.", row_id, error, _ADVICE)


def _sleep(stop: Stop, seconds: float) -> None:
    end_s = monotonic() + seconds
    while not stop.is_set() and (left_s := end_s - monotonic()) > 0:
        time.sleep(min(left_s, STOP_POLL_S))


def _text_of(error: Exception) -> str:
    """Return the error's type and first line. SQLAlchemy's further lines have the statement."""
    first_line = str(error).partition("\n")[0]
    return escaped(f"{type(error).__name__}: {first_line}")
