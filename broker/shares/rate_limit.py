"""The coordinator's side of `share.rate.limit`: a token bucket from which leaders get permits in turn. Pure.

A permit allows one delivery. A leader may use it up to `PERMIT_MS` after it got it, so the bucket holds only the rest
of one second's worth (Q8). Nothing here is stored, so a new coordinator begins with a full bucket.
"""

import math
from dataclasses import dataclass
from itertools import takewhile
from typing import Final

from broker.shares.calls import PERMIT_MS, Grant

BUCKET_MS: Final = 1_000 - PERMIT_MS
PORTION_MS: Final = 50
"""A leader that must wait for permits waits for this time's worth, so that a high rate needs few calls."""
WAIT_MS_MAX: Final = 1_000
"""The longest wait before a leader asks again, so that it notices a higher limit or a shorter line."""
GRACE_MS: Final = 200
"""How long a leader may keep others waiting when its turn has come. It then loses its position in the line."""


@dataclass(slots=True)
class _Reservation:
    count: int
    due_ms: float
    """When the leader was told to ask again."""
    ends_ms: float = math.inf


class PermitBucket:
    """The permits of one share group.

    Leaders that found the bucket empty stand in a line, and the first permits are kept for them. A reservation does not
    expire while nobody else asks, because a leader asks only while a worker is free. Otherwise the leader nearest to
    the coordinator would win whenever a slow worker returns, and the partitions of the other leaders would starve.
    """

    def __init__(self) -> None:
        self._permits = math.inf
        self._filled_ms = -math.inf
        self._line: dict[int, _Reservation] = {}

    def take(self, broker_id: int, wanted_count: int, *, rate_per_s: float, now_ms: float) -> Grant:
        """Give a leader up to `wanted_count` permits, or tell it when to ask again."""
        rate_per_ms = rate_per_s / 1000
        self._permits = min(self._permits + (now_ms - self._filled_ms) * rate_per_ms, max(1, BUCKET_MS * rate_per_ms))
        self._filled_ms = now_ms
        self._line = {key: held for key, held in self._line.items() if held.ends_ms > now_ms or key == broker_id}
        ahead = [self._line[key] for key in takewhile(lambda key: key != broker_id, self._line)]
        free = self._permits - sum(held.count for held in ahead)
        portion = min(wanted_count, max(1, int(PORTION_MS * rate_per_ms)))
        if free >= portion:
            self._line.pop(broker_id, None)
            self._permits -= (count := min(wanted_count, int(free)))
            return Grant(count)
        wait_ms = min(math.ceil((portion - free) / rate_per_ms), WAIT_MS_MAX)
        if self._permits >= portion:  # only the leaders ahead are in the way
            wait_ms = min(wait_ms, GRACE_MS)
            for held in ahead:
                held.ends_ms = min(held.ends_ms, max(held.due_ms, now_ms) + GRACE_MS)
        self._line[broker_id] = _Reservation(portion, now_ms + wait_ms)
        return Grant(0, wait_ms)
