"""Tells a consumer that it is called from the iterable of `send_many` or `schedule_many`.

These calls take many messages before they write the first. A consumer that went on to its next record meanwhile would
commit a record whose output is only in memory, so it refuses. It can't have the messages written instead, because the
iterable may hold some of them back.
"""

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Final

gathering_call: Final[ContextVar[list[str] | None]] = ContextVar("gathering_call", default=None)
"""A list with the name of the running call. The call's end empties it, also for the tasks that began meanwhile."""


@contextlib.contextmanager
def gathering(method: str) -> Iterator[None]:
    """Mark the block as one in which `method` holds unwritten messages."""
    outer = gathering_call.get()
    call = [method]
    gathering_call.set(call)
    try:
        yield
    finally:
        call.clear()
        gathering_call.set(outer)  # `reset` would raise if the garbage collector closes the coroutine


def check_not_gathering() -> None:
    """Raise RuntimeError inside a call that holds unwritten messages."""
    if call := gathering_call.get():
        raise RuntimeError(
            f"this consumer would commit records before {call[0]} has written their results, which a crash would lose: "
            f"call {call[0]} once for each list of `records.batches()`"
        )
