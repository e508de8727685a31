"""What SQLAlchemy and Django must each provide: one transaction for one call of a handler."""

from __future__ import annotations

import contextlib
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Protocol

from kraft_log.core.databases.errors import sqlstates
from kraft_log.core.inbox.guards import guard_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kraft_log.core.databases.database import Database, Execute, Link


class Steps(Protocol):
    """The steps of one transaction, in their order."""

    def store(self, execute: Execute) -> None:
        """Run the inbox's own statements. They come first, so the handler's role or settings can't affect them."""

    def call(self, tx: object) -> None:
        """Call the handler."""

    def on_committing(self) -> None:
        """Note that the application's code has run, or raise if the transaction must not commit."""

    def wants_next(self) -> bool:
        """Return whether a further transaction follows at once."""

    def on_commit(self) -> None:
        """Note the commit. The application's functions for the commit run afterwards."""


class Transactions(ABC):
    """The handlers' transactions on one connection."""

    def __init__(self, database: Database, link: Link, time_limit_s: float, *, is_shared: bool) -> None:
        """A link that `is_shared` is the application's own, as in tests. Any other is from `Database.open`."""
        self.link = link
        self._database = database
        self._is_shared = is_shared
        self._is_in_test = database.is_in_test
        self._guard = guard_of(database, time_limit_s)

    @contextlib.contextmanager
    def series(self) -> Iterator[None]:
        """Enclose transactions that follow each other at once."""
        try:
            yield
        finally:
            if self._guard.has_begun_next:
                self._roll_back()

    def run(self, steps: Steps) -> None:
        """Commit one transaction, or roll it back and raise. A function after the commit may raise too."""
        try:
            self._transact(steps)
        except BaseException as error:
            self._roll_back()
            if "25001" in sqlstates(error) and "ISOLATION LEVEL" in str(error):
                raise RuntimeError(
                    "a handler or a listener has set another isolation level, but the inbox's transaction has begun "
                    "by then. Give the inbox an engine or a database alias with that level."
                ) from error
            raise

    @abstractmethod
    def _transact(self, steps: Steps) -> None: ...

    @abstractmethod
    def _roll_back(self) -> None:
        """End whatever is open, also after a failed commit, and raise no error of the database."""
