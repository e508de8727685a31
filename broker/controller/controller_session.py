"""Whether the controller may have fenced this broker, as far as this broker can know (pure).

The session counts from the sending of the last heartbeat that the active controller answered, since the answer may be
slow or the process paused. Answers of a controller that may have been replaced don't count. Times are of this machine's
monotonic clock, which continues while the process is stopped (S20).
"""


class ControllerSession:
    """The session of one broker process; `timeout_ms` is the controller's `broker.session.timeout.ms`."""

    __slots__ = ("_answered_ms", "_up_to_date_ms", "timeout_ms")

    def __init__(self, timeout_ms: int) -> None:
        self.timeout_ms = timeout_ms
        self._answered_ms: float | None = None
        self._up_to_date_ms: float | None = None

    def on_answer(self, *, sent_ms: float, is_certain: bool, is_applied: bool) -> None:
        """The heartbeat of `sent_ms` was answered.

        `is_certain`: a majority confirmed that this controller is the active one. `is_applied`: this broker has applied
        all that the controller had.
        """
        if is_certain:
            self._answered_ms = sent_ms
            if is_applied:
                self._up_to_date_ms = sent_ms

    def is_live(self, now_ms: float) -> bool:
        """Whether the controller can't have fenced this broker for missing heartbeats."""
        return self._is_within(self._answered_ms, now_ms)

    def is_up_to_date(self, now_ms: float) -> bool:
        """Whether the session is live and the image current, so that its leaderships are true (S12, S15)."""
        return self._is_within(self._up_to_date_ms, now_ms)

    def _is_within(self, sent_ms: float | None, now_ms: float) -> bool:
        return sent_ms is not None and now_ms - sent_ms < self.timeout_ms
