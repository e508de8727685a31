"""The statements that read and change the outbox's tables. Each method is one query or one transaction.

Applications insert rows. Each change of a committed row first locks the one row of `kraft_outbox_relay`, so the changes
have one order, and no lock is held while the cluster is asked.

Invariants (P8):
- At most one batch is open. Its rows have the status `claimed`, and neither they nor their number change until the
  batch's outcome is stored.
- A batch is durable here before it is sent, so the cluster's last sequence is never above the one in the database.
- Only a relay that names the open batch's random `claim` stores an outcome.
- No row is claimed while an earlier row of its key has failed.
- Only one relay begins to use a writer's name that the database has drawn.
"""

# ruff: noqa: S608 - statements are put together only from constants and integers

from __future__ import annotations

import heapq
import os
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, TypeVar

import msgspec

from kraft_log.core.databases.dialects import as_parameter
from kraft_log.core.databases.parameter_lists import parameter_lists
from kraft_log.core.databases.places import Place
from kraft_log.core.databases.selection import PAGE_ROWS
from kraft_log.core.databases.tables import create_missing
from kraft_log.core.outbox.eager_jobs import eager_status
from kraft_log.core.outbox.rows import ClaimedRow, Details, decode_details
from kraft_log.core.outbox.tables import FIRST_SEQUENCE, LOCK_RELAY_ROW, NEW_WRITER, ROWS_TABLE, TABLES
from kraft_log.records import to_bytes

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from kraft_log.core.databases.database import Access, Database, Link, Parameters
    from kraft_log.core.databases.dialects import Dialect
    from kraft_log.core.databases.selection import Item, Selection

T = TypeVar("T")
Condition = tuple[str, "Mapping[str, object]"]
Failure = Literal["refused", "in_doubt"]
RowStatus = Literal["delayed", "waiting", "claimed", "blocked"] | Failure
"""The column `status` of a row."""
LISTED_VALUE_BYTES_MAX: Final = 10_000
Fate = RowStatus | Literal["sent", "removed", "dropped", "eager", "missing"]
"""A row's status, or why the table does not have the row."""

ROWS_MAX: Final = 1000
"""The most rows in a batch. An atomic batch may have so many partitions."""
BYTES_MAX: Final = 2**20
"""The most bytes in a batch, unless it has only one row."""
KEPT_MS: Final = 7 * 86_400_000
"""For how long a job's reference works after the job has left the table."""
SWEEP_ROWS: Final = 5000
SWEEP_LAG_MS: Final = 600_000

_SLOW_PLANS: Final = ("enable_seqscan", "enable_bitmapscan", "enable_sort", "enable_hashjoin", "enable_mergejoin")
SETTINGS: Final = {
    "idle_in_transaction_session_timeout": "'10s'",  # it frees the lock of a frozen process
    "synchronous_commit": "replace(current_setting('synchronous_commit'), 'off', 'on')",
    # The statistics of a table that is mostly empty say nothing about a backlog, so PostgreSQL must use the indexes.
    **dict.fromkeys((*_SLOW_PLANS, "jit"), "'off'"),
}
_FAILED: Final = "('refused', 'in_doubt')"
_WAITING: Final = "status BETWEEN 'waiting' AND 'waiting' ORDER BY status, number"
_WAITING_OF_TOPIC: Final = "status = 'waiting' AND topic BETWEEN :topic AND :topic ORDER BY topic, number"
"""Only one index has each of these orders. With `=`, PostgreSQL might take another, and read past all other rows."""
_SORTED: Final = "ORDER BY number + 0"
"""No index has this order, so the condition chooses the index."""
_STATUS: Final = "CASE WHEN status = 'delayed' AND due_ms <= {now} THEN 'waiting' ELSE status END"
_FIRST_DUE_MS: Final = "(SELECT min(due_ms) FROM {schema}kraft_outbox WHERE status = 'delayed')"
_LOCKED: Final = f"""
    RETURNING writer, sequence, claim, claimed_ms, schema_versions, coalesce({_FIRST_DUE_MS} <= {{now}}, false)"""
_LOOK: Final = f"""
    SELECT writer, coalesce(sequence, {FIRST_SEQUENCE}), claim, coalesce(claimed_ms, 0) = 0,
        abs({{now}} - coalesce(claimed_ms, 0)),
        (SELECT number FROM {{schema}}kraft_outbox WHERE {_WAITING} LIMIT 1) IS NOT NULL,
        {_FIRST_DUE_MS} - {{now}},
        coalesce((SELECT min(left_ms) FROM {{schema}}kraft_outbox_jobs) < {{now}} - {KEPT_MS + SWEEP_LAG_MS}, false)
    FROM (SELECT 1) AS always LEFT JOIN {{schema}}kraft_outbox_relay ON true"""
