"""Lets work that waits between its steps notice that its log has changed meanwhile."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from logstore.log.log_state import LogState
    from logstore.segments.segment import Segment


class LogMark:
    """The state of a log, and perhaps of one of its segments, at the moment when some work was planned.

    Appends do not make the mark out of date. Only the node's loop may use it.
    """

    __slots__ = ("_gaps", "_generation", "_log", "_segment")

    def __init__(self, log: LogState, segment: Segment | None = None) -> None:
        self._log = log
        self._generation = log.generation
        self._segment = segment
        self._gaps = () if segment is None else segment.gaps

    @property
    def is_current(self) -> bool:
        """Whether the log is still open, was not truncated, and still has that very segment with the same gaps."""
        log = self._log
        segment = self._segment
        if log.is_closed or log.generation != self._generation:
            return False
        return segment is None or (segment.gaps == self._gaps and log.segments.holds([segment]))
