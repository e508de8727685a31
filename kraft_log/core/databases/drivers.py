"""Recognizes a driver's connection, and does what SQLAlchemy and Django can't do with it."""

from __future__ import annotations

import functools
import os
import socket
from typing import Any, Final, Literal, get_args

from kraft_log.core.databases.database import callers_loop

Kind = Literal["aiosqlite", "asyncpg", "psycopg", "psycopg2", "sqlite3"]

_PSYCOPG_IN_TRANSACTION: Final = 2


def kind_of(driver: object) -> Kind | None:
    """Return the package of a `Link.driver`, or None if Kraft does not know it."""
    driver_class: type = type(driver)
    return _kind_of_class(driver_class)


@functools.lru_cache(maxsize=16)
def _kind_of_class(driver_class: type) -> Kind | None:
    packages = {base.__module__.partition(".")[0] for base in driver_class.__mro__}
    return next((kind for kind in get_args(Kind) if kind in packages), None)


def has_transaction(driver: Any) -> bool:
    """Return whether a connection to PostgreSQL is in a transaction. One that has failed counts only with asyncpg."""
    if kind_of(driver) == "asyncpg":
        return bool(driver.is_in_transaction())
    return bool(driver.info.transaction_status == _PSYCOPG_IN_TRANSACTION)


def send_together(driver: Any, statements: str, *, is_async: bool) -> None:
    """Send several statements without parameters to PostgreSQL in one message."""
    if is_async:
        wait_for(driver.execute(statements))
        return
    with driver.cursor() as cursor:
        cursor.execute(statements)


def cut(driver: Any) -> None:
    """End a connection to PostgreSQL from another thread, so that a call which waits for it fails."""
    kind = kind_of(driver)
    if kind == "asyncpg":
        callers_loop.get().call_soon_threadsafe(driver.terminate)
    elif kind in ("psycopg", "psycopg2"):
        with socket.socket(fileno=os.dup(driver.fileno())) as copy:
            copy.shutdown(socket.SHUT_RDWR)


def wait_for(awaitable: Any) -> Any:
    """Await something in the blocking code that an async engine runs on its event loop."""
    from sqlalchemy.util import await_only  # noqa: PLC0415 - it is optional

    return await_only(awaitable)