_DUE: Final = f"""
    SELECT number, due_ms FROM {{schema}}kraft_outbox WHERE status = 'delayed' AND due_ms <= {{now}}
    ORDER BY due_ms, number LIMIT {ROWS_MAX}"""
_SEQUENCE: Final = "(SELECT CAST(pg_get_serial_sequence(:table, 'number') AS regclass))"
MAY_DRAW_NUMBERS: Final = f"(SELECT has_sequence_privilege({_SEQUENCE}, 'USAGE, UPDATE'))"
_NEXT_NUMBER: Final[dict[Dialect, str]] = {
    "postgresql": f"CASE WHEN {MAY_DRAW_NUMBERS} THEN nextval({_SEQUENCE}) ELSE number END",
    "sqlite": "(SELECT max(number) FROM kraft_outbox) + row_number() OVER (ORDER BY due_ms, number)",
}
_END_DELAYS: Final = f"""
    WITH ended AS MATERIALIZED (SELECT number AS former, {{next_number}} AS following FROM ({_DUE}) AS due)
    UPDATE {{schema}}kraft_outbox SET status = 'waiting', number = following FROM ended WHERE number = former"""
"""The rows get new numbers, in the order of their times."""
_CLAIM: Final = f"""
    UPDATE {{schema}}kraft_outbox AS chosen SET status = CASE
        WHEN number > (
            SELECT min(failed.number) FROM {{schema}}kraft_outbox AS failed
            WHERE failed.status IN {_FAILED} AND failed.key_hash = chosen.key_hash)
        THEN 'blocked' ELSE 'claimed' END
    WHERE number {{is_among}} (
        SELECT number FROM (
            SELECT number, size, sum(size) OVER (ORDER BY number) AS total FROM (
                SELECT number, coalesce(length(key), 0) + coalesce(length(value), 0) + length(details) AS size
                FROM {{schema}}kraft_outbox WHERE {{waiting}} LIMIT :count) AS candidates
        ) AS sums WHERE total <= {BYTES_MAX} OR total = size){{end}}
    RETURNING number, id, topic, key, value, details, status"""
"""Rows behind a failed row of their key are marked as blocked, so that no later claim has to look at them."""
_CLAIMS: Final[dict[Dialect, str]] = {
    "postgresql": _CLAIM.replace("{is_among}", "= ANY(ARRAY").replace("{end}", ")"),  # a join could scan all rows
    "sqlite": _CLAIM.replace("{is_among}", "IN").replace("{end}", ""),
}
_WAITING_TOPICS: Final = """
    WITH RECURSIVE topics (name) AS (
        SELECT min(topic) FROM {schema}kraft_outbox WHERE status = 'waiting'
        UNION ALL SELECT (SELECT min(topic) FROM {schema}kraft_outbox WHERE status = 'waiting' AND topic > name)
        FROM topics WHERE name IS NOT NULL)
    SELECT name FROM topics WHERE name IS NOT NULL"""
_CLAIMED: Final = f"""
    SELECT number, id, topic, key, value, details FROM {{schema}}kraft_outbox WHERE status = 'claimed' {_SORTED}"""
_KEEP_JOBS: Final = """
    INSERT INTO {schema}kraft_outbox_jobs (id, queue, ref, left_ms) {jobs} ON CONFLICT (id) DO NOTHING"""
_JOBS_IN_JSON: Final = """
    SELECT job ->> 'id', job ->> 'queue', job ->> 'ref', {now}
    FROM json_array_elements(CAST(CAST(:jobs AS TEXT) AS JSON)) AS job"""
_FIND: Final = f"""
    SELECT {_STATUS}, error, NULL, NULL FROM {{schema}}kraft_outbox WHERE id = :id
    UNION ALL SELECT CASE WHEN queue = '' THEN 'dropped' WHEN ref IS NULL THEN 'removed' ELSE 'sent' END,
        NULL, queue, ref
    FROM {{schema}}kraft_outbox_jobs WHERE id = :id"""


