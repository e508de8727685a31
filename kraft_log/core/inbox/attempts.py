"""Runs one transaction with a handler under a time limit, and finds out whose fault its failure is.

An instance has two connections. One runs the handlers. The other runs the instance's own statements, and is the witness
that tells a handler that hangs from a database that does not respond.
"""

from __future__ import annotations

import contextlib
import math
import threading
from contextvars import Context, copy_context
from typing import TYPE_CHECKING, Any, Final, Generic, Literal, NamedTuple, TypeVar

from kraft_log._clock import monotonic
from kraft_log._hidden_locals import hide_locals
from kraft_log.core.databases.errors import sqlstates
from kraft_log.core.databases.own_connection import OwnConnection
from kraft_log.core.databases.with_django import DjangoDatabase, DjangoLink
from kraft_log.core.databases.with_sqlalchemy import SqlalchemyDatabase, SqlalchemyLink, start_on_callers_loop
from kraft_log.core.inbox.transactions import (
    Transaction,
    abandon_on_sqlite,
    check_unbroken,
    refusing_commits,
    transaction,
)
from kraft_log.core.queues.handlers import deciding_error
from kraft_log.core.queues.job_scope import JobScope, is_observed, open_scope
from kraft_log.core.tracing import unsampled
from kraft_log.core.vitals import note_database
from kraft_log.errors import Reject, Retry
from kraft_log.records import Job

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kraft_log.core.databases.database import Access, Database, Execute, Link, Parameters
    from kraft_log.core.inbox.handlers import Handler
    from kraft_log.records import Record

T = TypeVar("T")
Cause = Literal["record", "conflict", "lock", "connection"]

TRANSACTION_S: Final = 0.1
"""After this time a transaction takes no further record, because it holds the locks of all its handlers."""
GRACE_S: Final = 1.0
"""The time for the rest of a transaction, beyond the handler's limit."""
WITNESS_S: Final = 2.0
_CONFLICTS: Final = frozenset({"40001", "40P01", "53100", "58030"})
"""A serialization failure, a deadlock, a full disk and an error of the disk."""
_LOCK_NOT_AVAILABLE: Final = "55P03"
_SQLITE_CONFLICTS: Final = ("SQLITE_BUSY", "SQLITE_LOCKED", "SQLITE_FULL", "SQLITE_IOERR")


class Work(NamedTuple, Generic[T]):
    """One transaction."""

    handler: Handler
    records: Sequence[Record]
    begin: Callable[[Execute], object]
    end: Callable[[Execute, int], T]
    """It gets the number of records that the handler has applied."""
    first_run: int = 1
    """How often the first record has run, including this time."""


class Failure(NamedTuple):
    """A transaction that was rolled back after its handler had begun."""

    error: BaseException
    cause: Cause = "record"
    suspects: range = range(1)
    """The indexes of the records that may be at fault."""
    context: Context | None = None
    """The context in which the error was reported, if it was. A log entry in that context adds no second event."""
    is_overdue: bool = False
    """Whether the handler has passed its time limit."""


def cause_of(raised: BaseException) -> Cause:
    error = deciding_error(raised)
    if isinstance(error, Reject | Retry):
        return "record"
    codes = sqlstates(error)
    sqlite_name = getattr(error.__cause__ or error, "sqlite_errorname", "")
    if codes & _CONFLICTS or sqlite_name.startswith(_SQLITE_CONFLICTS):
        return "conflict"
    return "lock" if _LOCK_NOT_AVAILABLE in codes else "record"


def scope_of(record: Record, name: str, run: int) -> JobScope | None:
    """Open a record's span and its scope for errors. Without the value, its content can't name the span."""
    job = Job(record.topic, record.partition, record.offset, all_headers=record.all_headers, delivery_count=run)
    return open_scope(job, name)


