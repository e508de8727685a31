"""Reads the pending schedules for a checkpoint of the cluster's store.

They are read after the groups' offsets and before the records are uploaded, as in a backup (D5).
"""

from typing import Final

from archive.schedules import SchedulePage
from broker.schedules.host import ScheduleHost
from wire.errors import ErrorCode, RefusedError

PAGES_BYTES_MAX: Final = 128 << 20
"""The most bytes of compressed schedules in such a checkpoint. Nodes hold a whole checkpoint in memory."""


async def read_schedule_pages(host: ScheduleHost) -> list[SchedulePage]:
    """Return all pending schedules. Raises RefusedError if a coordinator does not answer, or if they are too large."""
    pages: list[SchedulePage] = []
    following, size_bytes = (0, 0) if host.has_topic else None, 0
    while following is not None:
        part = await host.client.export(*following)
        pages += part.pages
        size_bytes += sum(len(page.packed) for page in part.pages)
        if size_bytes > PAGES_BYTES_MAX:
            reason = f"they take more than {PAGES_BYTES_MAX >> 20} MiB, which only `kraft backup URL` copies"
            raise RefusedError(ErrorCode.POLICY_VIOLATION, reason)
        following = part.following
    return pages
