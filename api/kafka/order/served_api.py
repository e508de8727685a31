"""An API as listeners serve it: its handler, and the state that its requests read or change."""

from collections.abc import Callable
from enum import Enum, auto
from typing import Any, NamedTuple

from api.kafka.context import Caller
from api.kafka.lists.list_rule import Answer, Handler, ListRule
from api.kafka.order.request_scope import Scope

__all__ = ["Access", "Answer", "Handler", "ServedApi"]


class Access(Enum):
    """How a request uses the state in its scope."""

    READS = auto()
    APPENDS = auto()
    """Appends to logs, which keep the order: an append need not wait for another."""
    CHANGES = auto()
    """All other writes; they also depend on the earlier state."""


class ServedApi(NamedTuple):
    """One API: handler, versions, and the state that its requests share with others of the connection."""

    handle: Handler
    versions: range
    access: Access | None
    scope: Callable[[Caller, Any], Scope]
    lists: ListRule = ListRule()
