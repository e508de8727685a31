"""Keeps a trace of the webhooks that this node has refused, for the log, the metrics and health.

Many senders never deliver an event again, so a refusal loses it, and only the sender's side would know.
"""

from broker.event_log import logger
from broker.refusals.tallies import NOT_LOGGED_IN, Tallies
from metadata.broker_reports import WEBHOOKS_NAMED_MAX, RefusedWebhooks


class WebhookRefusals:
    """The refusals of this node, by topic and HTTP status."""

    def __init__(self) -> None:
        self._tallies = Tallies()

    def add(self, topic: str, status: int, reason: str, *, exists: bool, now_ms: float) -> None:
        """Count a refusal, and log it unless one of the same topic and status was logged within the last minute.

        A request without a valid login is only counted, because many senders log in only after a first answer of 401.
        """
        tally = self._tallies.add(topic, status, exists=exists)
        if status != NOT_LOGGED_IN and tally.note(reason, now_ms=now_ms):
            logger().warning(
                "webhook refused", topic=tally.topic, status=status, reason=tally.reason, count=tally.recent
            )

    def totals(self) -> dict[tuple[str, int], int]:
        """Return the number of refusals since the process has started, by topic and status."""
        return self._tallies.totals()

    def report(self, now_ms: float) -> tuple[RefusedWebhooks, ...]:
        """Return the first kinds of refusals within the last day, in the order of `Tallies.recent`."""
        if not (recent := self._tallies.recent(now_ms)):
            return ()
        return tuple(
            RefusedWebhooks(tally.topic, tally.status, tally.recent, tally.reason)
            for tally in recent[:WEBHOOKS_NAMED_MAX]
        )
