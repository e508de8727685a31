"""A transactional outbox: records and jobs that commit with your database's rows. docs/guides/outbox.md explains it.

    outbox = Outbox(engine)

    with engine.begin() as tx:
        outbox.send(tx, "orders", {"id": 17}, key="alice")
        send_mail.using(outbox=tx).enqueue("alice@example.com")     # and in a shell: kraft work --outbox app:outbox

It works with SQLAlchemy and Django, on PostgreSQL and SQLite.
"""

# ruff: noqa: SLF001 - the outbox uses the client's session, which the public API has no need of

from __future__ import annotations

import contextlib
import datetime as dt  # noqa: TC003 - msgspec reads the annotations
import functools
import itertools
import os
import threading
import time
from typing import TYPE_CHECKING, Any, Final, Literal, TypeVar, Unpack

from msgspec import Struct, json, structs

from kraft_log._clock import monotonic
from kraft_log._durations import in_seconds
from kraft_log._hidden_locals import methods_hide_locals
from kraft_log.client import Client
from kraft_log.core import vitals
from kraft_log.core.access import redirection
from kraft_log.core.databases import tables
from kraft_log.core.databases.access import call_as_main, database_of, link_of, with_blocking
from kraft_log.core.databases.database import Access, Joined, Link, in_thread
from kraft_log.core.databases.dialects import check_dialect
from kraft_log.core.databases.own_connection import OwnConnection, call_apart
from kraft_log.core.databases.selection import check_limit, selection_of, summary_of, time_of
from kraft_log.core.logs import enable_log
from kraft_log.core.outbox.eager_jobs import eager_status
from kraft_log.core.outbox.inspection import missing_names, unread_tables
from kraft_log.core.outbox.relay import Relay
from kraft_log.core.outbox.rows import NewRow, Schema, row_id_of
from kraft_log.core.outbox.store import Fate, Found, Store
from kraft_log.core.outbox.tables import TABLES
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.core.tracing import unsampled
from kraft_log.errors import Unavailable
from kraft_log.records import CancelOutcome, JobStatus, Message, check_write_schema, to_bytes
from kraft_log.tasks import _default_client

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    import sqlalchemy

    from kraft_log.core.queues.worker import Stop
    from kraft_log.failed_work import FailureFilters, FailureSummary

__all__ = ["FailedRow", "Outbox", "OutboxStatus", "WaitingRow", "add_tables", "tables_sql", "tables_statements"]

T = TypeVar("T")

_POLL_S: Final = 0.02
_FAILED: Final = ("refused", "in_doubt")
_STATUSES: Final = {"all": _FAILED, "refused": ("refused",), "in_doubt": ("in_doubt",), "ids": _FAILED}
_STATES: Final[dict[Fate, JobStatus]] = {
    "delayed": JobStatus("scheduled"),
    "waiting": JobStatus("waiting", 0, note="it waits for the outbox's relay"),
    "claimed": JobStatus("waiting", 0, note="the outbox's relay is sending it"),
    "blocked": JobStatus("waiting", 0, note="it waits in the outbox, behind a failed row of its key"),
    "refused": JobStatus("waiting", 0, note="the cluster has refused its row, which waits for Outbox.retry"),
    "in_doubt": JobStatus("unknown", note="its row in the outbox is in doubt"),
    "removed": JobStatus("cancelled", is_cancelled=True),
    "dropped": JobStatus("discarded", note="the cluster has refused its row, which was then dropped"),
    "eager": JobStatus("finished"),
    "missing": JobStatus(
        "unknown",
        note="its transaction has not committed, its row was dropped in doubt, or it left the outbox over a week ago",
    ),
}
"""The state of a job that the relay has not sent, by its `Found.status`."""
_CANCEL_OUTCOMES: Final[dict[Fate, CancelOutcome]] = {
    "in_doubt": "unknown",
    "removed": "cancelled",
    "dropped": "discarded",
    "eager": "finished",
    "missing": "unknown",
}


