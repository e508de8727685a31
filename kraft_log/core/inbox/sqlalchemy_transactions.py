"""A handler's transaction in SQLAlchemy, with a new session. Only an inbox with SQLAlchemy imports this module."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any, Final, NoReturn

from sqlalchemy.orm import Session

from kraft_log.core.databases.private_parts import unused_copy
from kraft_log.core.databases.with_sqlalchemy import SqlalchemyLink
from kraft_log.core.inbox.sqlalchemy_routing import SessionRouting
from kraft_log.core.inbox.transactions import Transactions

if TYPE_CHECKING:
    from kraft_log.core.databases.database import Database, Link
    from kraft_log.core.inbox.transactions import Steps

_ENDINGS: Final = ("commit", "rollback", "close")


class SqlalchemyTransactions(Transactions):
    def __init__(
        self, database: Database, link: Link, time_limit_s: float, sessionmaker: Any, *, is_shared: bool
    ) -> None:
        """Without a `sessionmaker`, a session is a plain one."""
        super().__init__(database, link, time_limit_s, is_shared=is_shared)
        self._sessionmaker = sessionmaker or _plain_session_class(is_async=database.is_async)
        self._pooled = link.connection.connection
        if link.dialect == "postgresql":
            _restore_isolation_level(link.connection)

    def _transact(self, steps: Steps) -> None:
        connection = unused_copy(self.link.connection)  # so that no later call gets this one's options and listeners
        link = SqlalchemyLink(connection)
        tx = self._sessionmaker(join_transaction_mode="control_fully")
        session = tx.sync_session if self._database.is_async else tx
        routing = SessionRouting(session, connection)
        commit = session.commit
        close = session.close
        for name in _ENDINGS:
            setattr(session, name, _refuse_to_end)

        def commit_in_driver() -> None:
            """Commit after the session's last flush, and before its listeners for the commit."""
            del self._pooled.commit
            steps.on_committing()
            has_listeners = session.dispatch.after_commit or session.dispatch.after_transaction_end
            self._guard.close(wants_next=not has_listeners and steps.wants_next())
            if not self._guard.has_begun_next:
                self._pooled.commit()
            routing.lift()
            steps.on_commit()

        try:
            connection.begin()
            self._guard.open(link)
            steps.store(link.execute)
            session.begin()  # it takes the connection only when the handler does, who may give it options
            steps.call(tx)
            routing.join()
            self._pooled.commit = commit_in_driver
            commit()
        except BaseException:
            vars(self._pooled).pop("commit", None)
            self._guard.abort()
            with contextlib.suppress(Exception):  # the connection may have ended
                close()
                connection.rollback()
            raise
        close()

    def _roll_back(self) -> None:
        self._guard.abort()
        with contextlib.suppress(Exception):  # the connection may have ended
            self._pooled.rollback()


def _plain_session_class(*, is_async: bool) -> Any:
    if not is_async:
        return Session
    from sqlalchemy.ext.asyncio import AsyncSession  # noqa: PLC0415 - it needs greenlet

    return AsyncSession


def _restore_isolation_level(connection: Any) -> None:
    """Give a connection from `Database.open` the application's level. Autocommit is no level for a handler."""
    chosen = connection.engine.get_execution_options().get("isolation_level") or connection.default_isolation_level
    level = str(chosen).replace("_", " ").upper()
    if level in ("REPEATABLE READ", "SERIALIZABLE"):
        connection.dialect.set_isolation_level(connection.connection.dbapi_connection, level)


def _refuse_to_end(*_: object, **__: object) -> NoReturn:
    raise RuntimeError(
        "a handler of an inbox must not commit, roll back or close its transaction: return to commit, raise an "
        "exception to roll back, and use flush or begin_nested in between"
    )
