"""Describes an API for the listeners: its handler, and the state that its requests read or change."""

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
    """The request appends to logs. It need not wait for an earlier append's answer, because a log keeps the order."""
    CHANGES = auto()
    """The request writes in any other way. Its result depends on the state, so it waits for earlier writes to it."""


class ServedApi(NamedTuple):
    """What a connection needs to serve one API: the handler, the versions, and the rules for order and long lists."""

    handle: Handler
    versions: range
    access: Access | None
    scope: Callable[[Caller, Any], Scope]
    lists: ListRule = ListRule()
