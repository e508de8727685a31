"""Keeps a trace of the webhooks that this node has refused, for the log, the metrics and health.

Many senders never deliver an event again, so a refusal loses it, and only the sender's side would know. Anyone on the
internet may cause refusals, so their number changes neither the memory that they take nor how much is logged.
"""

from dataclasses import dataclass
from typing import Final

from broker.event_log import logger
from metadata.broker_reports import WEBHOOKS_NAMED_MAX, RefusedWebhooks

OTHER_TOPICS: Final = "(other topics)"
"""Stands for the topics that are not named, in place of a name. No topic can have this name."""
KINDS_MAX: Final = 200
"""How many pairs of a topic and a status are counted by themselves."""
MISSING_TOPICS_MAX: Final = 20
"""How many of those pairs may name a topic that does not exist, so that made-up names leave space for real ones."""
LOG_GAP_MS: Final = 60_000
NOTICE_MS: Final = 24 * 3_600_000
REASON_CHARACTERS_MAX: Final = 300
_NOT_LOGGED_IN: Final = 401
_FORBIDDEN: Final = 403


@dataclass(slots=True)
class _Refusals:
    total: int = 0
    """The number since the process has started."""
    recent: int = 0
    """The number since there was last a whole NOTICE_MS without a refusal."""
    reason: str = ""
    has_topic: bool = False
    """Whether the topic existed at any of the refusals."""
    last_ms: float = float("-inf")
    logged_ms: float = float("-inf")


class WebhookRefusals:
    """The refusals of this node, by topic and HTTP status."""

    def __init__(self) -> None:
        self._kinds: dict[tuple[str, int], _Refusals] = {}
        self._missing_count = 0

    def add(self, topic: str, status: int, reason: str, *, exists: bool, now_ms: float) -> None:
        """Count a refusal, and log it unless one of the same topic and status was logged within the last minute.

        A request without a valid login is only counted, because many senders log in only after a first answer of 401.
        """
        refusals = self._kinds.get((topic, status))
        if refusals is None:
            may_be_named = exists or (
                status not in (_NOT_LOGGED_IN, _FORBIDDEN) and self._missing_count < MISSING_TOPICS_MAX
            )
            if may_be_named and len(self._kinds) < KINDS_MAX:
                self._missing_count += not exists
            else:
                topic = OTHER_TOPICS
            refusals = self._kinds.setdefault((topic, status), _Refusals())
        refusals.total += 1
        refusals.has_topic |= exists
        if status == _NOT_LOGGED_IN:
            return
        refusals.recent = refusals.recent + 1 if now_ms < refusals.last_ms + NOTICE_MS else 1
        # The reason may quote bytes of the request that are not text, and a heartbeat could not carry those.
        refusals.reason = reason[:REASON_CHARACTERS_MAX].encode(errors="replace").decode()
        refusals.last_ms = now_ms
        if now_ms >= refusals.logged_ms + LOG_GAP_MS:
            refusals.logged_ms = now_ms
            logger().warning(
                "webhook refused", topic=topic, status=status, reason=refusals.reason, count=refusals.recent
            )

    def totals(self) -> dict[tuple[str, int], int]:
        """Return the number of refusals since the process has started, by topic and status."""
        return {kind: refusals.total for kind, refusals in self._kinds.items()}

    def report(self, now_ms: float) -> tuple[RefusedWebhooks, ...]:
        """Return the kinds of refusals that have occurred within the last day, the latest first.

        Those of missing topics come last, so that requests with made-up names can't push out a lost event.
        """
        if not self._kinds:  # every heartbeat asks
            return ()
        recent = [pair for pair in self._kinds.items() if now_ms < pair[1].last_ms + NOTICE_MS]
        recent.sort(key=lambda pair: (not pair[1].has_topic, -pair[1].last_ms))
        return tuple(
            RefusedWebhooks(topic, status, refusals.recent, refusals.reason)
            for (topic, status), refusals in recent[:WEBHOOKS_NAMED_MAX]
        )