@methods_hide_locals
class Outbox:
    """The outbox in one database. Threads may share it, and creating it connects to nothing.

    Each method has an async twin, such as `asend` for `send`. SQLAlchemy's async classes work only with these.
    Errors of the database are raised as SQLAlchemy or Django raises them.
    """

    def __init__(self, database: object, *, client: Client | None = None) -> None:
        """`database` is an `Engine` or `AsyncEngine` of SQLAlchemy, or one of Django's, such as `django.db.connection`.

        The default `client` is a `Client()` that is created at its first use.
        """
        if client is not None and not isinstance(client, Client):
            raise TypeError(f"client must be a kraft_log.Client, also for async code, not {type(client).__name__}")
        self._database = database_of(database)
        self._store = Store.of(self._database)
        self._given_client = client

    def create_tables(self) -> None:
        """Create the outbox's tables, or upgrade those of an earlier release. A migration runs `tables_statements`.

        If nothing is missing, this takes no lock and needs no ownership. An upgrade waits for up to a minute for the
        open transactions that have sent a row.
        """
        self._store.create_tables()

    async def acreate_tables(self) -> None:
        """Do the same as `create_tables`."""
        await in_thread(self._database, self.create_tables)

    def send(
        self,
        tx: object,
        topic: str,
        value: object,
        *,
        key: object = None,
        headers: Mapping[str, object] | None = None,
        partition: int | None = None,
        delay_s: float | dt.timedelta | None = None,
        at: dt.datetime | None = None,
        schema: bool | str = False,
        schema_version: int | None = None,
    ) -> str:
        """Insert a record as a row in your transaction `tx`, without contacting the cluster, and return the row's id.

        `tx` is a session or connection of SQLAlchemy, or `django.db.connection`. The value, key, headers and
        partition mean the same as in `Client.send`. The record also gets the row's id as the header `__outbox.id`.

        The row goes into this outbox's table, whatever the `search_path` of `tx`. Raises ValueError if `tx` is in
        another database, and RuntimeError if the row would survive its rollback. A session is not flushed.

        With `delay_s` or `at`, the row waits in the table until then, and later rows of its key overtake it.

        `schema` is True or the name of a subject, as in `Client.send`. The value is encoded when the relay sends it.
        Without `schema_version`, the relay then chooses the version as `Client.send` does. A row that its schema
        refuses is tried again when the subject gets a new version.
        """
        row = _new_row(topic, Message(value, key, headers, partition), delay_s, at, schema, schema_version)
        row.insert(tx, self._store.place)
        return row.id

    async def asend(
        self,
        tx: object,
        topic: str,
        value: object,
        *,
        key: object = None,
        headers: Mapping[str, object] | None = None,
        partition: int | None = None,
        delay_s: float | dt.timedelta | None = None,
        at: dt.datetime | None = None,
        schema: bool | str = False,
        schema_version: int | None = None,
    ) -> str:
        """Do the same as `send`."""
        row = _new_row(topic, Message(value, key, headers, partition), delay_s, at, schema, schema_version)
        await row.ainsert(tx, self._store.place)
        return row.id

    def relay(self, *, stop: Stop | None = None, drain: bool = False, poll_s: float | dt.timedelta = _POLL_S) -> int:
        """Write the committed rows to the cluster until `stop` is set, and return their number.

        Any number of relays may run. On PostgreSQL each has one connection outside the pool, and a commit wakes it. On
        SQLite and behind PgBouncer, it looks for new rows every `poll_s`. A relay waits out any outage of the database
        or the cluster. With `drain` it raises their errors instead, and returns when no row is left to send.
        """
        seconds = in_seconds(poll_s)
        if not seconds > 0:
            raise ValueError(f"poll_s must be above 0, not {poll_s!r}")
        self._database.prepare_loop()  # first, because Django's settings may set up logging and tracing
        enable_log()
        session = self._client._parts.lasting_session()
        relay = Relay(self._store.place, session, stop or threading.Event(), drain=drain, poll_s=seconds)
        with unsampled():
            relay.run()
        return relay.written_count

    async def arelay(self, *, drain: bool = False, poll_s: float | dt.timedelta = _POLL_S) -> int:
        """Do the same as `relay` until the call is cancelled. It takes a thread of the event loop's default executor.

        A cancelled call finishes its current batch first.
        """
        import asyncio  # noqa: PLC0415 - slow to import

        stop = threading.Event()
        relay = functools.partial(self.relay, stop=stop, drain=drain, poll_s=poll_s)
        running = asyncio.ensure_future(in_thread(self._database, relay))
        try:
            return await asyncio.shield(running)
        finally:
            stop.set()
            with contextlib.suppress(Exception):
                await running

    def drain(self) -> int:
        """Write the rows that are due, and return their number. It raises the error of an outage. For tests."""
        return self.relay(drain=True)

    async def adrain(self) -> int:
        """Do the same as `drain`."""
        return await self.arelay(drain=True)

    def state(self, ref: str, *, tx: object = None) -> JobStatus:
        """Return the state of a job that was enqueued with `using(outbox=tx)`, as `Queue.state` does for other jobs.

        The reference works from the commit until a week after the relay has sent the job. Otherwise, and for a row that
        is in doubt, the state is `unknown`. The job of a refused row is `waiting`, and has that row's error.

        Inside a transaction of SQLAlchemy, pass it as `tx`. The call then also sees that transaction's own rows.
        """
        return self._state_of(self._store_in(tx).find(_row_id(ref)))

    async def astate(self, ref: str, *, tx: object = None) -> JobStatus:
        """Do the same as `state`."""
        found = await self._await_store(tx, lambda store: store.find(_row_id(ref)))
        return await in_thread(self._database, lambda: self._state_of(found))

    def cancel(self, ref: str, *, tx: object = None) -> CancelOutcome:
        """Cancel a job that was enqueued with `using(outbox=tx)`, as `Queue.cancel` does for other jobs.

        On PostgreSQL this commits by itself, also during your transaction. If a relay is sending the job, the call
        waits for that, and raises `Unavailable` after the client's `timeout_s`.

        SQLite has one writer at a time, so there the call joins Django's `atomic`, or the transaction `tx` of
        SQLAlchemy. A rollback then undoes the cancel of a row, and `Unavailable` is raised without a wait.
        """
        row_id = _row_id(ref)
        link = self._database.callers_link() if tx is None else link_of(tx, self._database)
        if link is None:
            return self._outcome_of(self._remove(row_id, is_in_transaction=False))
        found = self._find_or_remove_in(link, row_id)
        if not self._joins_cancels:
            committed = self._remove(row_id, is_in_transaction=True)
            found = self._remove_uncommitted(link, row_id) if _is_uncommitted(found, committed) else committed
        return self._outcome_of(found)

    async def acancel(self, ref: str, *, tx: object = None) -> CancelOutcome:
        """Do the same as `cancel`."""
        if tx is None:
            return await in_thread(self._database, lambda: self.cancel(ref))
        row_id = _row_id(ref)

        async def in_tx(function: Callable[[Link, str], Found]) -> Found:
            return await with_blocking(tx, lambda blocking: function(link_of(blocking, self._database), row_id))

        found = await in_tx(self._find_or_remove_in)
        if not self._joins_cancels:
            committed = await in_thread(self._database, lambda: self._remove(row_id, is_in_transaction=True))
            found = await in_tx(self._remove_uncommitted) if _is_uncommitted(found, committed) else committed
        return await in_thread(self._database, lambda: self._outcome_of(found))

    def status(self) -> OutboxStatus:
        """Count the rows in the table, for monitoring."""
        return _status(self._store)

    async def astatus(self) -> OutboxStatus:
        """Do the same as `status`."""
        return await in_thread(self._database, self.status)

    def waiting_rows(self, limit: int = 100, *, tx: object = None) -> list[WaitingRow]:
        """Return the first rows that are neither sent nor failed, for a test. With `tx`, its own rows count too."""
        return _waiting_rows(self._store_in(tx), limit)

    async def awaiting_rows(self, limit: int = 100, *, tx: object = None) -> list[WaitingRow]:
        """Do the same as `waiting_rows`."""
        return await self._await_store(tx, lambda store: _waiting_rows(store, limit))

    def failed_rows(self, limit: int = 100, **filters: Unpack[FailureFilters]) -> list[FailedRow]:
        """Return the oldest rows that wait for `retry` or `drop`, and match the filters."""
        return self._listed("all", limit, **filters)

    async def afailed_rows(self, limit: int = 100, **filters: Unpack[FailureFilters]) -> list[FailedRow]:
        """Do the same as `failed_rows`."""
        return await in_thread(self._database, lambda: self.failed_rows(limit, **filters))

    def summary(self, **filters: Unpack[FailureFilters]) -> list[FailureSummary]:
        """Count the failed rows that match the filters by their kind of failure, the largest first."""
        return self._summary("all", **filters)

    async def asummary(self, **filters: Unpack[FailureFilters]) -> list[FailureSummary]:
        """Do the same as `summary`."""
        return await in_thread(self._database, lambda: self.summary(**filters))

    def retry(
        self,
        rows: Literal["all", "refused", "in_doubt"] | Iterable[str],
        *,
        dry_run: bool = False,
        **filters: Unpack[FailureFilters],
    ) -> int:
        """Have the relay send failed rows again, and return their number. `rows` is a status, `"all"` or a list of ids.

        A row that is `in_doubt` may then be in its topic twice. With `dry_run`, the rows are only counted.
        """
        ids = list(self._statuses("retry", rows, **filters))
        return len(ids) if dry_run else self._store.retry(ids)

    async def aretry(
        self,
        rows: Literal["all", "refused", "in_doubt"] | Iterable[str],
        *,
        dry_run: bool = False,
        **filters: Unpack[FailureFilters],
    ) -> int:
        """Do the same as `retry`."""
        return await in_thread(self._database, lambda: self.retry(rows, dry_run=dry_run, **filters))

    def drop(
        self,
        rows: Literal["all", "refused", "in_doubt"] | Iterable[str],
        *,
        dry_run: bool = False,
        **filters: Unpack[FailureFilters],
    ) -> int:
        """Delete failed rows for good, and return their number. The arguments are those of `retry`."""
        ids = list(self._statuses("drop", rows, **filters))
        return len(ids) if dry_run else self._store.drop(ids)

    async def adrop(
        self,
        rows: Literal["all", "refused", "in_doubt"] | Iterable[str],
        *,
        dry_run: bool = False,
        **filters: Unpack[FailureFilters],
    ) -> int:
        """Do the same as `drop`."""
        return await in_thread(self._database, lambda: self.drop(rows, dry_run=dry_run, **filters))

    def _statuses(self, _verb: str, rows: str | Iterable[str], /, **filters: Unpack[FailureFilters]) -> dict[str, str]:
        """Return the status of each row that `retry` or `drop` would change, by its id."""
        return {item.id: item.status for item in self._store.select(selection_of(rows, _STATUSES, filters))}

    def _summary(self, rows: str | Iterable[str], /, **filters: Unpack[FailureFilters]) -> list[FailureSummary]:
        return summary_of(self._store.select(selection_of(rows, _STATUSES, filters)))

    def _listed(self, rows: str, limit: int, /, **filters: Unpack[FailureFilters]) -> list[FailedRow]:
        check_limit(limit)
        items = self._store.select(selection_of(rows, _STATUSES, filters))
        return self._load([item.id for item in itertools.islice(items, limit)])

    def _load(self, ids: Sequence[str]) -> list[FailedRow]:
        return [
            FailedRow(row_id, status, topic, to_bytes(key), error, time_of(due_ms), to_bytes(value))
            for row_id, status, topic, key, error, due_ms, value in self._store.failed_rows(ids)
        ]

    def _preview(
        self, verb: str, rows: str | Iterable[str], limit: int, /, **filters: Unpack[FailureFilters]
    ) -> tuple[int, list[FailedRow]]:
        """Return the number of the rows that `retry` or `drop` would change, and the first of them."""
        ids = list(self._statuses(verb, rows, **filters))
        return len(ids), self._load(ids[:limit])

    def _call_as_main(self, function: Callable[[], T]) -> T:
        """Call a function that uses this outbox's blocking methods, in the process of `kraft outbox`."""
        self._database.prepare_loop()
        return call_as_main(self._database, function)

    def _joined(self, link: Link) -> Store:
        self._store.place.prefix_for(link)  # it refuses another database
        return Store(self._store.place, Joined(link))

    def _store_in(self, tx: object) -> Store:
        return self._store if tx is None else self._joined(link_of(tx, self._database))

    async def _await_store(self, tx: object, function: Callable[[Store], T]) -> T:
        if tx is None:
            return await in_thread(self._database, lambda: function(self._store))
        return await with_blocking(tx, lambda blocking: function(self._store_in(blocking)))

    @property
    def _joins_cancels(self) -> bool:
        return self._database.dialect == "sqlite" or self._database.is_in_test

    def _find_or_remove_in(self, link: Link, row_id: str) -> Found:
        """Find a row in the application's transaction, after removing it there if cancels join that transaction."""
        store = self._joined(link)
        if self._joins_cancels and eager_status(row_id) is None:
            store.cancel(row_id)  # first, because SQLite waits for its lock only in a transaction that has not read
        return store.find(row_id)

    def _remove_uncommitted(self, link: Link, row_id: str) -> Found:
        store = self._joined(link)
        store.cancel_uncommitted(row_id)
        return store.find(row_id)

    def _remove(self, row_id: str, *, is_in_transaction: bool) -> Found:
        """Remove a committed row outside the application's transaction, or wait until a relay has sent it."""
        began_s = monotonic()

        def remove_with(access: Access) -> Found:
            store = Store(self._store.place, access)
            while (found := store.find(row_id)).ref is None and found.status not in _CANCEL_OUTCOMES:
                if found.status != "claimed":
                    store.cancel(row_id)  # a relay may be faster, which the next look shows
                elif monotonic() < began_s + self._client._parts.session.timeout_s:
                    time.sleep(_POLL_S)
                else:
                    break
            return found

        # Requests that each wait for a second connection of the pool would wait for each other.
        return call_apart(self._database, remove_with) if is_in_transaction else remove_with(self._database)

    def _state_of(self, found: Found) -> JobStatus:
        if found.ref is not None:
            return self._client.job_state(_queue_of(found), found.ref)
        return structs.replace(_STATES[found.status], error=found.error)

    def _outcome_of(self, found: Found) -> CancelOutcome:
        if found.ref is not None:
            return self._client.cancel_job(_queue_of(found), found.ref)
        if found.status not in _CANCEL_OUTCOMES:
            raise Unavailable("the job was not cancelled, because its batch is still open: check the relay, and retry")
        return _CANCEL_OUTCOMES[found.status]

    def _relay_as_main(self, stop: Stop, *, drain: bool) -> None:
        """Run the relay in the process that `kraft work` has started for it."""

        def watched_relay() -> None:
            self._database.prepare_loop()  # first, because Django's settings may name the cluster
            session = self._client._parts.lasting_session()
            probed = Store(self._store.place, OwnConnection(self._database))  # each call has a time limit
            with vitals.probing(lambda: _figures(probed), lambda: run(session.ask(CALLS.list_clusters()))):
                self.relay(stop=stop, drain=drain)

        call_as_main(self._database, watched_relay)

    @property
    def _client(self) -> Client:
        find = redirection.find_test_servers
        return self._given_client or _default_client(None if find is None else find())


