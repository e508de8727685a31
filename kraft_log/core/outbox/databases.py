"""Runs the outbox's statements with SQLAlchemy or Django. Neither is imported before the application has done so.

A statement names its parameters as `:name`, and the present time as `{now}`. All callers are blocking code. Async code
calls them in a thread, from which an async engine is used on the caller's event loop.
"""

from __future__ import annotations

import functools
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

from kraft_log.core.outbox.database_errors import without_rows
from kraft_log.core.outbox.tables import NOW_MS, Dialect, check_dialect

if TYPE_CHECKING:
    import asyncio

    import sqlalchemy
    from sqlalchemy.ext.asyncio import AsyncEngine

T = TypeVar("T")
Parameters = Mapping[str, object] | list[Mapping[str, object]]
"""A list runs the statement once for each item."""

_callers_loop: Final[ContextVar[asyncio.AbstractEventLoop]] = ContextVar("callers_loop")


class Execute(Protocol):
    def __call__(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        """Run a statement, and return its rows."""


class Database(Protocol):
    """The outbox's own access to the application's database, outside the application's transactions."""

    @property
    def dialect(self) -> Dialect: ...

    def read(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        """Run one query, and return its rows."""

    def transact(self, work: Callable[[Execute], T]) -> T:
        """Call `work` in a transaction in which each statement sees all earlier commits, and commit it."""

    def leave_thread(self) -> None:
        """Close the connections that belong to the calling thread."""


def database_of(given: Any) -> Database:
    """Return the access for the first argument of `Outbox`. Raises TypeError or ValueError."""
    if _is_a(given, "sqlalchemy.engine", "Engine"):
        return _Engine(given)
    if _is_a(given, "sqlalchemy.ext.asyncio", "AsyncEngine"):
        return _AsyncEngine(given)
    if _is_of_django(given):
        return _Django(given)
    raise TypeError(
        f"an outbox needs an Engine or AsyncEngine of SQLAlchemy, or django.db.connection, not a {type(given).__name__}"
    )


async def in_thread(database: Database, function: Callable[[], T]) -> T:
    """Call a function that uses `database` in a thread of the event loop's default executor."""
    import asyncio  # noqa: PLC0415 - slow to import

    loop = asyncio.get_running_loop()

    def call() -> T:
        _callers_loop.set(loop)  # the thread has a copy of the context
        try:
            return function()
        finally:
            database.leave_thread()

    return await asyncio.to_thread(call)


def call_as_main(database: Database, function: Callable[[], T]) -> T:
    """Call a function that uses `database`, in a process that has no event loop and no other use for the database."""
    if not isinstance(database, _AsyncEngine):
        return function()
    import asyncio  # noqa: PLC0415 - slow to import

    async def main() -> T:
        try:
            return await in_thread(database, function)
        finally:
            await database.engine.dispose()  # a driver's thread could keep the process from exiting

    return asyncio.run(main())


# ---- the application's own transaction


@without_rows()
def execute_in(tx: Any, statement: str, parameters: Parameters) -> None:
    """Run a statement in the application's blocking session or connection."""
    if _is_async(tx):  # its `execute` would only return a coroutine, and the row would be lost
        raise TypeError(f"an {type(tx).__name__} needs async code: await asend or aenqueue")
    if _is_of_django(tx):
        _execute_with_django(tx, statement, parameters)
    elif _is_a(tx, "sqlalchemy.engine", "Connection") or _is_a(tx, "sqlalchemy.orm", "Session", "scoped_session"):
        tx.execute(_text(statement, _dialect_name(tx)), parameters)
    else:
        raise _no_transaction(tx)


async def await_in(tx: Any, statement: str, parameters: Parameters) -> None:
    """Run a statement in the application's async session or connection."""
    if _is_async(tx):
        with without_rows():
            await tx.execute(_text(statement, _dialect_name(tx)), parameters)
    elif _is_of_django(tx):
        from asgiref.sync import sync_to_async  # noqa: PLC0415 - it comes with Django

        await sync_to_async(_execute_with_django)(tx, statement, parameters)
    elif _is_a(tx, "sqlalchemy.engine", "Connection") or _is_a(tx, "sqlalchemy.orm", "Session", "scoped_session"):
        raise TypeError(f"a {type(tx).__name__} is blocking: call send or enqueue, or use an AsyncSession")
    else:
        raise _no_transaction(tx)


def _no_transaction(tx: object) -> TypeError:
    return TypeError(
        "the outbox needs the Session or Connection of SQLAlchemy that has your transaction, or django.db.connection, "
        f"not a {type(tx).__name__}"
    )


def _is_a(thing: object, module_name: str, *class_names: str) -> bool:
    module = sys.modules.get(module_name)
    return module is not None and isinstance(thing, tuple(getattr(module, name) for name in class_names))


def _is_async(tx: object) -> bool:
    return _is_a(tx, "sqlalchemy.ext.asyncio", "AsyncSession", "AsyncConnection", "async_scoped_session")


def _is_of_django(thing: object) -> bool:
    is_proxy = _is_a(thing, "django.utils.connection", "ConnectionProxy")
    return is_proxy or _is_a(thing, "django.db.backends.base.base", "BaseDatabaseWrapper")


# ---- SQLAlchemy


def _dialect_name(tx: Any) -> str:
    name: str = (tx.get_bind() if hasattr(tx, "get_bind") else tx).dialect.name
    return name


@functools.lru_cache(maxsize=64)
def _text(statement: str, dialect_name: str) -> sqlalchemy.TextClause:
    import sqlalchemy  # noqa: PLC0415 - it is optional

    return sqlalchemy.text(statement.replace("{now}", NOW_MS[check_dialect(dialect_name)]))


@without_rows()
def _execute_with_sqlalchemy(
    connection: sqlalchemy.Connection, statement: str, parameters: Parameters | None = None
) -> Sequence[Any]:
    # Statements with lists of rows are all different, and would push the application's out of the engine's cache.
    text = _text(statement, connection.dialect.name)
    result = connection.execute(text, parameters, execution_options={"compiled_cache": None})
    return result.all() if result.returns_rows else ()


def _transact_with_sqlalchemy(connection: sqlalchemy.Connection, work: Callable[[Execute], T]) -> T:
    # The engine's own level may be another, even AUTOCOMMIT.
    level = "READ COMMITTED" if connection.dialect.name == "postgresql" else "SERIALIZABLE"
    with connection.execution_options(isolation_level=level).begin():
        return work(functools.partial(_execute_with_sqlalchemy, connection))


class _Engine:
    def __init__(self, engine: sqlalchemy.Engine) -> None:
        self.dialect = check_dialect(engine.dialect.name)
        self._engine = engine

    def read(self, statement: str, parameters: Parameters | None = None) -> Sequence[Any]:
        with self._engine.connect() as connection:
            return _execute_with_sqlalchemy(connection, statement, parameters)

    def transact(self, work: Callable[[Execute], T]) -> T:
        with self._engine.connect() as connection:
            return _transact_with_sqlalchemy(connection, work)

    def leave_thread(self) -> None:
        """Do nothing, because the connections belong to the engine's pool."""


class _AsyncEngine:
    def __init__(self, engine: AsyncEngine) -> None:
        self.dialect = check_dialect(engine.dialect.name)
        self.engine = engine

    def read(self, statement: str, parameters: Parameters | None = None) -> Sequence[Any]:
        return self._on_loop(lambda connection: _execute_with_sqlalchemy(connection, statement, parameters))

    def transact(self, work: Callable[[Execute], T]) -> T:
        return self._on_loop(lambda connection: _transact_with_sqlalchemy(connection, work))

    def leave_thread(self) -> None:
        """Do nothing, because the connections belong to the engine's pool."""

    def _on_loop(self, function: Callable[[sqlalchemy.Connection], T]) -> T:
        """Call the function on the loop that waits in `in_thread`, because pooled connections work only on one loop."""
        import asyncio  # noqa: PLC0415 - as above

        async def call() -> T:
            async with self.engine.connect() as connection:
                return await connection.run_sync(function)

        if (loop := _callers_loop.get(None)) is None:
            raise BlockingUseError("this outbox has an AsyncEngine: await its async methods, such as arelay and astate")
        return asyncio.run_coroutine_threadsafe(call(), loop).result()


class BlockingUseError(TypeError):
    """Blocking code has called an outbox with an async engine."""


# ---- Django


@without_rows()
def _execute_with_django(given: Any, statement: str, parameters: Parameters | None = None) -> Sequence[Any]:
    from django.db import connections  # noqa: PLC0415 - it is optional

    connection = connections[given.alias]  # each thread has its own
    text = re.sub(r":(\w+)", r"%(\1)s", statement).replace("{now}", NOW_MS[check_dialect(connection.vendor)])
    with connection.cursor() as cursor:
        if isinstance(parameters, list):
            cursor.executemany(text, parameters)
            return ()
        cursor.execute(text, parameters)
        return () if cursor.description is None else cursor.fetchall()


class _Django:
    def __init__(self, given: Any) -> None:
        self._given = given

    @property
    def dialect(self) -> Dialect:
        return check_dialect(self._given.vendor)

    @property
    def _connection(self) -> Any:
        from django.db import connections  # noqa: PLC0415 - it is optional

        return connections[self._given.alias]

    def read(self, statement: str, parameters: Parameters | None = None) -> Sequence[Any]:
        try:
            return _execute_with_django(self._given, statement, parameters)
        except Exception:
            self.leave_thread()  # Django itself replaces a broken connection only between requests
            raise

    def transact(self, work: Callable[[Execute], T]) -> T:
        from django.db import transaction  # noqa: PLC0415 - it is optional

        connection = self._connection
        execute = functools.partial(_execute_with_django, connection)
        is_in_test = connection.in_atomic_block  # `durable` allows no other block than that of Django's TestCase
        try:
            with transaction.atomic(using=connection.alias, durable=True):
                if connection.vendor == "postgresql" and not is_in_test:
                    execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
                return work(execute)
        except Exception as error:
            if connection.in_atomic_block and isinstance(error, RuntimeError):
                error.add_note("this call of the outbox commits by itself: make it outside atomic, or in on_commit")
            self.leave_thread()
            raise

    def leave_thread(self) -> None:
        if not self._connection.in_atomic_block:
            self._connection.close()
