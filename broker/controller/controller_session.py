"""A broker's own estimate of whether the controller may have fenced it for missing heartbeats (pure).

The session counts from the moment at which the last answered heartbeat was sent, because the answer may have been slow
or the process paused. Answers of a controller that may have been replaced do not count. Times come from this machine's
monotonic clock, which keeps running while the process is stopped (S20).
"""


class ControllerSession:
    """The session of one broker process; `timeout_ms` is the controller's `broker.session.timeout.ms`."""

    __slots__ = ("_answered_ms", "_up_to_date_ms", "timeout_ms")

    def __init__(self, timeout_ms: int) -> None:
        self.timeout_ms = timeout_ms
        self._answered_ms: float | None = None
        self._up_to_date_ms: float | None = None

    def on_answer(self, *, sent_ms: float, is_certain: bool, is_applied: bool) -> None:
        """Note that the controller has answered the heartbeat that was sent at `sent_ms`.

        `is_certain` says that a majority of the voters followed this controller. `is_applied` says that this broker has
        applied all metadata that the controller had.
        """
        if is_certain:
            self._answered_ms = sent_ms
            if is_applied:
                self._up_to_date_ms = sent_ms

    def is_live(self, now_ms: float) -> bool:
        """Whether the session has not timed out, so that the controller can't have fenced this broker for silence."""
        return self._is_within(self._answered_ms, now_ms)

    def overdue_ms(self, now_ms: float) -> float:
        """How long ago the session has timed out. The result is negative while it lasts, and 0 before it has begun."""
        return 0.0 if self._answered_ms is None else now_ms - self._answered_ms - self.timeout_ms

    def is_up_to_date(self, now_ms: float) -> bool:
        """Whether a heartbeat within the session timeout has also found this broker's image to be current.

        If so, the broker may rely on the leaderships that its image shows (S12, S15).
        """
        return self._is_within(self._up_to_date_ms, now_ms)

    def _is_within(self, sent_ms: float | None, now_ms: float) -> bool:
        return sent_ms is not None and now_ms - sent_ms < self.timeout_ms
