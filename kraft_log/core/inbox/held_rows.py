"""Words and counts what becomes of the outbox rows of records that are applied again (P11)."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic
from kraft_log.core.logs import log
from kraft_log.core.outbox.repeats import Repeat

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kraft_log.core.inbox.facts import RepeatKind
    from kraft_log.records import Record

REPORT_S: Final = 10.0
"""For how long the rows are counted before the log gets their number."""


def place_of(records: Sequence[Record]) -> str:
    """Return a text such as `orders-0 offset 7`, for records of one partition."""
    first = records[0]
    offsets = f"offset {first.offset}" if len(records) == 1 else f"offsets {first.offset} to {records[-1].offset}"
    return f"{first.topic}-{first.partition} {offsets}"


class HeldRows:
    """The rows of one instance's handlers that were left out or are in doubt."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._counts: Counter[bool] = Counter()
        """The rows since the last report, by whether they are in doubt."""
        self._first_s = 0.0

    def repeat_for(self, kind: RepeatKind, records: Sequence[Record]) -> Repeat:
        if kind == "reset":
            return Repeat(None)
        return Repeat(
            f"it may have been written: the inbox {self._name} has applied {place_of(records)} again, as after a "
            "restore of the database. The earlier row had another id, so a search for this row's id finds nothing"
        )

    def count(self, repeat: Repeat) -> None:
        """Count the rows of a transaction that has committed."""
        if not self._counts.total():
            self._first_s = monotonic()
        self._counts[repeat.doubt is not None] += repeat.rows_count

    def report(self, *, at_once: bool = False) -> None:
        if not at_once and monotonic() < self._first_s + REPORT_S:
            return
        if count := self._counts.pop(False, 0):
            log.info("inbox %s: the rebuild has left out %d outbox rows that were added before", self._name, count)
        if count := self._counts.pop(True, 0):
            text = "inbox %s: %d outbox rows are in doubt, because their records may have been applied before"
            log.error(text, self._name, count)
