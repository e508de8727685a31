"""Calls a handler for some records in the handlers' thread, each call in its own transaction and its own context.

The thread gets many records at once, because a change of threads for each would cost as much as a transaction.
"""

from __future__ import annotations

import contextlib
import math
import threading
from contextvars import Context, copy_context
from typing import TYPE_CHECKING, Any, Final, Generic, Literal, NamedTuple, TypeVar

from kraft_log._clock import monotonic
from kraft_log._hidden_locals import hide_locals
from kraft_log.core.databases.drivers import wait_for
from kraft_log.core.databases.errors import sqlstates
from kraft_log.core.queues.handlers import deciding_error
from kraft_log.core.queues.job_scope import JobScope, is_observed, open_scope
from kraft_log.errors import Reject, Retry
from kraft_log.records import Job

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kraft_log.core.databases.database import Database, Execute, Link
    from kraft_log.core.inbox.handlers import Handler
    from kraft_log.core.inbox.transactions import Transactions
    from kraft_log.records import Record

T = TypeVar("T")
Cause = Literal["record", "lock", "database"]
"""Whose fault a failure seems to be. The last two may also be the record's, as when it always ends its connection."""
Stage = Literal["opening", "calling", "committing", "committed"]

SERIES_S: Final = 0.1
"""After this time a series takes no further record, so that the other partitions get their turn."""
_CONFLICTS: Final = frozenset({"40001", "40P01", "53100", "58030"})
"""A serialization failure, a deadlock, a full disk and an error of the disk."""
_LOCK_NOT_AVAILABLE: Final = "55P03"
_SQLITE_CONFLICTS: Final = ("SQLITE_BUSY", "SQLITE_LOCKED", "SQLITE_FULL", "SQLITE_IOERR")


class _OverdueError(Exception):
    pass


class Work(NamedTuple, Generic[T]):
    """Records that get a transaction each, or one for all if the handler takes a list."""

    handler: Handler
    records: Sequence[Record]
    store: Callable[[Execute, range], T]
    """It runs in each transaction before the handler, and gets the indexes of that transaction's records."""
    on_commit: Callable[[T], object]
    """It gets the result of `store`, in the handlers' thread."""
    first_run: int = 1
    """How often the first record has run, including this time."""
    is_known_error: Callable[[BaseException], bool] = lambda _: False
    """Whether the first record has failed in this way before, which is no new error event."""


class Failure(NamedTuple):
    """The error of a transaction whose handler had begun."""

    error: BaseException
    suspects: range = range(1)
    """The indexes of the records that may be at fault."""
    cause: Cause = "record"
    context: Context | None = None
    """The context in which the error was reported, if it was. A log entry in that context adds no second event."""
    is_overdue: bool = False
    """Whether the transaction has passed its time limit."""
    is_after_commit: bool = False
    """Whether the records are applied, and a function has failed after their commit."""


def cause_of(raised: BaseException) -> Cause:
    error = deciding_error(raised)
    if isinstance(error, Reject | Retry):
        return "record"
    codes = sqlstates(error)
    sqlite_name = getattr(error.__cause__ or error, "sqlite_errorname", "")
    if codes & _CONFLICTS or sqlite_name.startswith(_SQLITE_CONFLICTS):
        return "database"
    return "lock" if _LOCK_NOT_AVAILABLE in codes else "record"


def scope_of(record: Record, name: str, run: int) -> JobScope | None:
    """Open a record's span and its scope for errors. Without the value, its content can't name the span."""
    job = Job(record.topic, record.partition, record.offset, all_headers=record.all_headers, delivery_count=run)
    return open_scope(job, name)