class OutboxStatus(Struct, frozen=True, kw_only=True):
    """The rows that an outbox has not written yet."""

    waiting_count: int
    """The rows that a relay is sending, or will send next."""
    delayed_count: int
    """The rows that are not due yet."""
    failed_count: int
    """The rows that wait for `retry` or `drop`."""
    blocked_count: int
    """The rows behind a failed row of their key."""
    oldest_age_s: float
    """The seconds since the oldest row was inserted or became due, or 0. Failed, blocked and unread rows count too."""
    unread_counts: dict[str, int] = {}
    """The due rows in other outboxes' tables that no relay reads, such as `{"bakery.kraft_outbox": 3}`.

    These are the tables in other schemas, and in Django's other databases, whose names begin with `ALIAS:`.
    """
    needs_upgrade: bool = False
    """Whether a table, an index or the trigger is missing. Rows still leave once, but a key's order may be wrong."""


class WaitingRow(Struct, frozen=True):
    """A row that a relay has yet to send."""

    id: str
    topic: str
    key: bytes | None
    value: bytes | None
    headers: dict[str, bytes | None]
    at: dt.datetime | None
    """The end of the row's delay, until a relay has found it due."""

    def json(self) -> Any:
        """Return the value, parsed as JSON. That of a job has its `task`, `args` and `kwargs`."""
        return None if self.value is None else json.decode(self.value)


