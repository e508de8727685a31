"""What the redo log knows about one log: the appends that wait for a frame, and the frames that have its entries.

Invariant (S26): an entry is made only if every earlier byte of the log is synced or in a written frame, and if the
names and small files that the log's next sync would carry are synced too. Otherwise a replay could not restore the log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from logstore.files.checkpoints import RecoveryPoint
from logstore.log.log_state import REDO_BYTES_MAX
from logstore.redo.frames import encode_entry_head

if TYPE_CHECKING:
    from logstore.log.log_state import LogState
    from logstore.segments.segment import Segment
    from logstore.storage import Bytes

NO_FRAME: Final = 0
"""A sequence number below that of every frame."""


class Coverage:
    """The part of the redo log's state that belongs to one log. Only the node's loop uses it."""

    def __init__(self, log: LogState) -> None:
        self.log = log
        self.copied_bytes = 0
        self.waits_for_sync = False
        """Whether an append waits for the log's running sync, because the redo log can't take it before."""
        self.first_after_sync = NO_FRAME
        """The first frame that has got an entry since the log's last sync began."""
        self.last_sequence = NO_FRAME
        """The last frame that has an entry of this log."""
        self._last_base_offset = -1
        self._last_of_closed = NO_FRAME
        """The last frame that has an entry for a segment before the one at `_last_base_offset`."""
        self._topic_id = log.topic_id.bytes
        self._copies: list[bytes] = []
        """Copies of the latest appends, which follow each other in `_segment` from `_position` on."""
        self._segment: Segment | None = None
        self._position = 0

    def add(self, segment: Segment, appended: Bytes) -> bool:
        """Copy the bytes that were just appended to `segment`. Return False if too many wait for a frame."""
        size_bytes = len(appended)
        position = segment.size_bytes - size_bytes
        if segment is not self._segment or position != self._position + self.copied_bytes:
            self.drop_copies()
            self._segment = segment
            self._position = position
        if self.copied_bytes + size_bytes > REDO_BYTES_MAX:
            self.drop_copies()
            return False
        self._copies.append(bytes(appended))
        self.copied_bytes += size_bytes
        return True

    def drop_copies(self) -> None:
        self._copies = []
        self._segment = None
        self.copied_bytes = 0

    def drop_synced_copies(self) -> None:
        """Drop the copies of the appends that are below the log's recovery point."""
        point = self.log.recovery_point
        segment = self._segment
        if segment is None or segment.base_offset != point.segment_base_offset:
            return
        count = 0
        for copy in self._copies:
            if self._position + len(copy) > point.position:
                break
            self._position += len(copy)
            self.copied_bytes -= len(copy)
            count += 1
        del self._copies[:count]

    def can_make_entry(self) -> bool:
        """Return whether an entry of the copies would make the whole log durable."""
        log = self.log
        segment = self._segment
        if segment is None or not self.copied_bytes or segment is not log.segments.active or log.has_unsynced_names:
            return False
        safe = log.safe_point
        continues = safe.segment_base_offset == segment.base_offset and safe.position >= self._position
        return continues and self._position + self.copied_bytes == segment.size_bytes

    def make_entry(self, sequence: int, parts: list[bytes]) -> RecoveryPoint:
        """Move the copies into an entry at the end of `parts`, for the frame `sequence`. Return the point after it."""
        log = self.log
        segment = self._segment
        assert segment is not None
        base_offset = segment.base_offset
        parts.append(encode_entry_head(self._topic_id, log.partition, base_offset, self._position, self.copied_bytes))
        parts.extend(self._copies)
        self.drop_copies()
        if base_offset != self._last_base_offset:
            self._last_base_offset = base_offset
            self._last_of_closed = self.last_sequence
        self.last_sequence = sequence
        if self.first_after_sync == NO_FRAME:
            self.first_after_sync = sequence
        return RecoveryPoint(log.log_end_offset, base_offset, segment.size_bytes)

    def make_void(self) -> bytes:
        """Return the entry that cancels all earlier entries of this log's partition."""
        return encode_entry_head(self._topic_id, self.log.partition, 0, 0, 0)

    def on_voided(self) -> None:
        self.first_after_sync = self.last_sequence = self._last_of_closed = NO_FRAME

    def last_sequence_up_to(self, base_offset: int) -> int:
        """Return the last frame that may have an entry for the segment at `base_offset`, or for an earlier one."""
        return self.last_sequence if base_offset >= self._last_base_offset else self._last_of_closed