class Overview(NamedTuple):
    """What a relay must know to choose its next step."""

    writer: str | None
    sequence: int
    claim: str | None
    """The mark of the open batch, if there is one."""
    is_writer_unused: bool
    claim_age_ms: int
    has_waiting_rows: bool
    next_due_in_ms: int | None
    """The time until the first delayed row is due. It may be negative."""
    has_old_jobs: bool

    @property
    def has_ended_delays(self) -> bool:
        return self.next_due_in_ms is not None and self.next_due_in_ms <= 0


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


class SchemaReview(NamedTuple):
    """What their schemas mean for the rows of a refused batch."""

    repaired: dict[int, Details]
    """The new details of the rows that fit another version than they were sent with, by their number."""
    refusals: dict[str, tuple[str, int]]
    """The subject and its latest version for each row that fits no version, by the row's id."""


class Found(NamedTuple):
    """What has become of a row."""

    status: Fate
    error: str | None = None
    queue: str | None = None
    ref: str | None = None


class _Transaction:
    def __init__(self, link: Link, prefix: str) -> None:
        self._link = link
        self._prefix = prefix

    def execute(self, statement: str, parameters: Parameters | None = None) -> Sequence[Any]:
        return self._link.execute(statement.replace("{schema}", self._prefix), parameters)

    def keep_jobs(self, jobs: list[Mapping[str, object]]) -> None:
        if jobs and self._link.dialect == "postgresql":  # in one round trip
            self.execute(_KEEP_JOBS.replace("{jobs}", _JOBS_IN_JSON), {"jobs": msgspec.json.encode(jobs).decode()})
        elif jobs:
            self.execute(_KEEP_JOBS.replace("{jobs}", "VALUES (:id, :queue, :ref, {now})"), jobs)

    def remove(self, conditions: Iterable[Condition], *, is_drop: bool = False) -> int:
        """Delete rows, and remember the jobs among them as cancelled or dropped, unless they may have been written."""
        rows = self._change_all("DELETE FROM {schema}kraft_outbox", conditions, "id, status, key_hash, details")
        jobs: list[Mapping[str, object]] = [
            {"id": row_id, "queue": "" if is_drop else queue.wanted.name, "ref": None}
            for row_id, status, _, details in rows
            if status != "in_doubt" and (queue := decode_details(details).queue) is not None
        ]
        self.keep_jobs(jobs)
        self.unblock(key_hash for _, status, key_hash, _ in rows if status in ("refused", "in_doubt"))
        return len(rows)

    def keep_review(self, review: SchemaReview) -> None:
        if review.repaired:
            self.execute(
                "UPDATE {schema}kraft_outbox SET details = :details WHERE number = :number",
                [{"details": details.text(), "number": number} for number, details in review.repaired.items()],
            )
        if review.refusals:
            self.execute(
                "INSERT INTO {schema}kraft_outbox_refusals (id, subject, version) VALUES (:id, :subject, :version) "
                "ON CONFLICT (id) DO UPDATE SET version = excluded.version",
                [{"id": row_id, "subject": name, "version": last} for row_id, (name, last) in review.refusals.items()],
            )

    def retry(self, conditions: Iterable[Condition]) -> int:
        status = "CASE WHEN due_ms > {now} THEN 'delayed' ELSE 'waiting' END"  # an inbox's row may still have a delay
        start = f"UPDATE {{schema}}kraft_outbox SET status = {status}, error = NULL"
        rows = self._change_all(start, conditions, "key_hash")
        self.unblock(key_hash for (key_hash,) in rows)
        return len(rows)

    def _change_all(self, start: str, conditions: Iterable[Condition], columns: str) -> list[Any]:
        statements = ((f"{start} WHERE {condition} RETURNING {columns}", some) for condition, some in conditions)
        return [row for statement, parameters in statements for row in self.execute(statement, parameters)]

    def unblock(self, key_hashes: Iterable[int | None]) -> None:
        """Let the blocked rows of these keys wait again. The next claim blocks those behind another failed row."""
        # The numbers are written as text, because the drivers have no common way to pass a list.
        if listed := ", ".join(f"{key_hash:d}" for key_hash in set(key_hashes) if key_hash is not None):
            self.execute(
                f"UPDATE {{schema}}kraft_outbox SET status = 'waiting' "
                f"WHERE status = 'blocked' AND key_hash IN ({listed})"
            )