class FailedRow(Struct, frozen=True):
    """A row that the relay holds back."""

    id: str
    status: Literal["refused", "in_doubt"]
    """A `refused` row is not in its topic. A row that is `in_doubt` may be."""
    topic: str
    key: bytes | None
    error: str
    at: dt.datetime | None = None
    """When the row was inserted, or the end of its delay."""
    value: bytes | None = None
    """The first 10,000 bytes of the row's value."""


def tables_statements(dialect: Literal["postgresql", "sqlite"]) -> list[str]:
    """Return the statements that create the outbox's tables or upgrade those of an earlier release, for a migration.

    They can be repeated.
    """
    return tables.create_statements(TABLES, check_dialect(dialect))


def tables_sql(dialect: Literal["postgresql", "sqlite"]) -> str:
    """Return `tables_statements` as one script. Each statement ends with a semicolon, and contains no other."""
    return "".join(f"{statement};\n" for statement in tables_statements(dialect))


def add_tables(metadata: sqlalchemy.MetaData) -> None:
    """Define the outbox's tables in SQLAlchemy's metadata, so that `create_all` creates them with their trigger.

    Alembic's autogenerate misses the trigger, so end its migration with `tables_statements`.
    """
    tables.add_to_metadata(TABLES, metadata)


def _status(store: Store) -> OutboxStatus:
    rows = store.counts()
    unread = unread_tables(store)
    ages_ms = [*(age_ms for _, _, age_ms in rows), *(table.oldest_age_ms for table in unread)]
    counts = {status: count for status, count, _ in rows}
    return OutboxStatus(
        waiting_count=counts.get("waiting", 0) + counts.get("claimed", 0),
        delayed_count=counts.get("delayed", 0),
        failed_count=counts.get("refused", 0) + counts.get("in_doubt", 0),
        blocked_count=counts.get("blocked", 0),
        oldest_age_s=max([0, *ages_ms]) / 1000,
        unread_counts={table.name: table.rows_count for table in unread},
        needs_upgrade=bool(missing_names(store)),
    )


