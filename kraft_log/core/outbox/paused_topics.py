"""The topics that can't be written at present, as with an offline partition or a full disk.

One batch is under way at a time, so a batch that waits for such a topic holds up all others. While a topic is paused,
each batch therefore has one topic, and a paused topic gets only a short try now and then.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from kraft_log.errors import KraftError

FIRST_PAUSE_S: Final = 2.0
PAUSE_S_MAX: Final = 30.0
TRY_S_MIN: Final = 1.0
TRY_SHARE: Final = 0.1
"""The part of a long pause for which its try may last."""


class _Pause(NamedTuple):
    length_s: float
    end_s: float
    error: KraftError | None
    """None if the topic has only been in a batch with others, which has failed."""


class PausedTopics:
    def __init__(self) -> None:
        self._pauses: dict[str, _Pause] = {}

    def __bool__(self) -> bool:
        return bool(self._pauses)

    @property
    def error(self) -> KraftError | None:
        """The reason for one of the pauses."""
        return next((pause.error for pause in self._pauses.values() if pause.error is not None), None)

    def suspect(self, topics: Iterable[str]) -> None:
        """Give each of these topics a short try at once."""
        for topic in topics:
            self._pauses.setdefault(topic, _Pause(0, 0, None))

    def pause(self, topic: str, error: KraftError, now_s: float) -> None:
        former = self._pauses.get(topic)
        length_s = min(max(FIRST_PAUSE_S, 2 * former.length_s if former else 0), PAUSE_S_MAX)
        self._pauses[topic] = _Pause(length_s, now_s + length_s, error)

    def resume(self, topic: str) -> bool:
        """End the topic's pause, and return whether it had failed by itself."""
        pause = self._pauses.pop(topic, None)
        return pause is not None and pause.error is not None

    def ready(self, waiting_topics: Sequence[str], now_s: float) -> list[str]:
        """Return those of the topics with waiting rows that may have a batch now, and forget all others."""
        self._pauses = {topic: self._pauses[topic] for topic in waiting_topics if topic in self._pauses}
        return [topic for topic in waiting_topics if topic not in self._pauses or self._pauses[topic].end_s <= now_s]

    def try_s(self, topic: str) -> float | None:
        """Return for how long a batch of this topic may wait, or None if the topic is not paused."""
        pause = self._pauses.get(topic)
        return None if pause is None else max(TRY_S_MIN, TRY_SHARE * pause.length_s)
