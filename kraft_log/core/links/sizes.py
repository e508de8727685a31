"""Chooses how much to send or to ask for at once, from how long the last transfers took. No I/O and no clock."""

from __future__ import annotations

from bisect import bisect_right
from itertools import accumulate
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

FAR_S: Final = 0.01
"""A cluster is far if no response has come sooner than this. Larger transfers then save more than they cost."""
TARGET_S: Final = 2.0
"""How long a transfer should take: many round trips, but only a small part of a lock, a membership or a timeout."""
RUN_TARGET_S: Final = 4.0
"""How long one run of a bulk write should take. The link is idle for a round trip or two between runs."""
GROWTH_MAX: Final = 4
"""A transfer is at most this many times as large as an earlier one, because a short burst can exceed a link's rate."""
BATCH_BYTES_MAX: Final = 900_000
"""The largest batch of a bulk write. Topics and nginx both take 1 MiB by default."""
BATCH_RECORDS_MAX: Final = 10_000


class TransferSize:
    """The number of bytes that the link carries in about `TARGET_S`, within bounds."""

    def __init__(self, *, least: int, most: int, first: int | None = None) -> None:
        self.bytes = first or least
        self._least = least
        self._most = most

    def note(self, size_bytes: int, seconds: float, target_s: float = TARGET_S) -> None:
        """Adapt to a transfer of this size and duration. A small but quick transfer does not lower the size."""
        fitting = int(size_bytes * target_s / max(seconds, target_s / GROWTH_MAX))
        self.bytes = max(self._least, min(self._most, fitting if seconds > target_s else max(fitting, self.bytes)))


def batch_slices(sizes: Iterable[int]) -> Iterator[slice]:
    """Divide records of these sizes into batches. A record above `BATCH_BYTES_MAX` is a batch of its own."""
    totals = [0, *accumulate(sizes)]
    start = 0
    while start < len(totals) - 1:
        fitting_end = bisect_right(totals, totals[start] + BATCH_BYTES_MAX) - 1
        end = max(start + 1, min(fitting_end, start + BATCH_RECORDS_MAX))
        yield slice(start, end)
        start = end