class _Change(_Transaction):
    """A transaction that has locked the row of `kraft_outbox_relay`, with that row's values."""

    def __init__(self, link: Link, prefix: str) -> None:
        super().__init__(link, prefix)
        (row,) = self.execute(LOCK_RELAY_ROW[link.dialect] + _LOCKED)
        self.writer: str = row[0]
        self.sequence: int = row[1]
        self.claim: str | None = row[2]
        self.is_writer_unused: bool = row[3] == 0
        self.schema_versions: str | None = row[4]
        self._has_ended_delays: bool = row[5]

    def end_delays(self) -> None:
        if self._has_ended_delays:
            statement = _END_DELAYS.replace("{next_number}", _NEXT_NUMBER[self._link.dialect])
            self.execute(statement, {"table": as_parameter(self._prefix) + ROWS_TABLE})

    def open_batch(self, writer: str, choice: Choice, *, may_be_empty: bool = False) -> Batch | None:
        """Open the next batch, unless there is nothing to send."""
        self.end_delays()
        waiting = _WAITING if choice.topic is None else _WAITING_OF_TOPIC
        statement = _CLAIMS[self._link.dialect].replace("{waiting}", waiting)
        marked = self.execute(statement, {"count": choice.rows_max, "topic": choice.topic})
        rows = _claimed_rows(sorted(row[:-1] for row in marked if row[-1] == "claimed"))
        if not rows and not may_be_empty:
            return None
        batch = Batch(writer, self.sequence + 1, os.urandom(8).hex(), rows, None)
        self.execute(
            "UPDATE {schema}kraft_outbox_relay SET writer = :writer, sequence = :sequence, claim = :claim, "
            "claimed_ms = {now}, schema_versions = NULL",
            {"writer": writer, "sequence": batch.sequence, "claim": batch.claim},
        )
        return batch

    def close_batch(self) -> None:
        self.execute("UPDATE {schema}kraft_outbox_relay SET claim = NULL")


