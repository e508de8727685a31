"""Recognizes the refusals of a full disk, which a worker must not wait for as it does for other outages (L12).

A full disk may have space again only when that same worker has finished its jobs.
"""

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Final

from kraft_log.errors import Unavailable

_SETTINGS: Final = ("log.dir.reserved.bytes", "log.dir.shared.percent")
"""A refused schedule, and a write whose followers are full, get status 503. Only their message names the cause."""
_SPARES_DELIVERY: Final = "_spares_delivery"

fails_on_full_disk: Final = ContextVar("fails_on_full_disk", default=False)
"""Whether the writes of this thread raise a 503 for a full disk at once, because their caller does the waiting."""


@contextlib.contextmanager
def failing_on_full_disk(*, is_wanted: bool = True) -> Iterator[None]:
    token = fails_on_full_disk.set(is_wanted)
    try:
        yield
    finally:
        fails_on_full_disk.reset(token)


def is_full_disk(status: int | None, message: str) -> bool:
    """Whether a refusal is for lack of space. A failed disk has the same status, and is no job's fault either."""
    return status == 507 or (status == 503 and any(setting in message for setting in _SETTINGS))


def lacks_space(error: BaseException | None) -> bool:
    """Whether a request has certainly changed nothing, because a disk is full."""
    return isinstance(error, Unavailable) and is_full_disk(error.status, str(error))


def spare_delivery(error: Unavailable) -> None:
    """Mark the error of a job's send, so that the job is snoozed if this error ends it."""
    vars(error)[_SPARES_DELIVERY] = True


def spares_delivery(error: BaseException) -> bool:
    return isinstance(error, Unavailable) and _SPARES_DELIVERY in vars(error)
