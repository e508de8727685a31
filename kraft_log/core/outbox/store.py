"""The statements that read and change the outbox's tables. Each method is one query or one transaction.

Applications only insert rows. Every other change first locks the one row of `kraft_outbox_relay`, so the changes have
one order, and no lock is held while the cluster is asked.

Invariants (P8):
- At most one batch is open. Its rows have the status `claimed`, and neither they nor their number change until the
  batch's outcome is stored.
- A batch is durable here before it is sent, so the cluster's last sequence is never above the one in the database.
- Only a relay that names the open batch's random `claim` stores an outcome.
- No row is claimed while an earlier row of its key has failed.
"""

# ruff: noqa: S608 - statements are put together only from constants and integers

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, TypeVar

import msgspec

from kraft_log.core.outbox.rows import EAGER_ID, ClaimedRow, decode_details
from kraft_log.core.outbox.tables import create_statements
from kraft_log.records import to_bytes

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from kraft_log.core.outbox.databases import Database, Execute

T = TypeVar("T")
Failure = Literal["refused", "in_doubt"]

ROWS_MAX: Final = 1000
"""The most rows in a batch. An atomic batch may have so many partitions."""
BYTES_MAX: Final = 2**20
"""The most bytes in a batch, unless it has only one row."""
FIRST_SEQUENCE: Final = 1
"""The sequence of the empty batch with which a writer begins."""
KEPT_MS: Final = 7 * 86_400_000
"""For how long a job's reference works after the job has left the table."""
SWEEP_ROWS: Final = 5000
SWEEP_LAG_MS: Final = 600_000

_FAILED: Final = "('refused', 'in_doubt')"
_LOCK: Final = f"""
    INSERT INTO kraft_outbox_relay (id, sequence, claimed_ms) VALUES (1, {FIRST_SEQUENCE}, 0)
    ON CONFLICT (id) DO UPDATE SET claimed_ms = kraft_outbox_relay.claimed_ms
    RETURNING writer, sequence, claim, schema_versions"""
_GUARD_TRANSACTION: Final = """
    SELECT set_config('idle_in_transaction_session_timeout', '10s', true),
        set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'on'), true)"""
"""With these settings, PostgreSQL frees the lock of a frozen process, and loses no commit in a crash."""
_LOOK: Final = f"""
    SELECT writer, coalesce(sequence, {FIRST_SEQUENCE}), claim, abs({{now}} - coalesce(claimed_ms, 0)),
        (SELECT min(number) FROM kraft_outbox WHERE status = 'waiting') IS NOT NULL
            OR coalesce((SELECT min(due_ms) FROM kraft_outbox WHERE status = 'delayed') <= {{now}}, false),
        coalesce((SELECT min(left_ms) FROM kraft_outbox_jobs) < {{now}} - {KEPT_MS + SWEEP_LAG_MS}, false)
    FROM (SELECT 1) AS always LEFT JOIN kraft_outbox_relay ON true"""
_END_DELAYS: Final = f"""
    UPDATE kraft_outbox SET status = 'waiting' WHERE number IN (
        SELECT number FROM kraft_outbox WHERE status = 'delayed' AND due_ms <= {{now}}
        ORDER BY due_ms, number LIMIT {SWEEP_ROWS})"""
_CANDIDATES: Final = f"""
    SELECT number, coalesce(length(key), 0) + coalesce(length(value), 0) + length(details),
        (SELECT min(failed.number) FROM kraft_outbox AS failed
        WHERE failed.status IN {_FAILED} AND failed.key_hash = candidate.key_hash)
    FROM kraft_outbox AS candidate WHERE status = 'waiting' {{of_topic}} ORDER BY number LIMIT :count"""
_CLAIMED: Final = """
    SELECT number, id, topic, key, value, details FROM kraft_outbox WHERE status = 'claimed' ORDER BY number"""
_KEEP_JOB: Final = """
    INSERT INTO kraft_outbox_jobs (id, queue, ref, left_ms) VALUES (:id, :queue, :ref, {now})
    ON CONFLICT (id) DO NOTHING"""
