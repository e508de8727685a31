"""The transaction that a handler gets, with the application's isolation level, and with guards against a commit.

Invariant (P9): only the inbox commits it. SQLAlchemy's session and Django's `atomic` refuse a handler's commit, and the
database refuses one that gets past them.
"""

# ruff: noqa: PLC0415 - SQLAlchemy and Django are optional

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn

from kraft_log.core.databases.with_django import DjangoLink

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from kraft_log.core.databases.database import Database, Link

_LOCK_WAIT_S_MAX: Final = 5.0
_IDLE_GRACE_S: Final = 5.0
_REFUSAL: Final = "a handler of an inbox must not commit"
_OPEN_GUARD: Final = f"DECLARE kraft_inbox_guard CURSOR WITH HOLD FOR SELECT current_setting('{_REFUSAL}')"
"""PostgreSQL runs the query of such a cursor at the commit, unless it is closed by then. This query fails."""
_PSYCOPG_IN_TRANSACTION: Final = 2
_SQLITE_DENY: Final = 1
_SQLITE_TRANSACTION: Final = 22


class Transaction(NamedTuple):
    tx: Any
    """What the handler gets."""
    after_call: Callable[[], None]
    """Sends the handler's pending writes, so that their errors are those of its own record."""


def split_sessionmaker(given: Any) -> tuple[Any, Any]:
    """Return the engine of a `sessionmaker` with that maker, or else what was given with None."""
    if not {"sessionmaker", "async_sessionmaker"} & {kind.__name__ for kind in type(given).__mro__}:
        return given, None
    if given.kw.get("bind") is None or given.kw.get("binds"):
        raise ValueError("the sessionmaker must be bound to exactly one engine, because a handler has one transaction")
    return given.kw["bind"], given


@contextlib.contextmanager
def transaction(database: Database, link: Link, time_limit_s: float, sessionmaker: Any) -> Iterator[Transaction]:
    """Commit at the end of the block, or roll back if it raises. Without a `sessionmaker`, a session is a plain one."""
    is_in_test = database.is_in_test
    if isinstance(link, DjangoLink):
        block = _of_django(link, is_in_test=is_in_test)
    else:
        block = _of_sqlalchemy(link, sessionmaker, is_async=database.is_async)
    with block as opened:
        if link.dialect == "postgresql" and not is_in_test:
            if level := _isolation_level(link):
                link.execute(f"SET TRANSACTION ISOLATION LEVEL {level}")
            link.execute(_limits(time_limit_s))
        yield opened


@contextlib.contextmanager
def refusing_commits(link: Link, *, is_async: bool) -> Iterator[None]:
    """Have the database refuse a commit during the block. If the block raises, the caller must roll back."""
    if link.dialect == "postgresql":
        link.execute(_OPEN_GUARD)
        yield
        link.execute("CLOSE kraft_inbox_guard")
        return
    driver = link.driver
    _set_authorizer(driver, _deny_commit, is_async=is_async)
    try:
        yield
    finally:
        _set_authorizer(driver, None, is_async=is_async)


def check_unbroken(driver: Any) -> None:
    """Raise RuntimeError if the transaction has ended or failed. Some drivers would commit each further statement."""
    if hasattr(driver, "in_transaction"):  # SQLite
        is_unbroken = driver.in_transaction
    elif hasattr(driver, "is_in_transaction"):  # asyncpg
        is_unbroken = driver.is_in_transaction()
    else:
        is_unbroken = driver.info.transaction_status == _PSYCOPG_IN_TRANSACTION
    if not is_unbroken:
        raise RuntimeError(
            "the handler has returned, but its transaction was rolled back. To continue after an error of the "
            "database, put the statement into a savepoint, with begin_nested or atomic."
        )


def abandon_on_sqlite(driver: Any) -> None:
    """Roll back for a thread that hangs, and refuse its further writes. Its lock would hold up the whole database."""
    for _ in range(100):  # the interrupt may hit these statements too
        with contextlib.suppress(Exception):
            driver.interrupt()
            driver.execute("PRAGMA query_only = ON")
            driver.rollback()
            return


