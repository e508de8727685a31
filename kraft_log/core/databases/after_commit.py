"""Calls a function after the application's transaction has committed, and never after a rollback."""

# ruff: noqa: PLC0415 - SQLAlchemy is optional

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from kraft_log.core.databases.access import blocking_transaction, is_of_django, is_session
from kraft_log.core.databases.private_parts import wrap_commit
from kraft_log.core.databases.with_django import DjangoLink
from kraft_log.core.databases.with_sqlalchemy import SqlalchemyLink, link_of_session

Call = Callable[[], object]

_ATTRIBUTE: Final = "_kraft_after_commit"


def call_after_commit(tx: Any, call: Call) -> None:
    """Make the call when the blocking `tx` has committed, or now if there is none. `commit` raises its error."""
    tx = blocking_transaction(tx)
    if is_of_django(tx):
        DjangoLink(tx).connection.on_commit(call)
        return
    link = link_of_session(tx, None) if is_session(tx) else SqlalchemyLink(tx)
    link.execute("SELECT 1")  # it begins the transaction, as a write would
    link.check_rollback()
    if link.commits_each_statement:
        call()
        return
    if _ATTRIBUTE not in vars(tx):
        setattr(tx, _ATTRIBUTE, _SessionCalls(tx) if is_session(tx) else _ConnectionCalls(tx))
    getattr(tx, _ATTRIBUTE).levels[-1].append(call)


class _Calls:
    def __init__(self) -> None:
        self.levels: list[list[Call]] = [[]]
        """The waiting calls: a further list for each open savepoint that has begun since this object was made."""

    def begin_savepoint(self, *_: object) -> None:
        self.levels.append([])

    def release_savepoint(self, *_: object) -> None:
        if len(self.levels) > 1:
            released = self.levels.pop()
            self.levels[-1] += released

    def roll_back_savepoint(self, *_: object) -> None:
        self.levels = self.levels[:-1] or [[]]

    def roll_back(self, *_: object) -> None:
        self.levels = [[]]

    def take(self) -> list[Call]:
        calls = [call for level in self.levels for call in level]
        self.levels = [[]]
        return calls


class _SessionCalls(_Calls):
    def __init__(self, session: Any) -> None:
        from sqlalchemy import event

        super().__init__()
        self._has_committed = False
        event.listen(session, "after_transaction_create", self._on_begin)
        event.listen(session, "after_commit", self._on_commit)
        event.listen(session, "after_transaction_end", self._on_end)  # only then can a call use the session again

    def _on_begin(self, _: object, transaction: Any) -> None:
        if transaction.nested:
            self.begin_savepoint()

    def _on_commit(self, _: object) -> None:
        self._has_committed = True

    def _on_end(self, _: object, transaction: Any) -> None:
        has_committed = self._has_committed
        self._has_committed = False
        if transaction.nested and has_committed:
            self.release_savepoint()
        elif transaction.nested:
            self.roll_back_savepoint()
        elif transaction.parent is None:
            calls = self.take()
            for call in calls if has_committed else ():
                call()


class _ConnectionCalls(_Calls):
    def __init__(self, connection: Any) -> None:
        from sqlalchemy import event

        super().__init__()
        event.listen(connection, "savepoint", self.begin_savepoint)
        event.listen(connection, "release_savepoint", self.release_savepoint)
        event.listen(connection, "rollback_savepoint", self.roll_back_savepoint)
        event.listen(connection, "rollback", self.roll_back)
        wrap_commit(connection, self._commit_and_call)

    def _commit_and_call(self, commit: Callable[[], None]) -> None:
        calls = self.take()
        commit()
        for call in calls:
            call()
