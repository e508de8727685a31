"""In eager mode, a job of an outbox has no row. It runs in this process when its transaction has committed."""

import os
from collections.abc import Awaitable, Callable
from typing import Final, Literal

from kraft_log.core.databases.access import wait_in_blocking, with_blocking
from kraft_log.core.databases.after_commit import call_after_commit
from kraft_log.core.outbox.repeats import count_repeated_row
from kraft_log.core.outbox.rows import row_ref

_ID_PREFIX: Final = 16 * "0"
_uncommitted_ids: Final[set[str]] = set()


def run_after_commit(tx: object, topic: str, run: Callable[[], object]) -> str:
    """Run the job after the commit of the blocking `tx`, and return its reference."""
    row_id = _ID_PREFIX + os.urandom(8).hex()

    def on_commit() -> None:
        _uncommitted_ids.discard(row_id)
        run()

    _uncommitted_ids.add(row_id)
    if count_repeated_row() is None:  # a row would not leave either
        call_after_commit(tx, on_commit)
    return row_ref(topic, row_id)


async def await_after_commit(tx: object, topic: str, run: Callable[[], Awaitable[object]]) -> str:
    """Do the same for an async `tx`."""
    return await with_blocking(tx, lambda inner: run_after_commit(inner, topic, lambda: wait_in_blocking(inner, run)))


def eager_status(row_id: str) -> Literal["eager", "missing"] | None:
    """Return the `Found.status` of an eager job, or None if the id is that of a row."""
    if not row_id.startswith(_ID_PREFIX):
        return None
    return "missing" if row_id in _uncommitted_ids else "eager"