def _set_authorizer(driver: Any, authorizer: Callable[..., int] | None, *, is_async: bool) -> None:
    if not is_async:
        driver.set_authorizer(authorizer)
    elif hasattr(driver, "set_authorizer"):  # older versions of aiosqlite lack it
        wait_for(driver.set_authorizer(authorizer))


def _deny_commit(action: int, statement: str | None, *_: object) -> int:
    return _SQLITE_DENY if action == _SQLITE_TRANSACTION and statement == "COMMIT" else 0


def wait_for(awaitable: Any) -> Any:
    """Await something in the blocking code that an async engine runs on its event loop."""
    from sqlalchemy.util import await_only

    return await_only(awaitable)


@functools.lru_cache(maxsize=16)
def _limits(time_limit_s: float) -> str:
    """Return the statement that limits a transaction's waits, where the application has set no limit of its own.

    The limit for an idle transaction frees the locks of a frozen instance.
    """

    def milliseconds(name: str, default_s: float) -> str:
        setting = f"1000 * extract(epoch FROM CAST(current_setting('{name}') AS interval))"
        return f"coalesce(nullif({setting}, 0), {default_s * 1000:.0f})"

    statement_ms = milliseconds("statement_timeout", time_limit_s)
    # The wait for a lock must end first, because a statement that times out counts as its record's fault.
    lock_ms = f"least({milliseconds('lock_timeout', min(_LOCK_WAIT_S_MAX, time_limit_s / 2))}, {statement_ms} / 2)"
    values = {
        "statement_timeout": f"CAST(ceil({statement_ms}) AS text)",
        "lock_timeout": f"CAST(ceil({lock_ms}) AS text)",
    }
    values["idle_in_transaction_session_timeout"] = f"'{(time_limit_s + _IDLE_GRACE_S) * 1000:.0f}'"
    return "SELECT " + ", ".join(f"set_config('{name}', {value}, true)" for name, value in values.items())


def _isolation_level(link: Link) -> str | None:
    """Return the application's level if the connection has another. Django's connection has the application's."""
    if isinstance(link, DjangoLink):
        return None
    connection = link.connection
    chosen = connection.engine.get_execution_options().get("isolation_level") or connection.default_isolation_level
    level = str(chosen).replace("_", " ").upper()
    return level if level in ("REPEATABLE READ", "SERIALIZABLE") else None


@contextlib.contextmanager
def _of_django(link: Link, *, is_in_test: bool) -> Iterator[Transaction]:
    from django.db import reset_queries
    from django.db.transaction import atomic

    if not is_in_test:
        reset_queries()  # with DEBUG, Django keeps them
    with atomic(using=link.connection.alias, durable=not is_in_test):
        yield Transaction(link.connection, link.connection.validate_no_broken_transaction)


@contextlib.contextmanager
def _of_sqlalchemy(link: Link, sessionmaker: Any, *, is_async: bool) -> Iterator[Transaction]:
    tx = _new_session(link.connection, sessionmaker, is_async=is_async)
    session = tx.sync_session if is_async else tx
    commit = session.commit
    close = session.close
    for name in ("commit", "rollback", "close"):
        setattr(session, name, _refuse_to_end)

    def after_call() -> None:
        session.flush()
        if session.identity_map:  # the next record may change these rows without the session
            session.expire_all()

    driver = link.driver
    try:
        session.connection()
        if link.dialect == "sqlite" and not driver.in_transaction:
            link.execute("BEGIN IMMEDIATE")
        yield Transaction(tx, after_call)
        commit()
    finally:
        close()
        link.connection.rollback()  # after a failed commit
        if link.dialect == "sqlite" and driver.in_transaction:  # SQLite keeps a transaction whose commit has failed
            link.connection.connection.dbapi_connection.rollback()


def _new_session(connection: Any, sessionmaker: Any, *, is_async: bool) -> Any:
    if not is_async:
        from sqlalchemy.orm import Session

        return (sessionmaker or Session)(bind=connection)
    from sqlalchemy.ext.asyncio import AsyncSession

    tx = (sessionmaker or AsyncSession)()
    tx.sync_session.bind = connection
    return tx


def _refuse_to_end(*_: object, **__: object) -> NoReturn:
    raise RuntimeError(
        "a handler of an inbox must not commit, roll back or close its transaction: return to commit, raise an "
        "exception to roll back, and use flush or begin_nested in between"
    )