class Store:
    """The outbox in one database."""

    def __init__(self, place: Place, access: Access) -> None:
        self.place = place
        self.access = access

    @classmethod
    def of(cls, database: Database) -> Store:
        return cls(Place(database, ROWS_TABLE), database)

    @property
    def prefix(self) -> str:
        """What stands before the names of the tables."""
        return self.place.prefix(self.access.read)

    def _read(self, statement: str, parameters: Parameters | None = None) -> Sequence[Any]:
        try:
            return self.access.read(statement.replace("{schema}", self.prefix), parameters)
        except Exception:
            self.place.forget()  # the tables may have moved
            raise

    def _change(self, work: Callable[[_Change], T]) -> T:
        prefix = self.prefix
        return self.access.transact(lambda link: work(_Change(link, prefix)), SETTINGS)

    def create_tables(self) -> None:
        self.place.forget()
        create_missing(TABLES, self.place.database, self.prefix)

    # ---- for the relay

    def look(self) -> Overview:
        return Overview(*self._read(_LOOK)[0])

    def draw_writer(self) -> None:
        """Give the outbox a writer's name if it has none."""
        self._change(lambda _: None)

    def waiting_topics(self, *, ends_delays: bool) -> list[str]:
        if ends_delays:
            self._change(_Change.end_delays)
        return [topic for (topic,) in self._read(_WAITING_TOPICS)]

    def claim(self, writer: str, choice: Choice, *, may_be_empty: bool) -> Batch | None:
        """Open the next batch. Return None if another batch is open, or if there is nothing to send."""
        return self._change(
            lambda change: None if change.claim else change.open_batch(writer, choice, may_be_empty=may_be_empty)
        )

    def claim_unused(self, writer: str) -> Batch | None:
        """Open an empty batch as the first of the name that the database has drawn, unless another relay was first."""

        def work(change: _Change) -> Batch | None:
            if change.writer != writer or not change.is_writer_unused:
                return None
            return change.open_batch(writer, Choice(rows_max=0), may_be_empty=True)

        return self._change(work)

    def claim_after(self, last: Batch) -> Batch | None:
        """Open the next batch without a `look`, which is safe if nothing has happened since the batch `last`."""

        def work(change: _Change) -> Batch | None:
            if (change.writer, change.sequence, change.claim) != (last.writer, last.sequence, None):
                return None
            return change.open_batch(last.writer, Choice())

        return self._change(work)

    def resume(self, claim: str) -> Batch | None:
        """Return this batch if it is still open, and renew its time, so that other relays leave it alone."""

        def work(change: _Change) -> Batch | None:
            if change.claim != claim:
                return None
            change.execute("UPDATE {schema}kraft_outbox_relay SET claimed_ms = {now}")
            versions = None if change.schema_versions is None else msgspec.json.decode(change.schema_versions)
            return Batch(change.writer, change.sequence, claim, _claimed_rows(change.execute(_CLAIMED)), versions)

        return self._change(work)

    def pin_schemas(self, batch: Batch, versions: Mapping[str, int]) -> Batch | None:
        """Store the batch's versions of schemas, unless another relay was first. Return the batch if it is open."""
        self._change(
            lambda change: change.execute(
                "UPDATE {schema}kraft_outbox_relay SET schema_versions = coalesce(schema_versions, :versions) "
                "WHERE claim = :claim",
                {"versions": msgspec.json.encode(versions).decode(), "claim": batch.claim},
            )
        )
        return self.resume(batch.claim)

    def finish(self, batch: Batch, jobs: list[Mapping[str, object]], *, claims_next: bool) -> Batch | None:
        """Delete the rows of a written batch, and keep the `id`, `queue` and `ref` of each of its jobs.

        With `claims_next`, the same transaction opens the next batch, if rows wait.
        """

        def work(change: _Change) -> Batch | None:
            if change.claim != batch.claim:
                return None
            change.execute("DELETE FROM {schema}kraft_outbox WHERE status = 'claimed'")
            change.keep_jobs(jobs)
            following = change.open_batch(batch.writer, Choice()) if claims_next else None
            if following is None:
                change.close_batch()
            return following

        return self._change(work)

    def give_up(
        self, batch: Batch, failure: Failure, errors: Mapping[int, str], review: SchemaReview | None = None
    ) -> bool:
        """Close the batch. The rows with a number in `errors` fail, and the others wait again.

        Return False if another relay has stored the batch's outcome first.
        """

        def work(change: _Change) -> bool:
            if change.claim != batch.claim:
                return False
            if review is not None:
                change.keep_review(review)
            if errors:
                change.execute(
                    "UPDATE {schema}kraft_outbox SET status = :status, error = :error WHERE number = :number",
                    [{"status": failure, "error": error, "number": number} for number, error in errors.items()],
                )
            change.execute("UPDATE {schema}kraft_outbox SET status = 'waiting' WHERE status = 'claimed'")
            change.close_batch()
            return True

        return self._change(work)

    def doubt_if_restored(self, last_sequence: int, error: str, *, overtaken_claim: str | None = None) -> int | None:
        """Put all due rows in doubt if the cluster has a batch that the database does not know, and count them.

        That is so if `last_sequence` is above the database's, or if the batch `overtaken_claim` is still open although
        the cluster has another batch with its sequence. Otherwise return None.
        """

        def work(change: _Change) -> int | None:
            is_overtaken = overtaken_claim is not None and change.claim == overtaken_claim
            if last_sequence <= change.sequence and not is_overtaken:
                return None
            change.execute(
                "UPDATE {schema}kraft_outbox SET status = 'in_doubt', error = :error "
                "WHERE status <> 'in_doubt' AND (status <> 'delayed' OR due_ms <= {now})",
                {"error": error},
            )
            change.execute(
                f"UPDATE {{schema}}kraft_outbox_relay SET writer = {NEW_WRITER[self.place.database.dialect]}, "
                "sequence = :sequence, claim = NULL, claimed_ms = 0",
                {"sequence": max(last_sequence, change.sequence)},
            )
            count: int = change.execute("SELECT count(*) FROM {schema}kraft_outbox WHERE status = 'in_doubt'")[0][0]
            return count

        return self._change(work)

    def refusing_subjects(self) -> list[str]:
        return [subject for (subject,) in self._read("SELECT DISTINCT subject FROM {schema}kraft_outbox_refusals")]

    def retry_refusals(self, latest_versions: Mapping[str, int]) -> int:
        """Let the rows wait again that their subject has refused with another latest version, and count them."""
        outdated = "SELECT id FROM {schema}kraft_outbox_refusals WHERE subject = :subject AND version <> :version"

        def work(change: _Change) -> int:
            count = change.retry(
                (f"status = 'refused' AND id IN ({outdated})", {"subject": subject, "version": version})
                for subject, version in latest_versions.items()
            )
            change.execute(
                "DELETE FROM {schema}kraft_outbox_refusals AS refusal WHERE NOT EXISTS ("
                "SELECT 1 FROM {schema}kraft_outbox AS kept WHERE kept.id = refusal.id AND kept.status = 'refused')"
            )
            return count

        return self._change(work)

    def forget_old_jobs(self) -> None:
        statement = f"""
            DELETE FROM {{schema}}kraft_outbox_jobs WHERE id IN (
                SELECT id FROM {{schema}}kraft_outbox_jobs WHERE left_ms < {{now}} - {KEPT_MS}
                ORDER BY left_ms LIMIT {SWEEP_ROWS})"""
        self._change(lambda change: change.execute(statement))

    # ---- for the application and its operator

    def find(self, row_id: str) -> Found:
        if (status := eager_status(row_id)) is not None:
            return Found(status)
        rows = self._read(_FIND, {"id": row_id})
        return Found(*rows[0]) if rows else Found("missing")

    def cancel(self, row_id: str) -> None:
        """Remove the row, unless a relay may have written it."""
        condition = "id = :id AND status NOT IN ('claimed', 'in_doubt')"
        self._change(lambda change: change.remove([(condition, {"id": row_id})]))

    def cancel_uncommitted(self, row_id: str) -> None:
        """Remove a row that only this store's joined transaction sees. No relay can have it, so this takes no lock."""
        prefix = self.prefix
        self.access.transact(lambda link: _Transaction(link, prefix).remove([("id = :id", {"id": row_id})]))

    def retry(self, ids: Sequence[str]) -> int:
        """Let the failed rows with these ids wait again, and count them."""
        return self._change(lambda change: change.retry(_conditions(ids))) if ids else 0

    def drop(self, ids: Sequence[str]) -> int:
        """Remove the failed rows with these ids, and count them."""
        return self._change(lambda change: change.remove(_conditions(ids), is_drop=True)) if ids else 0

    def select(self, selection: Selection) -> Iterator[Item]:
        """Yield the failed rows that match, the oldest first."""
        of_key = "" if selection.key is None else "AND key = :key"

        def of_status(status: str) -> Iterator[Item]:
            statement = f"""
                SELECT number, id, status, error, due_ms FROM {{schema}}kraft_outbox
                WHERE status = '{status}' AND number > :after {of_key} ORDER BY status, number LIMIT {PAGE_ROWS}"""
            return selection.items(lambda after: self._read(statement, {"key": selection.key, "after": after}))

        return heapq.merge(*map(of_status, selection.statuses))

    def counts(self) -> Sequence[tuple[RowStatus, int, int]]:
        """Return each status with its number of rows and the ms since its oldest row was due."""
        return self._read(f"SELECT {_STATUS}, count(*), {{now}} - min(due_ms) FROM {{schema}}kraft_outbox GROUP BY 1")

    def failed_rows(self, ids: Sequence[str]) -> list[tuple[str, Failure, str, bytes | None, str, int, bytes | None]]:
        """Return the id, status, topic, key, error, time and the value's start of those rows that are still failed."""
        columns = f"id, status, topic, key, error, due_ms, substr(value, 1, {LISTED_VALUE_BYTES_MAX})"
        found = {
            row[0]: row
            for condition, parameters in _conditions(ids)
            for row in self._read(f"SELECT {columns} FROM {{schema}}kraft_outbox WHERE {condition}", parameters)
        }
        return [found[row_id] for row_id in ids if row_id in found]

    def waiting_rows(self, count: int) -> list[tuple[ClaimedRow, int | None]]:
        """Return the first rows that have not failed, each with the end of its delay if it has one."""
        rows = self._read(
            "SELECT number, id, topic, key, value, details, CASE WHEN status = 'delayed' THEN due_ms END "
            f"FROM {{schema}}kraft_outbox WHERE status NOT IN {_FAILED} ORDER BY number LIMIT :count",
            {"count": count},
        )
        return list(zip(_claimed_rows(row[:-1] for row in rows), (row[-1] for row in rows), strict=True))


def _claimed_rows(rows: Iterable[Sequence[Any]]) -> list[ClaimedRow]:
    return [
        ClaimedRow(number, row_id, topic, to_bytes(key), to_bytes(value), decode_details(details))
        for number, row_id, topic, key, value, details in rows
    ]


def _conditions(ids: Sequence[str]) -> list[Condition]:
    """Only the index of the ids can serve these conditions, so each costs no more than its own rows."""
    return [(f"id IN ({', '.join(names)}) AND status || '' IN {_FAILED}", some) for names, some in parameter_lists(ids)]
