"""A handler's transaction in Django, which is a block of `atomic`. Only an inbox with Django imports this module."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from django.db.transaction import atomic

from kraft_log._django_jobs import close_old_connections, reset_request_state
from kraft_log.core.inbox.django_routing import routing_into
from kraft_log.core.inbox.transactions import Transactions

if TYPE_CHECKING:
    from collections.abc import Iterator

    from kraft_log.core.inbox.transactions import Steps


class DjangoTransactions(Transactions):
    """While the guard commits and begins by itself, one block of `atomic` stays open for several transactions."""

    _outer_count = 0
    """The number of open blocks that are not the inbox's, which are those of a test."""

    @contextlib.contextmanager
    def series(self) -> Iterator[None]:
        self._outer_count = len(self.link.connection.atomic_blocks)
        self._close_old_connections()
        try:
            with super().series():
                yield
        finally:
            self._close_old_connections()

    def _close_old_connections(self) -> None:
        if not self._is_shared:
            close_old_connections(kept=self.link.connection)

    def _transact(self, steps: Steps) -> None:
        connection = self.link.connection
        reset_request_state(keeps_queries=self._is_shared)
        if not self._guard.has_begun_next:
            atomic(using=connection.alias, durable=not self._is_in_test).__enter__()
        if not self._is_in_test:  # there no function runs, and `captureOnCommitCallbacks` must get only the handler's
            connection.on_commit(steps.on_commit)
        with connection.wrap_database_errors:
            self._guard.open(self.link)
        steps.store(self.link.execute)
        with routing_into(connection.alias):
            steps.call(connection)
        if len(connection.atomic_blocks) != self._outer_count + 1:
            raise RuntimeError("the handler has returned inside a block of atomic, as a generator that it keeps does")
        connection.validate_no_broken_transaction()
        steps.on_committing()
        has_functions = len(connection.run_on_commit) > 1
        with connection.wrap_database_errors:
            self._guard.close(wants_next=not has_functions and steps.wants_next())
        if self._guard.has_begun_next:
            connection.run_on_commit.clear()
            steps.on_commit()
            return
        connection.atomic_blocks[-1].__exit__(None, None, None)
        if self._is_in_test:
            steps.on_commit()

    def _roll_back(self) -> None:
        self._guard.abort()
        for block in reversed(self.link.connection.atomic_blocks[self._outer_count :]):
            with contextlib.suppress(Exception):  # the connection may have ended
                block.__exit__(Exception, None, None)
