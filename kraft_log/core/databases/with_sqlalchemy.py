"""A database and its connections in SQLAlchemy. An async engine runs the same code, in a greenlet on its event loop."""

# ruff: noqa: PLC0415 - SQLAlchemy is optional, and asyncio is slow to import

from __future__ import annotations

import contextlib
import functools
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kraft_log.core.databases.database import BlockingUseError, Database, Link, callers_loop
from kraft_log.core.databases.dialects import NOW_MS, Dialect, check_dialect
from kraft_log.core.databases.errors import without_rows
from kraft_log.core.databases.private_parts import session_binds

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Sequence
    from concurrent.futures import Future

    import sqlalchemy

    from kraft_log.core.databases.database import Parameters, Settings

T = TypeVar("T")

_HAS_BARE_SAVEPOINT: Final = "kraft_has_bare_savepoint"


@functools.lru_cache(maxsize=256)
def _text(statement: str, dialect: Dialect) -> sqlalchemy.TextClause:
    import sqlalchemy

    return sqlalchemy.text(statement.replace("{now}", NOW_MS[dialect]))


class SqlalchemyLink(Link):
    def __init__(self, connection: sqlalchemy.Connection, own_pool: sqlalchemy.Pool | None = None) -> None:
        self.dialect = check_dialect(connection.dialect.name)
        self.connection = connection
        self._own_pool = own_pool

    @property
    def source(self) -> Hashable:
        dialect: Hashable = self.connection.dialect  # an engine shares it only with its copies for other options
        return dialect

    @property
    def shared_memory_name(self) -> str | None:
        url = self.connection.engine.url
        name: str | None = url.database
        return name if url.query.get("cache") == "shared" and "memory" in str(url) else None

    @property
    def driver(self) -> Any:
        return self.connection.connection.driver_connection

    @property
    def commits_each_statement(self) -> bool:
        if self.dialect == "sqlite":
            return not self.driver.in_transaction and not _begins_by_itself(self.driver)
        return getattr(self.connection.connection.dbapi_connection, "autocommit", False) is True

    @without_rows()
    def execute(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        result = self.connection.execute(_text(statement, self.dialect), parameters)
        return result.all() if result.returns_rows else ()

    def execute_alone(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        self._set_level("AUTOCOMMIT")
        with self.connection.begin():
            rows = self.execute(statement, parameters)
        self._set_level("READ COMMITTED")
        return rows

    def in_transaction(self, work: Callable[[], T], *, only_reads: bool = False) -> T:
        # The level is set in SQL, because SQLAlchemy would not give a pooled connection its former mode back.
        with self.connection.begin():
            if self.dialect == "sqlite":
                needs_begin = not only_reads and not self.driver.in_transaction
                return self._between("BEGIN IMMEDIATE", work) if needs_begin else work()
            if only_reads or self._own_pool is not None:
                return work()
            if self.commits_each_statement:
                return self._between("BEGIN ISOLATION LEVEL READ COMMITTED", work)
            self.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
            return work()

    def check_rollback(self) -> None:
        if self.dialect != "sqlite":
            return
        _watch_savepoints(self.connection.engine)
        if self.connection.in_nested_transaction() and self.connection.info.get(_HAS_BARE_SAVEPOINT):
            raise RuntimeError(
                "this row would survive a rollback, because SQLite's driver has begun no transaction before the "
                "savepoint. Write something before begin_nested, or let the engine's event 'begin' run BEGIN IMMEDIATE."
            )

    def close(self) -> None:
        assert self._own_pool is not None
        try:
            self.connection.close()
        finally:
            self._own_pool.dispose()

    def _set_level(self, level: str) -> None:
        self.connection.dialect.set_isolation_level(self.connection.connection.dbapi_connection, level)

    def _between(self, begin: str, work: Callable[[], T]) -> T:
        self.execute(begin)
        try:
            result = work()
            self.execute("COMMIT")
        except BaseException:
            with contextlib.suppress(Exception):  # the error may have ended the transaction or the connection
                self.execute("ROLLBACK")
            raise
        return result


def _begins_by_itself(driver: Any) -> bool:
    """Whether this connection to SQLite begins a transaction before its first write."""
    return driver.isolation_level is not None and getattr(driver, "autocommit", None) is not True


def _watch_savepoints(engine: sqlalchemy.Engine) -> None:
    """Note the savepoints outside a transaction, whose release commits. Afterwards SQLite can't tell them apart."""
    from sqlalchemy import event

    if not event.contains(engine, "savepoint", _on_savepoint):
        event.listen(engine, "savepoint", _on_savepoint)


def _on_savepoint(connection: sqlalchemy.Connection, _: object) -> None:
    if not connection.in_nested_transaction():
        driver: Any = connection.connection.driver_connection
        connection.info[_HAS_BARE_SAVEPOINT] = not driver.in_transaction and _begins_by_itself(driver)


def link_of_session(session: Any, wanted_source: Hashable | None) -> SqlalchemyLink:
    """Return the session's connection to the wanted engine if it is bound to that, and otherwise its default one.

    Unlike `session.execute`, this flushes nothing.
    """
    binds = session_binds(session)
    for bind in (session.bind, *binds) if binds else ():
        if bind is not None and bind.dialect is wanted_source:
            return SqlalchemyLink(session.connection(bind_arguments={"bind": bind}))
    return SqlalchemyLink(session.connection())


def start_on_callers_loop(function: Callable[[], T]) -> Future[T]:
    """Start a function that uses an async engine as a blocking one. Its connections work only on one event loop."""
    import asyncio

    from sqlalchemy.util import greenlet_spawn

    if (loop := callers_loop.get(None)) is None:
        raise BlockingUseError("this object has an AsyncEngine: await its async methods, whose names begin with 'a'")
    return asyncio.run_coroutine_threadsafe(greenlet_spawn(function), loop)


class SqlalchemyDatabase(Database):
    def __init__(self, engine: sqlalchemy.Engine, *, is_async: bool) -> None:
        """`engine` is a blocking engine, or the `sync_engine` of an async one."""
        self.engine = engine
        self.is_async = is_async
        if self.dialect == "sqlite":
            _watch_savepoints(engine)

    @property
    def dialect(self) -> Dialect:
        return check_dialect(self.engine.dialect.name)

    @property
    def source(self) -> Hashable:
        return self.engine.dialect

    @property
    def mapped_schema(self) -> str | None:
        schema: str | None = (self.engine.get_execution_options().get("schema_translate_map") or {}).get(None)
        return schema if self.dialect == "postgresql" else None

    def read(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        return self._with_pooled(lambda link: link.execute(statement, parameters))

    def transact(self, work: Callable[[Link], T], settings: Settings | None = None) -> T:
        return self._with_pooled(lambda link: link.transact(work, settings))

    def open(self) -> Link:
        import sqlalchemy

        # A new pool connects as the engine does, but has no connection that went silent, and takes none from requests.
        pool = self.engine.pool.recreate()
        dbapi_error = self.engine.dialect.loaded_dbapi.Error
        try:
            connection = sqlalchemy.Connection(self.engine, pool.connect())
        except dbapi_error as error:
            raise sqlalchemy.exc.DBAPIError.instance(None, None, error, dbapi_error) from error
        if self.dialect == "postgresql":
            connection.execution_options(isolation_level="READ COMMITTED")
        return SqlalchemyLink(connection, pool)

    def locking_advice(self) -> str | None:
        from sqlalchemy import event

        def begins_without_lock(link: Link) -> bool:
            statements: list[str] = []
            event.listen(link.connection, "before_cursor_execute", lambda *call: statements.append(call[2].upper()))
            with link.connection.begin():
                locks = any("IMMEDIATE" in statement or "EXCLUSIVE" in statement for statement in statements)
                return link.driver.in_transaction and not locks

        if self.dialect == "sqlite" and self._with_pooled(begins_without_lock):
            return "Let the engine's event 'begin' run BEGIN IMMEDIATE."
        return None

    def _with_pooled(self, function: Callable[[Link], T]) -> T:
        def call() -> T:
            with self.engine.connect() as connection:
                return function(SqlalchemyLink(connection))

        return start_on_callers_loop(call).result() if self.is_async else call()
