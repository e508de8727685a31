"""Counts refused requests by topic and HTTP status, for senders that lose their data at a refusal.

Anyone on the internet may cause refusals, so their number changes neither the memory that they take nor how much is
logged.
"""

from dataclasses import dataclass
from typing import Final

OTHER_TOPICS: Final = "(other topics)"
"""Stands for the topics that are not named, in place of a name. No topic can have this name."""
KINDS_MAX: Final = 200
"""How many pairs of a topic and a status are counted by themselves."""
MISSING_TOPICS_MAX: Final = 20
"""How many of those pairs may name a topic that does not exist, so that made-up names leave space for real ones."""
LOG_GAP_MS: Final = 60_000
NOTICE_MS: Final = 24 * 3_600_000
REASON_CHARACTERS_MAX: Final = 300
NOT_LOGGED_IN: Final = 401
_FORBIDDEN: Final = 403


@dataclass(slots=True)
class Tally:
    """The refusals of one topic with one status."""

    topic: str
    status: int
    total: int = 0
    """The number since the process has started."""
    recent: int = 0
    """The number of noted refusals since there was last a whole NOTICE_MS without one."""
    reason: str = ""
    has_topic: bool = False
    """Whether the topic existed at any of the refusals."""
    last_ms: float = float("-inf")
    logged_ms: float = float("-inf")

    def is_recent(self, now_ms: float) -> bool:
        return now_ms < self.last_ms + NOTICE_MS

    def note(self, reason: str, *, now_ms: float, count: int = 1) -> bool:
        """Note refusals for health. Return whether the caller must log them, which is due once in LOG_GAP_MS."""
        self.recent = self.recent + count if self.is_recent(now_ms) else count
        # The reason may quote bytes of the request that are not text, and a heartbeat could not carry those.
        self.reason = reason[:REASON_CHARACTERS_MAX].encode(errors="replace").decode()
        self.last_ms = now_ms
        if now_ms < self.logged_ms + LOG_GAP_MS:
            return False
        self.logged_ms = now_ms
        return True


class Tallies:
    """A bounded table of tallies."""

    def __init__(self) -> None:
        self._kinds: dict[tuple[str, int], Tally] = {}
        self._missing_count = 0

    def add(self, topic: str, status: int, *, exists: bool, count: int = 1) -> Tally:
        """Add to a total, and return its tally. That is the tally of OTHER_TOPICS if the topic can't be named."""
        tally = self._kinds.get((topic, status))
        if tally is None:
            may_be_named = exists or (
                status not in (NOT_LOGGED_IN, _FORBIDDEN) and self._missing_count < MISSING_TOPICS_MAX
            )
            if may_be_named and len(self._kinds) < KINDS_MAX:
                self._missing_count += not exists
            else:
                topic = OTHER_TOPICS
            tally = self._kinds.setdefault((topic, status), Tally(topic, status))
        tally.total += count
        tally.has_topic |= exists
        return tally

    def totals(self) -> dict[tuple[str, int], int]:
        """Return the number of refusals since the process has started, by topic and status."""
        return {kind: tally.total for kind, tally in self._kinds.items()}

    def recent(self, now_ms: float) -> list[Tally]:
        """Return the tallies that were noted within the last day, the latest first.

        Those of missing topics come last, so that requests with made-up names can't push out a real loss.
        """
        if not self._kinds:  # every heartbeat asks
            return []
        recent = [tally for tally in self._kinds.values() if tally.is_recent(now_ms)]
        return sorted(recent, key=lambda tally: (not tally.has_topic, -tally.last_ms))
