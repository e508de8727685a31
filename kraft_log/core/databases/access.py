"""Recognizes the engines, sessions and connections that the application passes."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, TypeVar

from kraft_log.core.databases.database import in_thread
from kraft_log.core.databases.drivers import wait_for
from kraft_log.core.databases.with_django import DjangoDatabase, DjangoLink
from kraft_log.core.databases.with_sqlalchemy import SqlalchemyDatabase, SqlalchemyLink, link_of_session

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from kraft_log.core.databases.database import Database, Link

T = TypeVar("T")


def database_of(given: Any) -> Database:
    """Return the database of an engine, or of a connection of Django. Raises TypeError or ValueError."""
    if _is_a(given, "sqlalchemy.engine", "Engine"):
        return SqlalchemyDatabase(given, is_async=False)
    if _is_a(given, "sqlalchemy.ext.asyncio", "AsyncEngine"):
        return SqlalchemyDatabase(given.sync_engine, is_async=True)
    if is_of_django(given):
        return DjangoDatabase(given)
    raise TypeError(
        f"Kraft needs an Engine or AsyncEngine of SQLAlchemy, or django.db.connection, not a {type(given).__name__}"
    )


def split_sessionmaker(given: Any) -> tuple[Any, Any]:
    """Return the engine of a `sessionmaker` with that maker, or else what was given with None."""
    is_async = _is_a(given, "sqlalchemy.ext.asyncio", "async_sessionmaker")
    if not is_async and not _is_a(given, "sqlalchemy.orm", "sessionmaker"):
        return given, None
    if given.kw.get("bind") is None or given.kw.get("binds"):
        raise ValueError("the sessionmaker must be bound to exactly one engine, because a handler has one transaction")
    return given.kw["bind"], given


def blocking_transaction(tx: Any) -> Any:
    """Return the `Session` or the connection behind what the application has passed, or raise TypeError."""
    if _is_a(tx, "sqlalchemy.engine", "Connection") or is_session(tx) or is_of_django(tx):
        return tx
    if _is_a(tx, "sqlalchemy.orm", "scoped_session"):
        return tx()
    if _is_async(tx):  # its `execute` would only return a coroutine, and the row would be lost
        raise TypeError(f"an {type(tx).__name__} needs async code: await asend or aenqueue")
    raise TypeError(
        "Kraft needs the Session or Connection of SQLAlchemy that has your transaction, or django.db.connection, "
        f"not a {type(tx).__name__}"
    )


def link_of(tx: Any, wanted: Database | None = None) -> Link:
    """Return the connection of the application's blocking transaction. A session may have one to `wanted`."""
    tx = blocking_transaction(tx)
    if is_session(tx):
        return link_of_session(tx, None if wanted is None else wanted.source)
    return DjangoLink(tx) if is_of_django(tx) else SqlalchemyLink(tx)


async def with_blocking(tx: Any, function: Callable[[Any], T]) -> T:
    """Call the function with the blocking form of the application's async transaction."""
    result: T
    if _is_async(tx):
        result = await (tx() if callable(tx) else tx).run_sync(function)
    elif is_of_django(tx):
        from asgiref.sync import sync_to_async  # noqa: PLC0415 - it comes with Django

        result = await sync_to_async(function)(tx)
    else:
        blocking_transaction(tx)
        raise TypeError(f"a {type(tx).__name__} is blocking: call send or enqueue, or use an AsyncSession")
    return result


def wait_in_blocking(tx: Any, function: Callable[[], Awaitable[T]]) -> T:
    """Await a function from code that runs for the blocking form of an async transaction."""
    result: T
    if is_of_django(tx):
        from asgiref.sync import async_to_sync  # noqa: PLC0415 - it comes with Django

        result = async_to_sync(function)()
    else:
        result = wait_for(function())
    return result


def call_as_main(database: Database, function: Callable[[], T]) -> T:
    """Call a function that uses `database`, in a process that has no event loop and no other use for the database."""
    if not isinstance(database, SqlalchemyDatabase) or not database.is_async:
        return function()
    import asyncio  # noqa: PLC0415 - slow to import

    from sqlalchemy.util import greenlet_spawn  # noqa: PLC0415 - it is optional

    async def main() -> T:
        try:
            return await in_thread(database, function)
        finally:
            await greenlet_spawn(database.engine.dispose)  # a driver's thread could keep the process from exiting

    return asyncio.run(main())


def is_session(thing: object) -> bool:
    return _is_a(thing, "sqlalchemy.orm", "Session")


def is_of_django(thing: object) -> bool:
    is_proxy = _is_a(thing, "django.utils.connection", "ConnectionProxy")
    return is_proxy or _is_a(thing, "django.db.backends.base.base", "BaseDatabaseWrapper")


def _is_async(tx: object) -> bool:
    return _is_a(tx, "sqlalchemy.ext.asyncio", "AsyncSession", "AsyncConnection", "async_scoped_session")


def _is_a(thing: object, module_name: str, *class_names: str) -> bool:
    module = sys.modules.get(module_name)
    return module is not None and isinstance(thing, tuple(getattr(module, name) for name in class_names))