_FIND: Final = """
    SELECT CASE WHEN status = 'delayed' AND due_ms <= {now} THEN 'waiting' ELSE status END, error, NULL, NULL
    FROM kraft_outbox WHERE id = :id
    UNION ALL SELECT CASE WHEN queue = '' THEN 'dropped' WHEN ref IS NULL THEN 'removed' ELSE 'sent' END,
        NULL, queue, ref
    FROM kraft_outbox_jobs WHERE id = :id"""


class Overview(NamedTuple):
    """What a relay must know to choose its next step."""

    writer: str | None
    sequence: int
    claim: str | None
    """The mark of the open batch, if there is one."""
    claim_age_ms: int
    has_due_rows: bool
    has_old_jobs: bool


class Batch(NamedTuple):
    """The open batch."""

    writer: str
    sequence: int
    claim: str
    rows: list[ClaimedRow]
    schema_versions: Mapping[str, int] | None


class Choice(NamedTuple):
    """Which rows a claim takes: the first `rows_max` that wait, of one topic or of all."""

    topic: str | None = None
    rows_max: int = ROWS_MAX


class Found(NamedTuple):
    """What has become of a row. The status is that of its table, `sent`, `removed`, `dropped`, `eager` or `missing`."""

    status: str
    error: str | None = None
    queue: str | None = None
    ref: str | None = None


class _Locked(NamedTuple):
    writer: str
    sequence: int
    claim: str | None
    schema_versions: str | None


