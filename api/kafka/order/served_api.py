"""Describes an API for the listeners: its handler, and the state that its requests read or change."""

from enum import Enum, auto
from typing import NamedTuple

from api.kafka.lists.list_rule import NO_LISTS, Answer, Handler, ListRule
from api.kafka.order.request_scope import ScopeOf
from api.kafka.rights.needs import Needs

__all__ = ["Access", "Answer", "Handler", "ServedApi"]


class Access(Enum):
    """How a request uses the state in its scope."""

    READS = auto()
    APPENDS = auto()
    """The request appends to logs. It need not wait for an earlier append's answer, because a log keeps the order."""
    CHANGES = auto()
    """The request writes in any other way. Its result depends on the state, so it waits for earlier writes to it."""


class ServedApi(NamedTuple):
    """What a connection needs to serve one API. `@kafka_api` (`declaration.py`) builds it, and explains its fields."""

    handle: Handler
    """The handler behind its guard, which checks `needs` first."""
    needs: Needs
    access: Access | None
    scope: ScopeOf
    lists: ListRule = NO_LISTS
    one_at_a_time: bool = False
