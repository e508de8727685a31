"""Decides when an overwhelmed broker may hand its leaderships over to other brokers (pure).

At most one broker may do so every `PAUSE_MS`, because its clients follow their partitions and may overwhelm the next
broker too. Heartbeats and their answers carry the time since the last handover, so that a new controller keeps the
pause. The controller only gives the permission, and the broker then requests the elections itself.
"""

from typing import Final

from metadata.broker_reports import BrokerReport, is_overwhelmed

PAUSE_MS: Final = 300_000


class OverloadHandover:
    """Remembers the last handover of an overwhelmed broker, and permits the next. `now_ms` is monotonic time."""

    def __init__(self) -> None:
        self._last_ms: int | None = None
        self._relieved_id: int | None = None

    def grant(self, broker_id: int, report: BrokerReport, *, now_ms: int) -> bool:
        """Return whether the sender of `report` must hand its leaderships over now. True also begins the next pause."""
        # The broker may know of a handover that an earlier controller has granted.
        if report.relieved_ms_ago is not None:
            before_ms = now_ms - report.relieved_ms_ago
            self._last_ms = before_ms if self._last_ms is None else max(self._last_ms, before_ms)
        if not is_overwhelmed(report) or not self._pause_is_over(now_ms):
            return False
        self._last_ms, self._relieved_id = now_ms, broker_id
        return True

    def may_lead_more(self, broker_id: int, report: BrokerReport | None, *, now_ms: int) -> bool:
        """Whether the broker may get more leaderships: not while it is overwhelmed, or `PAUSE_MS` after its handover.

        Its clients would come back with the partitions, and overwhelm it again.
        """
        return not is_overwhelmed(report) and (broker_id != self._relieved_id or self._pause_is_over(now_ms))

    def ms_ago(self, now_ms: int) -> int | None:
        """Return the time since the last handover of any broker, or None if there was none within `PAUSE_MS`."""
        return None if self._last_ms is None or self._pause_is_over(now_ms) else now_ms - self._last_ms

    def _pause_is_over(self, now_ms: int) -> bool:
        return self._last_ms is None or now_ms - self._last_ms >= PAUSE_MS
