"""Counts the records that a consumer skips because no node can read them, and words the messages about them."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from kraft_log.api_types import Error

# By the `cause` of error 50002: what is said when the offsets are skipped, and at the end of the command.
_WORDS: Final = {
    None: ("are damaged on its disk", "are lost to disk damage"),
    "too_large": (
        "are in a batch that is too large to decompress here (a Kafka client can read it)",
        "are in batches that are too large to decompress",
    ),
    "malformed": ("are in a batch that its producer has malformed", "are malformed"),
}


class SkippedRecords:
    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()

    def add(self, first: int, error: Error) -> str:
        """Count the offsets from `first` to the error's `next_offset`; returns the notice for the user."""
        at_once, at_end = _WORDS.get(error.get("cause"), _WORDS[None])
        self._counts[at_end] += error["next_offset"] - first
        return f"offsets {first} to {error['next_offset'] - 1} {at_once}, continuing at {error['next_offset']}"

    def add_deleted(self, count: int) -> None:
        """Count offsets that retention or a trim has deleted."""
        self._counts["were deleted before they were read"] += count

    def summaries(self, topic: str | None = None) -> list[str]:
        """Return a clause for each cause, such as `3 records are malformed`, for the command's final message."""
        records = "records" if topic is None else f"records of {topic}"
        return [f"{count} {records} {words}" for words, count in self._counts.items()]
