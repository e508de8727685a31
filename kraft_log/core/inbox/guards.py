"""Makes the database refuse a handler's commit, and gives its transaction the limits that PostgreSQL can enforce.

Invariant (P9): only the inbox commits a handler's transaction. SQLAlchemy's session and Django's `atomic` refuse a
handler's commit, and a guard refuses one that gets past them.
"""

from __future__ import annotations

import contextlib
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any, Final

from kraft_log.core.databases.drivers import has_transaction, kind_of, send_together, wait_for

if TYPE_CHECKING:
    from collections.abc import Callable

    from kraft_log.core.databases.database import Database, Link

_LOCK_WAIT_S_MAX: Final = 5.0
_IDLE_GRACE_S: Final = 5.0
_REFUSAL: Final = "a handler of an inbox must not commit"
_DECLARE: Final = f"DECLARE kraft_inbox_guard CURSOR WITH HOLD FOR SELECT current_setting('{_REFUSAL}')"
"""PostgreSQL runs the query of such a cursor at the commit, unless it is closed by then. This query fails."""
_CLOSE: Final = "CLOSE kraft_inbox_guard"
"""It fails in another transaction than the cursor's, and the rest of its message does not run then."""
_SETTINGS: Final = """
    SELECT current_setting('transaction_isolation'),
        1000 * extract(epoch FROM CAST(current_setting('statement_timeout') AS interval)),
        1000 * extract(epoch FROM CAST(current_setting('lock_timeout') AS interval)),
        1000 * extract(epoch FROM CAST(current_setting('idle_in_transaction_session_timeout') AS interval))"""
_ROLLED_BACK: Final = (
    "the handler has returned, but its transaction was rolled back. To continue after an error of the database, put "
    "the statement into a savepoint, with begin_nested or atomic."
)
_SQLITE_DENY: Final = 1
_SQLITE_TRANSACTION: Final = 22
_SQLITE_WRITES: Final = (9, 18, 23)
"""The codes of DELETE, INSERT and UPDATE. The module `sqlite3` has them too, but a Python may be built without it."""


class Guard(ABC):
    """Guards the transactions of one connection, one after another."""

    has_begun_next = False
    """Whether the last `close` has committed, and has begun the next transaction."""
    _driver: Any = None
    """That of the present transaction, because Django connects again if the application closes its connection."""

    @abstractmethod
    def open(self, link: Link) -> None:
        """Guard the transaction that the library has begun."""

    @abstractmethod
    def close(self, *, wants_next: bool) -> None:
        """Let the transaction commit, or raise if it has ended. Unless `has_begun_next`, the library must commit."""

    @abstractmethod
    def abort(self) -> None:
        """Forget the transaction, which the library then rolls back."""


def guard_of(database: Database, time_limit_s: float) -> Guard:
    if database.dialect == "sqlite":
        return _SqliteGuard(is_async=database.is_async)
    return _PostgresGuard(time_limit_s, is_async=database.is_async, is_in_test=database.is_in_test)


class _PostgresGuard(Guard):
    """One message commits a transaction and begins the next one, which saves three of six round trips.

    The driver stays in its usual mode, and is right that a transaction is open. Nothing is set for the session, so
    PgBouncer works.
    """

    def __init__(self, time_limit_s: float, *, is_async: bool, is_in_test: bool) -> None:
        self._time_limit_s = time_limit_s
        self._is_async = is_async
        self._is_in_test = is_in_test
        self._level = ""
        self._opening = _DECLARE if is_in_test else ""  # limits would last until the test's end

    def open(self, link: Link) -> None:
        if self.has_begun_next:
            self.has_begun_next = False
            return
        self._driver = link.driver
        if not self._opening:
            [(self._level, *limits_ms)] = link.execute(_SETTINGS)
            self._opening = _limits(self._time_limit_s, *map(int, limits_ms)) + _DECLARE
        elif kind_of(self._driver) == "asyncpg":  # SQLAlchemy begins its transaction only with a statement
            link.execute("SELECT 1")
        self._send(self._opening)

    def close(self, *, wants_next: bool) -> None:
        if not has_transaction(self._driver):
            raise RuntimeError(_ROLLED_BACK)
        if self._is_in_test:
            self._send(_CLOSE)
        elif wants_next:
            self._send(f"{_CLOSE}; COMMIT; BEGIN ISOLATION LEVEL {self._level}; {self._opening}")
            self.has_begun_next = True
        else:  # only psycopg 3 notices such a commit, and then sends none itself
            self._send(f"{_CLOSE}; COMMIT" if kind_of(self._driver) == "psycopg" else _CLOSE)

    def abort(self) -> None:
        self.has_begun_next = False

    def _send(self, statements: str) -> None:
        send_together(self._driver, statements, is_async=self._is_async)


def _limits(time_limit_s: float, statement_ms: int, lock_ms: int, idle_ms: int) -> str:
    """Return the statements that limit a transaction's waits. The arguments in ms are the application's own, or 0."""
    statement_ms = statement_ms or round(time_limit_s * 1000)
    lock_ms = lock_ms or round(min(_LOCK_WAIT_S_MAX, time_limit_s / 2) * 1000)
    frozen_ms = round((time_limit_s + _IDLE_GRACE_S) * 1000)
    limits_ms = {
        "statement_timeout": statement_ms,
        # The wait for a lock must end first, because a statement that times out counts as its record's fault.
        "lock_timeout": min(lock_ms, (statement_ms + 1) // 2),
        # It frees the locks of a frozen instance.
        "idle_in_transaction_session_timeout": min(idle_ms or frozen_ms, frozen_ms),
    }
    return "".join(f"SET LOCAL {name} = {limit_ms}; " for name, limit_ms in limits_ms.items())


class _SqliteGuard(Guard):
    """SQLite asks an authorizer when it prepares a statement, and prepares all again when the authorizer changes."""

    def __init__(self, *, is_async: bool) -> None:
        self._is_async = is_async
        self._has_ended = False
        """Whether the transaction was found ended. The driver may have begun another one since."""

    def open(self, link: Link) -> None:
        self._driver = link.driver
        if not self._driver.in_transaction:
            link.execute("BEGIN IMMEDIATE")
        self._has_ended = False
        self._set_authorizer(self._authorize)

    def close(self, *, wants_next: bool) -> None:  # noqa: ARG002 - SQLite has no round trips to save
        if self._has_ended or not self._driver.in_transaction:
            raise RuntimeError(_ROLLED_BACK)
        self._set_authorizer(None)

    def abort(self) -> None:
        with contextlib.suppress(Exception):  # the handler may have closed the connection
            self._set_authorizer(None)

    def _authorize(self, action: int, detail: str | None, *_: object) -> int:
        self._has_ended |= not self._driver.in_transaction
        is_commit = action == _SQLITE_TRANSACTION and detail == "COMMIT"
        is_denied = is_commit or (self._has_ended and action in _SQLITE_WRITES)
        return _SQLITE_DENY if is_denied else 0

    def _set_authorizer(self, authorizer: Callable[..., int] | None) -> None:
        if not self._is_async:
            self._driver.set_authorizer(authorizer)
        elif hasattr(self._driver, "set_authorizer"):  # older versions of aiosqlite lack it
            wait_for(self._driver.set_authorizer(authorizer))


def abandon_on_sqlite(driver: Any) -> None:
    """Roll back for a thread that hangs, and refuse its further writes. Its lock would hold up the whole database."""
    for _ in range(100):  # the interrupt may hit these statements too
        with contextlib.suppress(Exception):
            driver.interrupt()
            driver.execute("PRAGMA query_only = ON")
            driver.rollback()
            return
