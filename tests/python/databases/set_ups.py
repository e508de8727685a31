"""Runs a suite of behaviour on one of the ways in which an application uses its database.

A suite is a module whose functions `check_*` take an `App`. It is blocking code, whatever the set-up. Each set-up has a
process of its own, because Django can be set up only once, and SQLAlchemy has two versions.
"""

import asyncio
import contextlib
import importlib
import os
import sys
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from kraft_log import Client

SCHEMES = {
    "sqlite": "sqlite",
    "aiosqlite": "sqlite+aiosqlite",
    "psycopg": "postgresql+psycopg",
    "psycopg_async": "postgresql+psycopg_async",
    "psycopg2": "postgresql+psycopg2",
    "asyncpg": "postgresql+asyncpg",
}


class SetUp(NamedTuple):
    library: str
    """`sqlalchemy`, `sqlalchemy2.0` or `django`."""
    driver: str
    tx: str
    """`session`, `scoped` or `connection`."""
    route: str = "direct"
    """`direct` or `pgbouncer`."""

    @property
    def is_sqlite(self):
        return "sqlite" in self.driver

    @property
    def is_async(self):
        return self.driver in ("aiosqlite", "asyncpg", "psycopg_async")


class RollbackError(Exception):
    """Ends a transaction or savepoint of an `App` with a rollback, and is not passed on."""


class App:
    """An application. `database` is what it gives to Kraft, and `transaction` yields what it passes as `tx`."""

    def __init__(self, set_up, servers):
        self.set_up = set_up
        self.client = Client(servers)

    def call(self, target, method, *arguments, **options):
        """Call the method, or its async twin in an async set-up."""
        return getattr(target, method)(*arguments, **options)

    @contextlib.contextmanager
    def running(self, target, method):
        """Run a method that loops, such as `relay`, beside the block."""
        stop = threading.Event()
        thread = threading.Thread(target=getattr(target, method), kwargs={"stop": stop})
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def new_topic(self):
        self.client.create_topic(topic := f"set-up-{os.urandom(6).hex()}", partitions=1)
        return topic

    def query(self, statement):
        """Run a statement in a transaction of its own."""
        with self.transaction() as tx:
            return self.execute(tx, statement)

    def query_apart(self, statement):
        """Do the same in another thread, which has another connection also in Django."""
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(self.query, statement).result()

    def close(self):
        self.client.close()


class DjangoApp(App):
    def __init__(self, set_up, servers, address, apps):
        import django  # noqa: PLC0415 - only this set-up needs it
        from django.conf import settings  # noqa: PLC0415 - as above
        from django.db import connection, transaction  # noqa: PLC0415 - as above

        super().__init__(set_up, servers)
        if set_up.is_sqlite:
            options = {"transaction_mode": "IMMEDIATE", "init_command": "PRAGMA synchronous = OFF"}
            database = {"ENGINE": "django.db.backends.sqlite3", "NAME": address, "OPTIONS": options}
        else:
            database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "kraft"}
            database |= {"HOST": "127.0.0.1", "PORT": address}
        if set_up.driver == "psycopg2":
            sys.modules["psycopg"] = None  # Django would prefer it
        settings.configure(DATABASES={"default": database}, INSTALLED_APPS=apps)
        django.setup()
        self.database = connection
        self._atomic = transaction.atomic

    def create_tables(self, _):
        from django.core.management import call_command  # noqa: PLC0415 - as above

        call_command("migrate", verbosity=0)

    @contextlib.contextmanager
    def transaction(self):
        with contextlib.suppress(RollbackError), self._atomic():
            yield self.database

    def savepoint(self, _):
        return self.transaction()

    def execute(self, tx, statement):
        with tx.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else []


