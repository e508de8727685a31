"""How an outbox's failed rows and an inbox's parked records are selected and summed up."""

from __future__ import annotations

import datetime as dt  # noqa: TC003 - msgspec reads the annotations
from typing import TypedDict

from msgspec import Struct

__all__ = ["FailureFilters", "FailureSummary"]


class FailureFilters(TypedDict, total=False):
    """The keywords with which the methods of `Outbox` and `Inbox` select failed work. It must match all of them."""

    kind: str
    """A kind of failure, as `summary` returns it."""
    reason: str
    """A text that the error contains, in any case."""
    key: object
    """The record's key. It is converted as in `Client.send`."""
    since: dt.datetime
    """From this time on. The time of a row is that of its insert, and that of a record is when it was parked."""
    until: dt.datetime
    """Before this time."""


class FailureSummary(Struct, frozen=True):
    """The failed rows or parked records with one status whose errors differ only in ids and numbers."""

    kind: str
    """The error's first line, with `#` for each word that has a digit, `/` or `@`."""
    status: str
    count: int
    first_at: dt.datetime
    last_at: dt.datetime
    example: str
    """One of the errors."""