def _figures(store: Store) -> dict[str, float]:
    status = _status(store)
    return {
        "outbox_oldest_age_seconds": status.oldest_age_s,
        "outbox_waiting_rows": status.waiting_count,
        "outbox_failed_rows": status.failed_count,
    }


def _is_uncommitted(in_transaction: Found, afterwards_outside: Found) -> bool:
    return in_transaction.status != "missing" and afterwards_outside.status == "missing"


def _waiting_rows(store: Store, limit: int) -> list[WaitingRow]:
    return [
        WaitingRow(row.id, row.topic, row.key, row.value, dict(row.details.headers), _time_of(due_ms))
        for row, due_ms in store.waiting_rows(limit)
    ]


def _time_of(time_ms: int | None) -> dt.datetime | None:
    return None if time_ms is None else time_of(time_ms)


def _new_row(  # noqa: PLR0917 - the arguments of `send`, in their order
    topic: str,
    message: Message,
    delay_s: float | dt.timedelta | None,
    at: dt.datetime | None,
    schema: bool | str,  # noqa: FBT001 - as above
    version: int | None,
) -> NewRow:
    check_write_schema(schema)
    if version is not None and (not schema or type(version) is not int or version < 1):
        raise ValueError(f"schema_version must be a whole number from 1, and needs schema, not {version!r}")
    named = None if schema is False else Schema(f"{topic}-value" if schema is True else schema, version)
    return NewRow(os.urandom(16).hex(), topic, message, delay_s=delay_s, at=at, schema=named)


def _row_id(ref: str) -> str:
    if (row_id := row_id_of(ref)) is None:
        raise ValueError(f"{ref[:100]!r} is not the reference of an outbox's job. For another job, ask its queue.")
    return row_id


def _queue_of(found: Found) -> str:
    if not found.queue:
        raise ValueError('the queue of this job is unknown, because its Django backend had no option "group"')
    return found.queue