class Series(Generic[T]):
    """The `Steps` of each transaction of a `Work`. Its caller watches the public attributes from another thread."""

    def __init__(self, database: Database, name: str, limit_s: float | None, work: Work[T]) -> None:
        """Each transaction has the time `limit_s`, and so have the functions after its commit."""
        self._limit_s = math.inf if limit_s is None else limit_s
        self.deadline_s = monotonic() + self._limit_s
        """From this time on, the caller may have given the series up. It no longer moves then."""
        self.stage: Stage = "opening"
        self.suspects = range(0)
        """The indexes of the records whose code is running, or has raised."""
        self.driver: Any = None
        self.has_ended = threading.Event()
        self.is_overdue = False
        self.has_lost_connection = False
        self._database = database
        self._name = name
        self._work = work
        self._is_observed = is_observed()
        self._indexes = range(0)
        """The records of the present transaction."""
        self._stored: T
        self._end_s = math.inf
        self._has_next: bool | None = None
        """Whether a further transaction follows the present one, once that is decided."""

    def run(self, transactions: Transactions) -> Failure | None:
        """Return the failure that ends the series, unless it `is_overdue`. Raises if that handler has not begun."""
        self._end_s = monotonic() + SERIES_S
        try:
            with transactions.series():
                while True:
                    failure = _in_own_context(lambda: self._transact(transactions), is_async=self._database.is_async)
                    if failure is not None or not self.wants_next():
                        return failure
        except _OverdueError:
            self.is_overdue = True
            return None
        finally:
            self.has_ended.set()

    def _transact(self, transactions: Transactions) -> Failure | None:
        first = self._indexes.stop
        self._check_deadline()
        self._indexes = range(first, len(self._work.records) if self._work.handler.takes_list else first + 1)
        self._has_next = None
        self.driver = transactions.link.driver
        self._enter("opening")
        scope = self._open_scopes() if self._is_observed else None
        try:
            transactions.run(self)
        except BaseException as error:  # also `sys.exit` in a handler fails its record, and not the inbox
            self._check_deadline()
            if self.stage == "opening" or isinstance(error, KeyboardInterrupt):
                raise
            return self._failure(transactions.link, error, scope)
        finally:
            if scope is not None:
                scope.end("accept" if self.stage == "committed" else "release", is_too_late=False)
        return None

    def store(self, execute: Execute) -> None:
        self._stored = self._work.store(execute, self._indexes)

    def call(self, tx: object) -> None:
        handler = self._work.handler
        records = list(self._work.records[self._indexes.start : self._indexes.stop])
        self.suspects = self._indexes
        self.stage = "calling"
        events = []
        for index, record in zip(self._indexes, records, strict=True):
            try:
                events.append(handler.event_of(record))
            except BaseException:
                self.suspects = range(index, index + 1)
                raise
        handler.call(tx, events, records)

    def wants_next(self) -> bool:
        if self._has_next is None:
            self._has_next = self._indexes.stop < len(self._work.records) and monotonic() < self._end_s
        return self._has_next

    def on_committing(self) -> None:
        self._check_deadline()
        self.stage = "committing"

    def on_commit(self) -> None:
        self._work.on_commit(self._stored)
        self._enter("committed")

    def _enter(self, stage: Stage) -> None:
        """Begin a stage that has its own time limit."""
        if (now_s := monotonic()) < self.deadline_s:
            self.deadline_s = now_s + self._limit_s
            self.stage = stage

    def _check_deadline(self) -> None:
        if monotonic() >= self.deadline_s:
            raise _OverdueError from None

    def _open_scopes(self) -> JobScope | None:
        """Give each record of the transaction a span. Only that of the first can enclose the call, and is returned."""
        records = self._work.records
        for index in self._indexes[1:]:
            if (scope := scope_of(records[index], self._name, 1)) is not None:
                scope.end("accept", is_too_late=False)
        first = self._indexes.start
        return scope_of(records[first], self._name, 1 if first else self._work.first_run)

    def _failure(self, link: Link, error: BaseException, scope: JobScope | None) -> Failure:
        hide_locals(error)
        self.has_lost_connection = not self._is_connected(link)
        if self.stage == "committed":
            failure = Failure(error, self.suspects, is_after_commit=True)
            is_reportable = True
        else:
            failure = Failure(error, self.suspects, "database" if self.has_lost_connection else cause_of(error))
            is_planned = isinstance(deciding_error(error), Reject | Retry)
            is_reportable = failure.cause == "record" and self.suspects == self._indexes[:1] and not is_planned
            is_reportable &= bool(self._indexes.start) or not self._work.is_known_error(error)
        if scope is None or not is_reportable:
            return failure
        scope.report(error)
        return failure._replace(context=copy_context())

    def _is_connected(self, link: Link) -> bool:
        if self._limit_s == math.inf:  # the connection is the application's
            return True
        with contextlib.suppress(Exception):
            link.transact(lambda _: link.execute("SELECT 1"), only_reads=True)
            return link.driver is self.driver  # the libraries connect again by themselves
        return False


def _in_own_context(function: Callable[[], T], *, is_async: bool) -> T:
    """Call the function in a copy of the context. What it awaits has the context of a task, so it gets its own task."""
    if not is_async:
        return copy_context().run(function)
    import asyncio  # noqa: PLC0415 - slow to import

    from sqlalchemy.util import greenlet_spawn  # noqa: PLC0415 - it is optional

    result: T = wait_for(asyncio.ensure_future(greenlet_spawn(function)))
    return result