class Attempts:
    """The connections of one instance. One thread at a time may use the object."""

    def __init__(self, database: Database, name: str, time_limit_s: float) -> None:
        self.has_stuck_handler = False
        """Whether a handler has kept running after its time limit."""
        self._database = database
        self._name = name
        self._time_limit_s = time_limit_s
        self._is_shared = database.is_in_test or _is_in_memory(database)
        """Whether only the application's own connection sees the tables, as in tests. No time limit applies then."""
        self._whole_limit_s = time_limit_s + TRANSACTION_S + GRACE_S
        self._handlers = OwnConnection(database, self._whole_limit_s)
        self._own = OwnConnection(database)
        self._access: Access = database if self._is_shared else self._own

    def close(self) -> None:
        self._handlers.close()
        self._own.close()

    def reset_time_limit(self) -> None:
        """Undo the longer limits that an outage has left behind."""
        self._own.reset_time_limit()

    def read(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        with unsampled():
            rows = self._access.read(statement, parameters)
        note_database()
        return rows

    def write(self, work: Callable[[Execute], T]) -> T:
        """Commit a transaction that has no handler."""
        with unsampled():
            result = self._access.transact(lambda link: work(link.execute))
        note_database()
        return result

    def run(self, work: Work[T]) -> tuple[int, T] | Failure:
        """Return the number of applied records with the result of `work.end`. Raises if no record can be at fault."""
        attempt = _Attempt(self._database, self._name, self._time_limit_s, work)
        if self._is_shared:
            outcome = _call_on_shared_connection(self._database, attempt.run)
            assert outcome is not None
            return outcome
        attempt.deadline_s = monotonic() + self._whole_limit_s
        try:
            outcome = self._handlers.call(attempt.run)
        except TimeoutError:
            outcome = None
        finally:
            self._handlers.reset_time_limit()
        if outcome is None:
            return self._give_up(attempt)
        if isinstance(outcome, Failure) and outcome.cause == "connection":
            self._handlers.close()
        else:
            note_database()
        return outcome

    def _give_up(self, attempt: _Attempt[Any]) -> Failure:
        """End an attempt that has passed its time limit. Raises TimeoutError if the database is at fault."""
        self._handlers.close()
        outage = TimeoutError("the database has not responded in time")
        suspects = attempt.running
        if self._database.dialect == "sqlite" and not self._database.is_async and not attempt.has_ended.is_set():
            abandon_on_sqlite(attempt.driver)
        if suspects is None:
            raise outage
        if not attempt.has_ended.wait(GRACE_S):
            self.has_stuck_handler = True
        began_s = monotonic()
        self.read("SELECT 1")
        if monotonic() > began_s + WITNESS_S:
            raise outage
        error = TimeoutError(f"the handler ran longer than its time limit of {self._time_limit_s:g} s")
        return Failure(error, "record", suspects, is_overdue=True)


class _Attempt(Generic[T]):
    def __init__(self, database: Database, name: str, time_limit_s: float, work: Work[T]) -> None:
        self.deadline_s = math.inf
        """From this time on, the caller may have given the attempt up."""
        self.has_ended = threading.Event()
        self.driver: Any = None
        self.running: range | None = None
        """The indexes of the records whose code is running, or has raised."""
        self._database = database
        self._name = name
        self._time_limit_s = time_limit_s
        self._work = work
        self._begun_count = 0
        self._is_observed = is_observed()
        self._scope: JobScope | None = None

    def run(self, link: Link) -> tuple[int, T] | Failure | None:
        """Return the same as `Attempts.run`, or None after a failure that is past the deadline."""
        self.driver = link.driver
        try:
            with transaction(self._database, link, self._time_limit_s, self._work.handler.sessionmaker) as opened:
                self._work.begin(link.execute)
                with refusing_commits(link, is_async=self._database.is_async):
                    (self._call_with_list if self._work.handler.takes_list else self._call_each)(opened)
                result = self._work.end(link.execute, self._begun_count)
        except BaseException as error:  # also `sys.exit` in a handler fails its record, and not the inbox
            if monotonic() > self.deadline_s:
                return None
            if not self._begun_count or isinstance(error, KeyboardInterrupt):
                raise
            return self._failure(link, error)
        finally:
            self._end_scope("release")
            self.has_ended.set()
        return self._begun_count, result

    def _call_each(self, opened: Transaction) -> None:
        handler = self._work.handler
        end_s = monotonic() + TRANSACTION_S
        for index, record in enumerate(self._work.records):
            self._begun_count = index + 1
            self.running = range(index, index + 1)
            self._open_scope(index)
            handler.call(opened.tx, (handler.event_of(record),), (record,))
            self._end_call(opened)
            if monotonic() > end_s:
                return

    def _call_with_list(self, opened: Transaction) -> None:
        records = self._work.records
        self._begun_count = len(records)
        events = []
        for index, record in enumerate(records):
            self.running = range(index, index + 1)
            events.append(self._work.handler.event_of(record))
        for index in range(1, len(records)) if self._is_observed else ():  # only one span can enclose the call
            self._open_scope(index)
            self._end_scope("accept")
        self.running = range(len(records))
        self._open_scope(0)
        self._work.handler.call(opened.tx, events, list(records))
        self._end_call(opened)

    def _end_call(self, opened: Transaction) -> None:
        if monotonic() > self.deadline_s:
            raise TimeoutError
        opened.after_call()
        check_unbroken(self.driver)
        self.running = None
        self._end_scope("accept")

    def _open_scope(self, index: int) -> None:
        if self._is_observed:
            self._scope = scope_of(self._work.records[index], self._name, 1 if index else self._work.first_run)

    def _end_scope(self, outcome: str) -> None:
        if (scope := self._scope) is not None:
            self._scope = None
            scope.end(outcome, is_too_late=False)

    def _failure(self, link: Link, error: BaseException) -> Failure:
        hide_locals(error)
        suspects = self.running or range(self._begun_count)
        if "25P02" in sqlstates(error):  # an earlier handler may have caught the error that has ended the transaction
            suspects = range(suspects.stop)
        cause = cause_of(error) if self._is_connected(link) else "connection"
        is_reportable = not isinstance(deciding_error(error), Reject | Retry)
        if self._scope is None or cause != "record" or len(suspects) > 1 or not is_reportable:
            return Failure(error, cause, suspects)
        self._scope.report(error)
        return Failure(error, cause, suspects, copy_context())

    def _is_connected(self, link: Link) -> bool:
        if link.dialect == "sqlite" or self._database.is_in_test:
            return True
        with contextlib.suppress(Exception):
            link.transact(lambda _: link.execute("SELECT 1"), only_reads=True)
            return link.driver is self.driver  # the libraries connect again by themselves
        return False


def _is_in_memory(database: Database) -> bool:
    if database.dialect != "sqlite":
        return False
    if isinstance(database, SqlalchemyDatabase):
        url = database.engine.url
        return url.database in (None, "", ":memory:", "file::memory:") or url.query.get("mode") == "memory"
    return isinstance(database, DjangoDatabase) and bool(_django_link(database).connection.is_in_memory_db())


def _django_link(database: DjangoDatabase) -> DjangoLink:
    return database._link  # noqa: SLF001 - the calling thread's connection


def _call_on_shared_connection(database: Database, function: Callable[[Link], T]) -> T:
    if isinstance(database, DjangoDatabase):
        return function(_django_link(database))
    assert isinstance(database, SqlalchemyDatabase)

    def call() -> T:
        with database.engine.connect() as connection:
            return function(SqlalchemyLink(connection))

    return start_on_callers_loop(call).result() if database.is_async else call()