class SqlalchemyApp(App):
    def __init__(self, set_up, servers, address):
        import sqlalchemy as sa  # noqa: PLC0415 - only this set-up needs it

        super().__init__(set_up, servers)
        assert sa.__version__.startswith("2.0.") or set_up.library != "sqlalchemy2.0"
        self._text = sa.text
        place = f"/{address}" if set_up.is_sqlite else f"kraft@127.0.0.1:{address}/postgres"
        arguments = {}
        if set_up.route == "pgbouncer":  # what the drivers need there, also without Kraft
            arguments = {
                "psycopg": {"prepare_threshold": None},
                "asyncpg": {
                    "statement_cache_size": 0,
                    "prepared_statement_cache_size": 0,
                    "prepared_statement_name_func": lambda: os.urandom(8).hex(),
                },
            }.get(set_up.driver, {})
        self.database = self._connect(f"{SCHEMES[set_up.driver]}://{place}", arguments)
        if set_up.is_sqlite:
            engine = getattr(self.database, "sync_engine", self.database)
            sa.event.listen(engine, "connect", lambda driver, _: driver.cursor().execute("PRAGMA synchronous = OFF"))
            sa.event.listen(engine, "connect", lambda driver, _: driver.cursor().execute("PRAGMA foreign_keys = ON"))

    def _connect(self, url, arguments):
        from sqlalchemy import create_engine, orm  # noqa: PLC0415 - as above

        engine = create_engine(url, connect_args=arguments)
        self.new_session = orm.sessionmaker(engine)
        self._new_scoped = lambda: orm.scoped_session(self.new_session)
        return engine

    def wait(self, result):
        return result

    def create_tables(self, owner):
        self.call(owner, "create_tables")

    @contextlib.contextmanager
    def transaction(self):
        makers = {"connection": self.database.connect, "session": self.new_session, "scoped": self._new_scoped}
        tx = self.wait(makers[self.set_up.tx]())
        try:
            with self._ending(tx):
                yield tx
        finally:
            self.wait(tx.close())

    def savepoint(self, tx):
        return self._ending(self.wait(tx.begin_nested()))

    @contextlib.contextmanager
    def _ending(self, transaction):
        try:
            yield
        except RollbackError:
            self.wait(transaction.rollback())
        else:
            self.wait(transaction.commit())

    def execute(self, tx, statement):
        result = self.wait(tx.execute(self._text(statement)))
        return [tuple(row) for row in result] if result.returns_rows else []

    def close(self):
        self.wait(self.database.dispose())
        super().close()


class AsyncApp(SqlalchemyApp):
    """Its event loop runs in another thread."""

    def _connect(self, url, arguments):
        from sqlalchemy.ext import asyncio as sa  # noqa: PLC0415 - as above

        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()
        engine = sa.create_async_engine(url, connect_args=arguments)
        self.new_session = sa.async_sessionmaker(engine)
        self._new_scoped = lambda: sa.async_scoped_session(self.new_session, lambda: 0)
        return engine

    def wait(self, result):
        async def wait():
            return await result if hasattr(result, "__await__") else result

        return asyncio.run_coroutine_threadsafe(wait(), self._loop).result()

    def call(self, target, method, *arguments, **options):
        return self.wait(getattr(target, f"a{method}")(*arguments, **options))

    @contextlib.contextmanager
    def running(self, target, method):
        async def start():
            return [asyncio.create_task(getattr(target, f"a{method}")())]

        tasks = self.wait(start())
        try:
            yield
        finally:
            self._loop.call_soon_threadsafe(tasks[0].cancel)
            self.wait(asyncio.wait(tasks))


def main(suite_name, set_up_name, servers, address):
    """Run the suite, and return the number of failed checks. `address` is a file of SQLite, or a port of PostgreSQL."""
    suite = importlib.import_module(suite_name)
    set_up = SetUp(*set_up_name.split("-"))
    if set_up.library == "django":
        app = DjangoApp(set_up, servers, address, suite.DJANGO_APPS)
    else:
        app = (AsyncApp if set_up.is_async else SqlalchemyApp)(set_up, servers, address)
    checks = [check for name, check in vars(suite).items() if name.startswith("check_")]
    assert checks
    failed_count = 0
    with contextlib.closing(app):
        suite.prepare(app)
        for check in checks:
            try:
                check(app)
            except Exception:  # noqa: BLE001 - the other checks run too
                traceback.print_exc()
                failed_count += 1
    return failed_count
