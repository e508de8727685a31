"""Keeps what a session's `get_bind` sends to an engine inside a handler's transaction.

Invariant (P9): a write that `get_bind` sends to another engine fails before it is made. A read moves into the
transaction if its model is written there, because a replica would not show the transaction's own writes.
"""

from __future__ import annotations

from typing import Any

import sqlalchemy
from sqlalchemy.sql import visitors

from kraft_log.core.databases.private_parts import as_if_flushing


class SessionRouting:
    """Replaces the methods with which one session chooses a connection."""

    def __init__(self, session: Any, connection: sqlalchemy.Connection) -> None:
        self._session = session
        self._connection = connection
        self._applications_bind = session.get_bind
        self._applications_connection = session.connection
        self._engine: sqlalchemy.Engine | None = None
        """The inbox's engine, or the copy with other options, that the session has chosen first."""
        session.bind = connection
        session.get_bind = self._get_bind
        session.connection = self._get_connection

    def join(self) -> None:
        """Give the session the connection if it has not used it, so that the session commits it."""
        self._applications_connection({"bind": self._connection})

    def lift(self) -> None:
        del self._session.get_bind
        del self._session.connection

    def _get_connection(self, bind_arguments: dict[str, Any] | None = None, *others: Any, **keywords: Any) -> Any:
        if bind_arguments and (bind := bind_arguments.get("bind")) is not None and self._is_own(bind):
            bind_arguments = {"bind": self._joined(bind)}  # a session does not pass this argument to `get_bind`
        return self._applications_connection(bind_arguments, *others, **keywords)

    def _get_bind(self, *arguments: Any, **keywords: Any) -> Any:
        chosen = self._applications_bind(*arguments, **keywords)
        is_explicit = chosen is keywords.get("bind")
        clause = keywords.get("clause")
        is_read = clause is not None and clause.is_select
        if is_read and not is_explicit and chosen.engine is not self._connection.engine:
            written = self._bind_of_writes(*arguments, **keywords)
            return self._joined(written) if written is not None and self._is_own(written) else chosen
        if self._is_own(chosen):
            return self._joined(chosen)
        if is_explicit:
            return chosen
        raise RuntimeError(
            f"the session's get_bind sends a statement that may write to {chosen.engine!r}, outside the inbox's "
            "transaction, so a retry would repeat it. Make it after the commit, as in a listener for after_commit. If "
            "it only reads or a repeat does no harm, name its engine with bind_arguments={'bind': engine}."
        )

    def _bind_of_writes(self, mapper: Any = None, *, clause: Any, **keywords: Any) -> Any:
        """Return where the session would write what a query reads, or None if it would not."""
        if mapper is None:
            tables = (part for part in visitors.iterate(clause) if isinstance(part, sqlalchemy.Table))
            if (table := next(tables, None)) is None:
                return None
            keywords["clause"] = table.update()
        with as_if_flushing(self._session):
            try:
                return self._applications_bind(mapper, **keywords)
            except Exception:  # noqa: BLE001 - the application may refuse each write of a model
                return None

    def _is_own(self, bind: Any) -> bool:
        """An engine shares its dialect only with its copies for other options."""
        return bind.dialect is self._connection.dialect

    def _joined(self, bind: Any) -> sqlalchemy.Connection:
        """Return the connection with the options of this engine, which may choose a tenant's schema."""
        engine = bind.engine
        if engine is self._engine:
            return self._connection
        wanted = engine.get_execution_options()
        present = (self._engine or self._connection.engine).get_execution_options()
        if wanted != present:
            if self._engine is not None:
                raise RuntimeError(
                    "the session's get_bind has chosen engines with different execution options, but a handler has "
                    "only one connection. Give the options to the statements instead."
                )
            names = wanted.keys() | present.keys()
            changes = {name: wanted.get(name) for name in names if wanted.get(name) != present.get(name)}
            self._connection.execution_options(**changes)
        self._engine = engine
        return self._connection
