"""Finds the one table that a database's own connections mean by a name, whatever the application's connection means.

A request may have another engine, another alias or a tenant's `search_path`. Each of them is examined once.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from kraft_log.core.databases.dialects import prefix_of
from kraft_log.core.databases.own_connection import call_apart

if TYPE_CHECKING:
    from collections.abc import Hashable

    from kraft_log.core.databases.database import Database, Execute, Link
    from kraft_log.core.databases.dialects import Dialect

_SCHEMAS: Final = """
    SELECT nspname, pg_table_is_visible(pg_class.oid) FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE relname = :table AND relkind IN ('r', 'p')"""
_SOURCES_MAX: Final = 100


def identity_of(dialect: Dialect, execute: Execute) -> Hashable:
    """Return what is equal for all present connections to one database, under any address and login."""
    if dialect == "postgresql":
        return tuple(execute("SELECT extract(epoch FROM pg_postmaster_start_time()), current_database()")[0])
    if not (path := execute("PRAGMA database_list")[0][2]):
        return object()  # it is in memory
    found = os.stat(path)  # noqa: PTH116 - pathlib is slow to import
    return found.st_dev, found.st_ino


class Place:
    """Where a database has a table. Threads may share the object."""

    def __init__(self, database: Database, table: str) -> None:
        self.database = database
        self._table = table
        self._prefixes: dict[Hashable, str] = {}
        """What stands before the table's name, for each source that is known to reach the table."""

    def prefix(self, execute: Execute) -> str:
        """Return what stands before the table's name. `execute` is of one of the database's own connections."""
        source = self.database.source
        if (prefix := self._prefixes.get(source)) is not None:
            return prefix
        if self.database.dialect == "sqlite":
            return ""
        if (schema := self._find_schema(execute)) is not None:
            self._prefixes[source] = prefix_of(schema)
        return prefix_of(schema or self.database.mapped_schema)

    def prefix_for(self, link: Link) -> str:
        """Return the same for the application's connection. Raises ValueError if that is to another database."""
        source = link.source
        if (prefix := self._prefixes.get(source)) is not None:
            return prefix
        database = self.database
        if source == database.source:
            return self.prefix(link.execute)
        if not self._is_reached_by(link):
            raise ValueError(
                f"this transaction is in another database than the table {self._table} that is meant. Pass a "
                "connection to that database, such as session.connection(bind_arguments={'bind': engine})."
            )
        prefix = call_apart(database, lambda own: self.prefix(own.read))
        if len(self._prefixes) >= _SOURCES_MAX:
            self.forget()
        self._prefixes[source] = prefix
        return prefix

    def forget(self) -> None:
        """Look for the table again at its next use."""
        self._prefixes = {}

    def _is_reached_by(self, link: Link) -> bool:
        if link.dialect != self.database.dialect:
            return False
        if (name := link.shared_memory_name) is not None:
            return name == call_apart(self.database, lambda own: own.call(lambda other: other.shared_memory_name))
        identity = identity_of(link.dialect, link.execute)
        return identity == call_apart(self.database, lambda own: identity_of(link.dialect, own.read))

    def _find_schema(self, execute: Execute) -> str | None:
        parameters = {"table": self._table}
        is_visible: dict[str, bool] = {schema: visible for schema, visible in execute(_SCHEMAS, parameters)}  # noqa: C416 - a Row is no tuple
        if not is_visible:
            return None
        if self.database.mapped_schema in is_visible:
            return self.database.mapped_schema
        if list(is_visible.values()) == [True]:
            return next(iter(is_visible))
        # Even a pooled connection may have a tenant's `search_path`.
        rows = call_apart(self.database, lambda own: own.read(_SCHEMAS, parameters))
        schema: str | None = next((schema for schema, visible in rows if visible), None)
        if schema is None and any(is_visible.values()):
            raise ValueError(f"only this connection's search_path has the table {self._table}, and not the default one")
        return schema
