"""The topics that can't be written at present, as with an offline partition or a full disk.

One batch is under way at a time, so a batch that waits for such a topic holds up all others. While a topic is paused,
each batch therefore has one topic, and a paused topic gets only a short try now and then.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kraft_log.core.logs import escaped

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from kraft_log.core.problems import Problems
    from kraft_log.errors import KraftError

FIRST_PAUSE_S: Final = 2.0
PAUSE_S_MAX: Final = 30.0
TRY_S_MIN: Final = 1.0
TRY_SHARE: Final = 0.1
"""The part of a long pause for which its try may last."""


class PausedTopics:
    def __init__(self, problems: Problems) -> None:
        self._problems = problems
        self._topics: set[str] = set()
        """Those that have failed, and those that have been in a failed batch with others."""

    def __bool__(self) -> bool:
        return bool(self._topics)

    def suspect(self, topics: Iterable[str]) -> None:
        """Give each of these topics a short try at once."""
        self._topics.update(topics)

    def pause(self, topic: str, error: KraftError) -> None:
        self._topics.add(topic)
        text = f"the outbox's rows for topic {escaped(topic)} wait, and are retried"
        self._problems.note(_subject(topic), text, error)
        self._problems.pause(_subject(topic), FIRST_PAUSE_S, PAUSE_S_MAX)

    def resume(self, topic: str) -> None:
        """Note that a batch with this topic was written."""
        if topic in self._topics:
            self._topics.remove(topic)
            self._problems.end(_subject(topic), f"the outbox's relay writes to topic {escaped(topic)} again")

    def ready(self, waiting_topics: Sequence[str]) -> list[str]:
        """Return those of the topics with waiting rows that may have a batch now, and forget all others."""
        for topic in self._topics.difference(waiting_topics):
            self._topics.remove(topic)
            self._problems.end(_subject(topic))
        return [topic for topic in waiting_topics if not self._problems.is_paused(_subject(topic))]

    def try_s(self, topic: str) -> float | None:
        """Return for how long a batch of this topic may wait, or None if the topic is not paused."""
        if topic not in self._topics:
            return None
        return max(TRY_S_MIN, TRY_SHARE * self._problems.last_pause_s(_subject(topic)))


def _subject(topic: str) -> str:
    return f"topic {topic}"