class Store:
    """The outbox in one database."""

    def __init__(self, database: Database) -> None:
        self.database = database

    def _change(self, work: Callable[[Execute, _Locked], T]) -> T:
        def lock_and_work(execute: Execute) -> T:
            if self.database.dialect == "postgresql":
                execute(_GUARD_TRANSACTION)
            return work(execute, _Locked(*execute(_LOCK)[0]))

        return self.database.transact(lock_and_work)

    def create_tables(self) -> None:
        def work(execute: Execute) -> None:
            if self.database.dialect == "postgresql":  # `IF NOT EXISTS` fails if another process is creating the table
                execute("SELECT pg_advisory_xact_lock(hashtext('kraft_outbox'))")
            for statement in create_statements(self.database.dialect):
                execute(statement)

        self.database.transact(work)

    # ---- for the relay

    def look(self) -> Overview:
        return Overview(*self.database.read(_LOOK)[0])

    def claim(self, writer: str, choice: Choice, *, may_be_empty: bool) -> Batch | None:
        """Open the next batch. Return None if another batch is open, or if there is nothing to send."""

        def work(execute: Execute, locked: _Locked) -> Batch | None:
            if locked.claim is not None:
                return None
            execute(_END_DELAYS)
            if not _claim_rows(execute, choice) and not may_be_empty:
                return None
            batch = Batch(writer, locked.sequence + 1, os.urandom(8).hex(), _claimed_rows(execute), None)
            execute(
                "UPDATE kraft_outbox_relay SET writer = :writer, sequence = :sequence, claim = :claim, "
                "claimed_ms = {now}, schema_versions = NULL",
                {"writer": writer, "sequence": batch.sequence, "claim": batch.claim},
            )
            return batch

        return self._change(work)

    def resume(self, claim: str) -> Batch | None:
        """Return this batch if it is still open, and renew its time, so that other relays leave it alone."""

        def work(execute: Execute, locked: _Locked) -> Batch | None:
            if locked.claim != claim:
                return None
            execute("UPDATE kraft_outbox_relay SET claimed_ms = {now}")
            versions = None if locked.schema_versions is None else msgspec.json.decode(locked.schema_versions)
            return Batch(locked.writer, locked.sequence, claim, _claimed_rows(execute), versions)

        return self._change(work)

    def pin_schemas(self, batch: Batch, versions: Mapping[str, int]) -> Batch | None:
        """Store the batch's versions of schemas, unless another relay was first. Return the batch if it is open."""
        self._change(
            lambda execute, _: execute(
                "UPDATE kraft_outbox_relay SET schema_versions = coalesce(schema_versions, :versions) "
                "WHERE claim = :claim",
                {"versions": msgspec.json.encode(versions).decode(), "claim": batch.claim},
            )
        )
        return self.resume(batch.claim)

    def finish(self, batch: Batch, jobs: list[Mapping[str, object]]) -> None:
        """Delete the rows of a written batch, and keep the `id`, `queue` and `ref` of each of its jobs."""

        def work(execute: Execute, locked: _Locked) -> None:
            if locked.claim == batch.claim:
                execute("DELETE FROM kraft_outbox WHERE status = 'claimed'")
                if jobs:
                    execute(_KEEP_JOB, jobs)
                execute("UPDATE kraft_outbox_relay SET claim = NULL")

        self._change(work)

    def give_up(self, batch: Batch, failure: Failure, errors: Mapping[int, str]) -> bool:
        """Close the batch. The rows with a number in `errors` fail, and the others wait again.

        Return False if another relay has stored the batch's outcome first.
        """

        def work(execute: Execute, locked: _Locked) -> bool:
            if locked.claim != batch.claim:
                return False
            if errors:
                execute(
                    "UPDATE kraft_outbox SET status = :status, error = :error WHERE number = :number",
                    [{"status": failure, "error": error, "number": number} for number, error in errors.items()],
                )
            execute("UPDATE kraft_outbox SET status = 'waiting' WHERE status = 'claimed'")
            execute("UPDATE kraft_outbox_relay SET claim = NULL")
            return True

        return self._change(work)

    def doubt_if_restored(self, last_sequence: int, error: str, *, overtaken_claim: str | None = None) -> int | None:
        """Put all due rows in doubt if the cluster has a batch that the database does not know, and count them.

        That is so if `last_sequence` is above the database's, or if the batch `overtaken_claim` is still open although
        the cluster has another batch with its sequence. Otherwise return None.
        """

        def work(execute: Execute, locked: _Locked) -> int | None:
            is_overtaken = overtaken_claim is not None and locked.claim == overtaken_claim
            if last_sequence <= locked.sequence and not is_overtaken:
                return None
            execute(
                "UPDATE kraft_outbox SET status = 'in_doubt', error = :error "
                "WHERE status <> 'delayed' OR due_ms <= {now}",
                {"error": error},
            )
            execute(
                "UPDATE kraft_outbox_relay SET writer = NULL, sequence = :sequence, claim = NULL",
                {"sequence": max(last_sequence, locked.sequence)},
            )
            count: int = execute("SELECT count(*) FROM kraft_outbox WHERE status = 'in_doubt'")[0][0]
            return count

        return self._change(work)

    def forget_old_jobs(self) -> None:
        statement = f"""
            DELETE FROM kraft_outbox_jobs WHERE id IN (
                SELECT id FROM kraft_outbox_jobs WHERE left_ms < {{now}} - {KEPT_MS}
                ORDER BY left_ms LIMIT {SWEEP_ROWS})"""
        self._change(lambda execute, _: execute(statement))

    # ---- for the application and its operator

    def find(self, row_id: str) -> Found:
        if row_id == EAGER_ID:
            return Found("eager")
        rows = self.database.read(_FIND, {"id": row_id})
        return Found(*rows[0]) if rows else Found("missing")

    def cancel(self, row_id: str) -> None:
        """Remove the row, unless a relay may have written it."""
        condition = "id = :id AND status NOT IN ('claimed', 'in_doubt')"
        self._change(lambda execute, _: _remove(execute, condition, {"id": row_id}))

    def retry(self, chosen: Failure | Sequence[str]) -> int:
        """Let the failed rows with this status or these ids wait again, and count them."""

        def retry_rows(execute: Execute, condition: str, parameters: Mapping[str, object]) -> int:
            statement = f"UPDATE kraft_outbox SET status = 'waiting', error = NULL WHERE {condition} RETURNING key_hash"
            rows = execute(statement, parameters)
            _unblock(execute, (key_hash for (key_hash,) in rows))
            return len(rows)

        return self._change(lambda execute, _: sum(retry_rows(execute, *some) for some in _conditions(chosen)))

    def drop(self, chosen: Failure | Sequence[str]) -> int:
        """Remove the failed rows with this status or these ids, and count them."""
        return self._change(
            lambda execute, _: sum(_remove(execute, *some, is_drop=True) for some in _conditions(chosen))
        )

    def counts(self) -> Sequence[tuple[str, int, int]]:
        """Return each status with its number of rows and the ms since its oldest row was due."""
        return self.database.read("""
            SELECT CASE WHEN status = 'delayed' AND due_ms <= {now} THEN 'waiting' ELSE status END,
                count(*), {now} - min(due_ms)
            FROM kraft_outbox GROUP BY 1""")

    def failed_rows(self, count: int) -> Sequence[tuple[str, Failure, str, bytes | None, str]]:
        """Return the id, status, topic, key and error of the oldest failed rows."""
        return self.database.read(
            f"SELECT id, status, topic, key, error FROM kraft_outbox WHERE status IN {_FAILED} ORDER BY number "
            "LIMIT :count",
            {"count": count},
        )


