"""Tells the outbox that the present code runs for records that an inbox has applied before (P11)."""

from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final


@dataclass(slots=True)
class Repeat:
    """One transaction of an inbox."""

    doubt: str | None
    """Why its rows are stored as `in_doubt`. With None they have left before, and are not stored at all."""
    rows_count: int = 0
    is_over: bool = False
    """A task that the handler has started keeps the context, but its later rows are not the record's."""


present_repeat: Final[ContextVar[Repeat | None]] = ContextVar("present_repeat", default=None)


def count_repeated_row() -> Repeat | None:
    """Return the repeat to which a new row belongs, if any."""
    repeat = present_repeat.get()
    if repeat is None or repeat.is_over:
        return None
    repeat.rows_count += 1
    return repeat
