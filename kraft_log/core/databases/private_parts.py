"""The private and the undocumented parts of SQLAlchemy and Django that Kraft uses. A new release may drop any of them.

The functions here are the only users of the parts whose names begin with an underscore. None has a default for a
missing part, so its loss is an error and never a wrong result. The other parts are used in place, and are listed here.
"""

# ruff: noqa: SLF001, PLC0415 - this is the file's job, and both libraries are optional

from __future__ import annotations

import contextlib
import copy
import threading
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

UNDOCUMENTED: Final = {
    "django.db:router": ("routers",),
    "django.db:connection": (
        "atomic_blocks",
        "autocommit",
        "close_if_unusable_or_obsolete",
        "ensure_connection",
        "in_atomic_block",
        "is_in_memory_db",
        "run_on_commit",
        "validate_no_broken_transaction",
        "wrap_database_errors",
    ),
    "sqlalchemy.exc:DBAPIError": ("instance",),
    "sqlalchemy.orm:Session": ("dispatch.after_commit", "dispatch.after_transaction_end"),
    "sqlalchemy.util": ("await_only", "greenlet_spawn"),
}
"""Attributes by their owners. The inbox also replaces `commit` of the pooled connection that a session uses."""
DJANGO_ASKS_WITHOUT_WRITE: Final = frozenset({"__set__", "validate_constraints"})
"""Django's methods that ask a router for a write's database and write nothing. The first one assigns a relation."""


def is_in_django_test(connection: Any) -> bool:
    """Return whether a `TestCase` or pytest-django has opened a transaction that it will roll back."""
    return any(block._from_testcase for block in connection.atomic_blocks)


def is_django_connection_of_this_thread(given: Any) -> bool:
    """`django.db.connection` is a proxy, which belongs to no thread."""
    from django.utils.connection import ConnectionProxy

    return not isinstance(given, ConnectionProxy) and given._thread_ident == threading.get_ident()


def session_binds(session: Any) -> list[Any]:
    """Return the engines and connections that a session has for single models or tables."""
    import sqlalchemy

    binds = session._Session__binds if sqlalchemy.__version__.startswith("2.0.") else session.binds
    return list(binds.values())


@contextlib.contextmanager
def as_if_flushing(session: Any) -> Iterator[None]:
    """Make a session's `get_bind` choose as for a write. The example in SQLAlchemy's manual decides by this flag."""
    was_flushing = session._flushing
    session._flushing = True
    try:
        yield
    finally:
        session._flushing = was_flushing


def wrap_commit(connection: Any, wrapper: Callable[[Callable[[], None]], None]) -> None:
    """Have a connection commit through `wrapper`. The event `commit` comes before the commit, which may still fail."""
    commit = connection._commit_impl
    connection._commit_impl = lambda: wrapper(commit)


def unused_copy(connection: Any) -> Any:
    """Return a `Connection` on the same connection of the driver, with options and listeners of its own.

    A new one would have its engine set the isolation level, which fails once a transaction has begun.
    """
    unused = copy.copy(connection)
    del unused.dispatch
    unused.dispatch = unused.dispatch._join(connection.engine.dispatch)  # as its constructor does
    return unused