def _claim_rows(execute: Execute, choice: Choice) -> bool:
    """Mark the rows of the next batch, and return whether there are any.

    Rows behind a failed row of their key are marked as blocked, so that no later claim has to look at them.
    """
    parameters: dict[str, object] = {"count": choice.rows_max}
    if choice.topic is not None:
        parameters["topic"] = choice.topic
    statement = _CANDIDATES.replace("{of_topic}", "" if choice.topic is None else "AND topic = :topic")
    claimed: list[int] = []
    blocked: list[int] = []
    total_bytes = 0
    for number, size_bytes, failed_number in execute(statement, parameters):
        if failed_number is not None and failed_number < number:
            blocked.append(number)
            continue
        total_bytes += size_bytes
        if claimed and total_bytes > BYTES_MAX:
            break
        claimed.append(number)
    for status, numbers in (("blocked", blocked), ("claimed", claimed)):
        if numbers:
            execute(f"UPDATE kraft_outbox SET status = '{status}' WHERE number IN ({_listed(numbers)})")
    return bool(claimed)


def _claimed_rows(execute: Execute) -> list[ClaimedRow]:
    return [
        ClaimedRow(number, row_id, topic, to_bytes(key), to_bytes(value), decode_details(details))
        for number, row_id, topic, key, value, details in execute(_CLAIMED)
    ]


def _conditions(chosen: Failure | Sequence[str]) -> list[tuple[str, Mapping[str, object]]]:
    if isinstance(chosen, str):
        return [("status = :status", {"status": chosen})]
    return [(f"id = :id AND status IN {_FAILED}", {"id": row_id}) for row_id in chosen]


def _remove(execute: Execute, condition: str, parameters: Mapping[str, object], *, is_drop: bool = False) -> int:
    """Delete rows, and remember the jobs among them as cancelled or dropped, unless they may have been written."""
    rows = execute(f"DELETE FROM kraft_outbox WHERE {condition} RETURNING id, status, key_hash, details", parameters)
    jobs: list[Mapping[str, object]] = [
        {"id": row_id, "queue": "" if is_drop else queue.wanted.name, "ref": None}
        for row_id, status, _, details in rows
        if status != "in_doubt" and (queue := decode_details(details).queue) is not None
    ]
    if jobs:
        execute(_KEEP_JOB, jobs)
    _unblock(execute, (key_hash for _, status, key_hash, _ in rows if status in ("refused", "in_doubt")))
    return len(rows)


def _unblock(execute: Execute, key_hashes: Iterable[int | None]) -> None:
    """Let the blocked rows of these keys wait again. The next claim blocks those that are behind another failed row."""
    if listed := _listed({key_hash for key_hash in key_hashes if key_hash is not None}):
        execute(f"UPDATE kraft_outbox SET status = 'waiting' WHERE status = 'blocked' AND key_hash IN ({listed})")


def _listed(numbers: Iterable[int]) -> str:
    """Return numbers as the text of a list, because the drivers have no common way to pass one."""
    return ", ".join(f"{number:d}" for number in numbers)
