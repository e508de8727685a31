"""Keeps a trace of the log lines that this node has left out or refused, for the log, the metrics and health.

A log shipper reads only the status, and drops its lines at most errors, so nobody else would learn of the loss. Lines
that were left out, refusals and failed logins have a table and a condition each, so that none displaces another.
"""

from typing import Final

from broker.event_log import logger
from broker.refusals.tallies import NOT_LOGGED_IN, Tallies, Tally

SENDER_LEFT: Final = 499
"""Stands for the status of a request whose sender did not wait for one, as in nginx's log."""
_ACCEPTED: Final = 200
_LOGIN_ADVICE: Final = "give the shipper a valid user and password, or a valid token"


class LineRefusals:
    """What this node has not stored of the requests of log shippers. No reason may quote a line, a key or a user."""

    def __init__(self) -> None:
        self.left_out: Final = Tallies()
        self.refused: Final = Tallies()
        self._logins = Tallies()
        self.all_logins: Final = Tally("", NOT_LOGGED_IN)
        """Anyone can fail to log in for any topic, so the log and health have one entry for all topics."""

    def add_left_out(self, topic: str, count: int, reason: str, *, now_ms: float) -> None:
        """Count lines that were not stored, although their request succeeds."""
        tally = self.left_out.add(topic, _ACCEPTED, exists=True, count=count)
        if tally.note(reason, now_ms=now_ms, count=count):
            logger().warning("lines left out", topic=tally.topic, reason=tally.reason, count=tally.recent)

    def add_refusal(self, topic: str, status: int, reason: str, *, exists: bool, now_ms: float) -> None:
        """Count a request that got the error `status`. The reason of a failed login is not kept."""
        if status == NOT_LOGGED_IN:
            self._logins.add(topic, status, exists=exists)
            if self.all_logins.note(_LOGIN_ADVICE, now_ms=now_ms):
                logger().warning("shipper login failed", count=self.all_logins.recent)
            return
        tally = self.refused.add(topic, status, exists=exists)
        if tally.note(reason, now_ms=now_ms):
            logger().warning("lines refused", topic=tally.topic, status=status, reason=tally.reason, count=tally.recent)

    def left_out_totals(self) -> dict[str, int]:
        """Return the number of lines that were left out since the process has started, by topic."""
        return {topic: total for (topic, _), total in self.left_out.totals().items()}

    def refused_totals(self) -> dict[tuple[str, int], int]:
        """Return the number of refused requests since the process has started, by topic and status."""
        return self.refused.totals() | self._logins.totals()
