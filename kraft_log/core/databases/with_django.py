"""A database and its connections in Django, which gives each thread its own connection."""

# ruff: noqa: PLC0415 - Django is optional

from __future__ import annotations

import functools
import re
from typing import TYPE_CHECKING, Any, TypeVar

from kraft_log.core.databases.database import Database, Link
from kraft_log.core.databases.dialects import NOW_MS, Dialect, check_dialect
from kraft_log.core.databases.errors import without_rows
from kraft_log.core.databases.own_connection import call_apart
from kraft_log.core.databases.private_parts import is_django_connection_of_this_thread, is_in_django_test

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable, Mapping, Sequence

    from kraft_log.core.databases.database import Parameters, Settings

T = TypeVar("T")


@functools.lru_cache(maxsize=256)
def _text(statement: str, dialect: Dialect) -> str:
    return re.sub(r":(\w+)", r"%(\1)s", statement).replace("{now}", NOW_MS[dialect])


class DjangoLink(Link):
    def __init__(self, given: Any) -> None:
        """`given` is `django.db.connection` or an item of `connections`. Another thread's only names its alias."""
        from django.db import connections

        self.connection = given if is_django_connection_of_this_thread(given) else connections[given.alias]
        self.dialect = check_dialect(self.connection.vendor)

    @property
    def source(self) -> Hashable:
        return self.connection.alias, str(self.connection.settings_dict["NAME"])  # a test run changes the name

    @property
    def shared_memory_name(self) -> str | None:
        name = str(self.connection.settings_dict["NAME"])
        return name if "cache=shared" in name and "memory" in name else None

    @property
    def driver(self) -> Any:
        self.connection.ensure_connection()
        return self.connection.connection

    @without_rows()
    def execute(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        text = _text(statement, self.dialect)
        with self.connection.cursor() as cursor:
            if isinstance(parameters, list):
                cursor.executemany(text, parameters)
                return ()
            cursor.execute(text, parameters)
            return () if cursor.description is None else cursor.fetchall()

    def execute_alone(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        return self.execute(statement, parameters)

    def in_transaction(self, work: Callable[[], T], *, only_reads: bool = False) -> T:
        from django.db import transaction

        is_in_test = is_in_django_test(self.connection)
        with transaction.atomic(using=self.connection.alias, durable=not is_in_test):
            if self.dialect == "postgresql" and not is_in_test and not only_reads:
                self.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
            return work()

    def check_rollback(self) -> None:
        """Do nothing, because Django begins each transaction itself."""

    def close(self) -> None:
        from django.db import connections

        if self.connection.connection is not None:
            self.connection.connection.close()  # so that Django's pool gives it to no request
        connections.close_all()  # the thread ends, and a handler may have used further databases in it


class DjangoDatabase(Database):
    def __init__(self, given: Any) -> None:
        self._given = given

    @property
    def _link(self) -> DjangoLink:
        from django.db import connections

        return DjangoLink(connections[self._given.alias])

    @property
    def dialect(self) -> Dialect:
        return check_dialect(self._given.vendor)

    @property
    def source(self) -> Hashable:
        return self._link.source

    @property
    def is_in_test(self) -> bool:
        return is_in_django_test(self._link.connection)

    def read(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        try:
            return self._link.execute(statement, parameters)
        except Exception:
            self.leave_thread()  # Django itself replaces a broken connection only between requests
            raise

    def transact(self, work: Callable[[Link], T], settings: Settings | None = None) -> T:
        if self.is_in_test:
            return self._link.transact(work)  # settings would last until the test's end
        if self.dialect == "postgresql" and self.callers_link() is not None:
            return call_apart(self, lambda connection: connection.transact(work, settings))
        self._refuse_atomic()
        try:
            return self._link.transact(work, settings)
        except Exception:
            self.leave_thread()
            raise

    def open(self) -> Link:
        link = self._link
        link.connection.set_autocommit(True)
        return link

    def callers_link(self) -> Link | None:
        link = self._link
        is_manual = link.connection.connection is not None and not link.connection.autocommit
        return link if link.connection.in_atomic_block or is_manual else None

    def others(self) -> Mapping[str, Database]:
        from django.db import connections

        further = (connections[alias] for alias in connections if alias != self._given.alias)
        return {other.alias: DjangoDatabase(other) for other in further if other.vendor in NOW_MS}

    def locking_advice(self) -> str | None:
        connection = self._link.connection
        mode = connection.settings_dict["OPTIONS"].get("transaction_mode") or "DEFERRED"
        if self.dialect != "sqlite" or connection.is_in_memory_db() or mode.upper() != "DEFERRED":
            return None
        option = '"OPTIONS": {"transaction_mode": "IMMEDIATE"}'
        return f'Add {option} to DATABASES["{connection.alias}"]. That needs Django 5.1 or newer.'

    def prepare_loop(self) -> None:
        import django
        from django.apps import apps

        if not apps.ready and not apps.loading:
            django.setup()
        if not self.is_in_test:
            self._refuse_atomic()

    def leave_thread(self) -> None:
        if self.callers_link() is None:
            self._link.connection.close()

    def _refuse_atomic(self) -> None:
        if self._link.connection.in_atomic_block:
            raise RuntimeError("this call commits by itself: make it outside atomic, or in on_commit")
