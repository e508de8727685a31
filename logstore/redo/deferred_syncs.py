"""Syncs the segments whose latest bytes are durable only in the redo log, so that the ring can be used again (S26).

A log *holds* the ring from its first entry that no sync of its segment has covered. The syncs are paced, because each
costs a volume up to three operations, and the writes to the ring need the same volume. While the ring has space, a few
syncs run at a time. When it is half full, many run at once, since a full ring would slow the writers more.

The syncs are paced by bytes too, because the next frame waits behind all bytes that they have handed to the volume. So
a busy log is synced *early*, long before its entries are due, and the running syncs have few bytes together.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from logstore.redo.coverage import NO_FRAME

if TYPE_CHECKING:
    from logstore.redo.coverage import Coverage

DUE_AFTER_TICKS: Final = 4
"""The age of an entry at which its segment is synced, in ticks of about a second."""
SYNCS_PER_TICK_MAX: Final = 64
"""With more busy logs than five times this number, a segment waits longer, until the ring is half full."""
PACED_AT_ONCE: Final = 2
URGENT_AT_ONCE: Final = 32
STEP_BYTES: Final = 2 << 20
"""A log with so many unsynced bytes is synced early, and no due sync begins while the running ones have so many.

Smaller steps cost more CPU time, and larger steps delay the frames for longer.
"""


class DeferredSyncs:
    """Knows which logs hold the ring, and requests their syncs. Only the node's loop uses it."""

    def __init__(self) -> None:
        self.holds: dict[Coverage, int] = {}
        """For each log that holds the ring, the oldest frame that it needs."""
        self._oldest = NO_FRAME
        """The least value in `holds`, or NO_FRAME if that must be computed again."""
        self._due: deque[Coverage] = deque()
        self._running: dict[Coverage, int] = {}
        """The due logs that are being synced, each with its unsynced bytes when the sync was requested."""
        self._early: Coverage | None = None
        """The log whose early sync is running. It is not in `_running`, because it must not hold up `hurry`."""
        self.is_ring_nearly_full = False
        """Whether freeing the ring matters more than short waits, so that `STEP_BYTES` limits no due sync."""
        self._at_once = PACED_AT_ONCE
        self._sequences: deque[int] = deque(maxlen=DUE_AFTER_TICKS + 1)
        """The next frame's sequence number at each of the last ticks."""

    def oldest_held(self, next_sequence: int) -> int:
        """Return the oldest frame that some log needs, or `next_sequence` if no log holds the ring."""
        if self._oldest == NO_FRAME and self.holds:
            self._oldest = min(self.holds.values())
        return self._oldest if self.holds else next_sequence

    def hold(self, coverage: Coverage, sequence: int) -> None:
        if coverage not in self.holds:
            self.holds[coverage] = sequence

    def release(self, coverage: Coverage, *, still_needed: int = NO_FRAME) -> None:
        """End a log's hold on the frames before `still_needed`, or on all frames."""
        if self.holds.pop(coverage, None) is not None:
            self._oldest = NO_FRAME
            if still_needed != NO_FRAME:
                self.holds[coverage] = still_needed

    def on_sync_ended(self, coverage: Coverage) -> None:
        """Request the next sync that is due. Call this when any sync of a log has ended, or when the log is closed."""
        if coverage is self._early:
            self._early = None
        if self._running.pop(coverage, None) is not None:
            self._request_due()

    def sync_early(self, large: list[Coverage]) -> None:
        """Sync the log with the most unsynced bytes among these, unless an early or a due sync is running."""
        if self._early is None and not self._running:
            self._early = max(large, key=lambda coverage: coverage.log.unsynced_bytes)
            self._early.log.sync_again()

    def tick(self, next_sequence: int) -> None:
        """Begin the paced syncs of the next second."""
        self._sequences.append(next_sequence)
        if len(self._sequences) > DUE_AFTER_TICKS and not self._due:
            self._begin(self._holders_before(self._sequences[0])[:SYNCS_PER_TICK_MAX], PACED_AT_ONCE)

    def hurry(self, before_sequence: int) -> None:
        """Sync all logs that need a frame before `before_sequence` quickly, unless such syncs are under way."""
        if self._at_once != URGENT_AT_ONCE or not (self._due or self._running):
            self._begin(self._holders_before(before_sequence), URGENT_AT_ONCE)

    def request_all(self) -> None:
        self._due.clear()
        for coverage in list(self.holds):
            coverage.log.sync_again()

    def _holders_before(self, sequence: int) -> list[Coverage]:
        """Return the logs that need a frame before `sequence` and are not being synced, with the oldest need first."""
        holds = self.holds
        return sorted(
            (coverage for coverage in holds if holds[coverage] < sequence and coverage not in self._running),
            key=holds.__getitem__,
        )

    def _begin(self, due: list[Coverage], at_once: int) -> None:
        self._due = deque(due)
        self._at_once = at_once
        self._request_due()

    def _request_due(self) -> None:
        while self._due and len(self._running) < self._at_once:
            if not self.is_ring_nearly_full and sum(self._running.values()) >= STEP_BYTES:
                return
            coverage = self._due.popleft()
            if coverage in self.holds:
                self._running[coverage] = coverage.log.unsynced_bytes
                coverage.log.sync_again()
