"""Keeps what Django's routers send to a database inside a handler's transaction.

Invariant (P9): a write that a router sends to another database fails before it is made. A read moves into the
transaction if its model is written there, because a replica would not show the transaction's own writes.
"""

from __future__ import annotations

import contextlib
import sys
import threading
from typing import TYPE_CHECKING, Any, Final

from django.db import router

from kraft_log.core.databases.private_parts import DJANGO_ASKS_WITHOUT_WRITE

if TYPE_CHECKING:
    from collections.abc import Iterator

_CACHE_LABEL: Final = "django_cache"


class _Router(threading.local):
    """The first of the routers. It has an opinion only in a thread that runs a handler."""

    alias: str | None = None

    def db_for_read(self, model: Any, **hints: object) -> str | None:
        if self.alias is None or model._meta.app_label == _CACHE_LABEL:  # noqa: SLF001 - it is public
            return None
        with contextlib.suppress(Exception):  # a router may refuse each write of a model
            return self.alias if _ask_applications_routers(model, hints) == self.alias else None
        return None

    def db_for_write(self, model: Any, **hints: object) -> str | None:
        if self.alias is None or model._meta.app_label == _CACHE_LABEL:  # noqa: SLF001 - as above
            return None
        chosen = _ask_applications_routers(model, hints)
        if chosen == self.alias or sys._getframe(2).f_code.co_name in DJANGO_ASKS_WITHOUT_WRITE:  # noqa: SLF001 - it is documented
            return chosen
        raise RuntimeError(
            f"the handler would write {model.__name__} to the database {chosen!r}, outside the inbox's transaction in "
            f"{self.alias!r}, so a retry would repeat that write. Make it in a function of on_commit, or name its "
            "database with `using` if a repeat does no harm."
        )


_ROUTER: Final = _Router()


@contextlib.contextmanager
def routing_into(alias: str | None) -> Iterator[None]:
    """Apply the rules for a transaction in this database to the calling thread. None lifts them."""
    if _ROUTER not in router.routers:  # `override_settings` replaces the list
        router.routers = [_ROUTER, *router.routers]
    former = _ROUTER.alias
    _ROUTER.alias = alias
    try:
        yield
    finally:
        _ROUTER.alias = former


def _ask_applications_routers(model: Any, hints: dict[str, object]) -> str:
    with routing_into(None):
        chosen: str = router.db_for_write(model, **hints)
    return chosen
