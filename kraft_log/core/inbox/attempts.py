"""Runs a series of a handler's transactions under their time limits, and finds out whose fault a failure is.

An instance has two connections. One runs the handlers. The other runs the instance's own statements, and is the witness
that tells a handler that hangs from a database that does not respond.
"""

# ruff: noqa: PLC0415 - SQLAlchemy and Django are optional

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kraft_log._clock import monotonic
from kraft_log.core.databases.own_connection import OwnConnection
from kraft_log.core.databases.with_django import DjangoDatabase, DjangoLink
from kraft_log.core.databases.with_sqlalchemy import SqlalchemyDatabase, SqlalchemyLink, start_on_callers_loop
from kraft_log.core.inbox.guards import abandon_on_sqlite
from kraft_log.core.inbox.series import Failure, Series, Work
from kraft_log.core.tracing import unsampled
from kraft_log.core.vitals import note_database

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kraft_log.core.databases.database import Access, Database, Execute, Link, Parameters
    from kraft_log.core.inbox.transactions import Transactions

T = TypeVar("T")

GRACE_S: Final = 1.0
"""The time for the rest of a transaction, beyond the handler's limit."""
WITNESS_S: Final = 2.0


class Attempts:
    """The connections of one instance. One thread at a time may use the object."""

    def __init__(self, database: Database, sessionmaker: Any, name: str, time_limit_s: float) -> None:
        self.has_stuck_handler = False
        """Whether a handler has kept running after its time limit."""
        self._database = database
        self._sessionmaker = sessionmaker
        self._name = name
        self._time_limit_s = time_limit_s
        self._is_shared = database.is_in_test or _is_in_memory(database)
        """Whether only the application's own connection sees the tables, as in tests. No time limit applies then."""
        self._handlers = OwnConnection(database)
        self._own = OwnConnection(database)
        self._access: Access = database if self._is_shared else self._own
        self._transactions: Transactions | None = None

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

    def run(self, work: Work[Any]) -> Failure | None:
        """Apply the first records, and return the failure that has ended that. Raises if no record can be at fault."""
        series = Series(self._database, self._name, None if self._is_shared else self._time_limit_s + GRACE_S, work)

        def run_on(link: Link) -> Failure | None:
            return series.run(self._transactions_on(link))

        if self._is_shared:
            return _call_on_shared_connection(self._database, run_on)
        try:
            failure = self._handlers.call(run_on, lambda: series.deadline_s)
        except TimeoutError:
            return self._give_up(series)
        if series.is_overdue or series.has_lost_connection:
            self._handlers.close()
        else:
            note_database()
        return self._give_up(series) if series.is_overdue else failure

    def _transactions_on(self, link: Link) -> Transactions:
        if self._transactions is not None and self._transactions.link is link:
            return self._transactions
        arguments = self._database, link, self._time_limit_s
        transactions: Transactions
        if isinstance(link, DjangoLink):
            from kraft_log.core.inbox.django_transactions import DjangoTransactions

            transactions = DjangoTransactions(*arguments, is_shared=self._is_shared)
        else:
            from kraft_log.core.inbox.sqlalchemy_transactions import SqlalchemyTransactions

            transactions = SqlalchemyTransactions(*arguments, self._sessionmaker, is_shared=self._is_shared)
        self._transactions = transactions
        return transactions

    def _give_up(self, series: Series[Any]) -> Failure:
        """End a series that has passed its time limit. Raises TimeoutError if its handler had not begun."""
        stage = series.stage
        suspects = series.suspects
        outage = TimeoutError("the database has not responded in time")
        if self._database.dialect == "sqlite" and not self._database.is_async and not series.has_ended.is_set():
            abandon_on_sqlite(series.driver)
        if stage == "opening":
            raise outage
        if not series.has_ended.wait(GRACE_S):
            self.has_stuck_handler = True
        limit = f"time limit of {self._time_limit_s:g} s"
        if stage == "committed":
            return Failure(TimeoutError(f"it ran longer than its {limit}"), suspects, is_after_commit=True)
        if stage == "committing" or not self._responds_at_once():
            return Failure(outage, suspects, "database", is_overdue=True)
        return Failure(TimeoutError(f"the handler ran longer than its {limit}"), suspects, is_overdue=True)

    def _responds_at_once(self) -> bool:
        began_s = monotonic()
        with contextlib.suppress(Exception):
            self.read("SELECT 1")
            return monotonic() <= began_s + WITNESS_S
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
