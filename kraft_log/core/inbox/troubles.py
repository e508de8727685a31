"""Keeps track of what an instance tells its group of parked records and stopped partitions."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Final

from msgspec import structs

from kraft_log._clock import monotonic
from kraft_log.core.inbox.marks import Trouble
from kraft_log.core.inbox.stops import Stop

if TYPE_CHECKING:
    from collections.abc import Iterable

    from kraft_log.core.databases.database import Execute
    from kraft_log.core.inbox.facts import Commit
    from kraft_log.core.inbox.marks import StopCode
    from kraft_log.core.inbox.store import PositionRow, Store

_COUNTING_SHARE: Final = 0.1
"""The part of its time that an instance may spend on counting parked records."""


class Troubles:
    def __init__(self, parked_max: int) -> None:
        self._parked_max = parked_max
        self._counts: dict[int, Trouble] = {}
        """The parked records of each position, by its id."""
        self._counted_stamps: dict[int, int] = {}
        self._count_due_s = -math.inf

    def count(self, store: Store, execute: Execute, rows: Iterable[PositionRow], *, at_once: bool = False) -> None:
        """Count the parked records of these rows again, if one of them has changed."""
        stamps = {row.id: row.stamp for row in rows if row.parked_count}
        began_s = monotonic()
        if stamps == self._counted_stamps or (began_s < self._count_due_s and not at_once):
            return
        found = store.parked_counts(execute, stamps) if stamps else ()
        self._counts = {row_id: Trouble(int(total), int(failed), first_ms) for row_id, total, failed, first_ms in found}
        self._counted_stamps = stamps
        self._count_due_s = began_s + (monotonic() - began_s) / _COUNTING_SHARE

    def of(self, row: PositionRow, last: Commit | None) -> Trouble | None:
        """Return what the partition's commit says, or None if it must keep another consumer's commit."""
        code: StopCode | None = "full" if row.parked_count >= self._parked_max else None
        if row.stop_reason is not None:
            kind = Stop.of(row.stop_reason).kind
            if kind in ("start", "consumer"):
                return None
            code = kind
        counted = self._counts.get(row.id, Trouble(row.parked_count)) if row.parked_count else Trouble()
        if code is None:
            return counted
        former = Trouble() if last is None or last.mark is None else last.mark.trouble
        since_ms = former.stopped_since_ms if former.stop == code else round(time.time() * 1000)
        return structs.replace(counted, stop=code, stopped_since_ms=since_ms)
